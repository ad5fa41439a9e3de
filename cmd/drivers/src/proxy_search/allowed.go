// The differences that are allowed. docs/reference/proxy.md has the same list.

package main

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"slices"
	"strings"
)

// A pair is a message of the direct exchange and its counterpart through pop. Both are copies.
type pair struct {
	*exchange
	want *message
	got  *message
	// Whether pop may have made this request for its cache instead of for the client.
	isShared bool
	// Whether the origin has got another request for the visit before this one.
	isRepeated bool
}

// An allowance is a row of the table. Each of its functions may be nil.
type allowance struct {
	id string
	// These remove the difference from a pair.
	request  func(pair)
	response func(pair)
	// alternatives returns further responses that the client may get.
	alternatives func(*exchange) []*message
	// allowsCount reports whether the origin may get this number of requests instead of one.
	allowsCount func(*exchange, int) bool
	// explains reports whether the response is right although it is none of the origin's.
	explains func(*exchange) bool
}

// allowances apply in this order.
var allowances = []allowance{
	{id: "host", request: replaceHost},
	{id: "forwarded", request: replaceForwarded},
	{id: "loop", request: func(p pair) { p.got.drop("Cdn-Loop") }},
	{id: "added", response: dropAdded},
	{id: "path", request: replacePath, explains: isRefusedPath, allowsCount: noneIf(isRefusedPath)},
	{id: "target", request: encodeTarget, explains: isRefusedTarget, allowsCount: noneIf(isRefusedTarget)},
	{id: "location", response: replaceLocations},
	{id: "shared-fetch", request: dropSharedFetchHeaders, response: reduceGeneratedResponse, alternatives: sharedAnswers},
	{id: "refetch", allowsCount: func(x *exchange, count int) bool { return count > 1 && x.mayBeRepeated() }},
	{id: "confirmation", request: dropCredentials},
	{id: "stored", response: dropStoredTrailers, allowsCount: noneIf(isHit)},
	{id: "compression", response: undoCompression},
	{id: "interim", response: dropInterim},
	{id: "trailers", request: dropTrailerHeader, response: dropUnrequestedTrailers},
	{id: "failure", explains: isFailureOfOrigin, allowsCount: noneIf(sharesFailure)},
	{id: "hop", request: dropHopHeaders, response: dropHopHeaders},
}

// noneIf allows an exchange without a request to the origin under a condition.
func noneIf(condition func(*exchange) bool) func(*exchange, int) bool {
	return func(x *exchange, count int) bool { return count == 0 && condition(x) }
}

// drop removes headers from both messages.
func (p pair) drop(names ...string) {
	p.want.drop(names...)
	p.got.drop(names...)
}

func dropConnectionHeaders(m *message) {
	for _, name := range items(m.list("Connection")) {
		m.header.Del(name)
	}
	m.drop("Connection", "Keep-Alive", "Transfer-Encoding")
}

func dropHopHeaders(p pair) {
	dropConnectionHeaders(p.want)
	// What the sender has meant for one hop must not arrive, so only the framing is removed here.
	p.got.drop("Connection", "Transfer-Encoding")
	p.want.drop("Proxy-Authorization", "Expect")
	if p.zone.usesHTTP2 && !p.sent.has("Te") {
		p.got.drop("Te")
	}
	// In the response to HEAD, the length is no framing.
	if p.sent.method != "HEAD" || p.want.method != "" || !p.want.has("Content-Length") {
		p.drop("Content-Length")
	}
	if p.want.has("Cookie") {
		p.want.header.Set("Cookie", strings.Join(p.want.header["Cookie"], "; "))
	}
}

func replaceHost(p pair) {
	if !p.zone.isApp {
		p.want.header.Set("Host", p.zone.origin)
	}
}

func replaceForwarded(p pair) {
	p.want.drop("Forwarded", "X-Real-Ip")
	p.want.header.Set("X-Forwarded-For", "127.0.0.1")
	p.want.header.Set("X-Forwarded-Proto", "http")
	p.want.header.Set("X-Forwarded-Host", p.zone.host())
}

func dropAdded(p pair) {
	p.got.drop("Cache-Status", "X-Request-Id")
	if !p.want.has("Date") {
		p.got.drop("Date")
	}
	if p.mayBeStored() {
		p.drop("Age")
	}
}

func replacePath(p pair) {
	p.want.target = p.zone.originPath + strings.TrimPrefix(p.want.target, p.zone.path)
}

func isRefusedPath(x *exchange) bool {
	hasParent := strings.Contains(x.suffix, "/../") || strings.Contains(x.suffix, "/%2e%2e/")
	return hasParent && x.zone.originPath != "" && x.proxied.response.status == 400
}

// queryEncoder encodes the bytes that pop accepts in no query.
var queryEncoder = strings.NewReplacer("<", "%3C", ">", "%3E", `"`, "%22")

func encodeTarget(p pair) {
	p.want.target = queryEncoder.Replace(p.want.target)
}

func isRefusedTarget(x *exchange) bool {
	if queryEncoder.Replace(x.suffix) == x.suffix {
		return false
	}
	if x.visit.delivery.usesHTTP2 {
		return x.proxied.response.ending == noResponse
	}
	return x.visit.delivery.pause.isSet && x.proxied.response.status == 400
}

func replaceLocations(p pair) {
	for _, name := range []string{"Location", "Content-Location"} {
		if p.want.has(name) {
			p.want.header.Set(name, p.zone.publicURL(p.want.list(name)))
		}
	}
	if p.zone.originPath != "" {
		for index, line := range p.want.header["Set-Cookie"] {
			p.want.header["Set-Cookie"][index] = strings.Replace(line, "Path="+p.zone.originPath+"/", "Path="+p.zone.path+"/", 1)
		}
	}
}

func dropSharedFetchHeaders(p pair) {
	if p.isShared {
		p.drop("Accept-Encoding", "Cache-Control", "Pragma", "Range", "If-Range", "If-None-Match", "If-Modified-Since", "Te")
	}
}

// credentialNames are the headers of the cases that pop does not know to be anonymous.
var credentialNames = []string{"Cookie", "Authorization", "X-Api-Key", "X-Note", "X-Name", "X-Empty", "X_under", "X-Long"}

// dropCredentials removes what a request lacks that confirms a response, or completes a stored one.
func dropCredentials(p pair) {
	status := p.proxied.response.list("Cache-Status")
	isRelayed := strings.Contains(status, "fwd-status") && !strings.Contains(status, "stored")
	if !p.mayBeStored() || isRelayed && !p.isRepeated {
		return
	}
	for _, name := range append([]string{"If-Match", "If-Unmodified-Since"}, credentialNames...) {
		if !p.got.has(name) {
			p.want.drop(name)
		}
	}
}

// mayBeShared reports whether the response may come from a request for all clients.
func (x *exchange) mayBeShared() bool {
	return !x.isOwn() || x.mayBeStored()
}

// mayBeRepeated reports whether the origin may get several requests for the visit.
func (x *exchange) mayBeRepeated() bool {
	return x.mayBeShared() || x.isRead() && len(x.sent.body) == 0 && x.resource.cut.isSet
}

// sharedAnswers returns what the origin answers for each visible user, also without the coding or the range.
func sharedAnswers(x *exchange) []*message {
	if !x.mayBeShared() {
		return nil
	}
	var answers []*message
	for _, dropped := range [][]string{nil, {"Accept-Encoding"}, {"Range"}, {"Accept-Encoding", "Range"}} {
		request := x.sent.clone()
		request.drop(dropped...)
		for _, user := range x.visibleUsers() {
			answers = append(answers, x.resource.answer(request, user, x.zone.origin, x.page.created))
		}
	}
	return answers
}

// reduceGeneratedResponse keeps the headers that RFC 9110 requires, if the node may have applied a condition or a range.
func reduceGeneratedResponse(p pair) {
	required := map[int][]string{
		304: {"Cache-Control", "Content-Location", "Etag", "Expires", "Set-Cookie", "Vary"},
		416: {"Content-Range"},
	}[p.got.status]
	if required == nil || !p.mayBeShared() {
		return
	}
	for _, m := range []*message{p.want, p.got} {
		for name := range m.header {
			if !slices.Contains(required, name) {
				m.drop(name)
			}
		}
		m.body = nil
		m.trailers = nil
	}
}

// isHit reports whether the zone has answered, and may have done so from its cache.
func isHit(x *exchange) bool {
	return x.mayBeStored() && x.proxied.response.has("Cache-Status")
}

func dropStoredTrailers(p pair) {
	if p.mayBeShared() && len(p.got.trailers) == 0 {
		p.want.trailers = nil
	}
}

func undoCompression(p pair) {
	if !p.zone.compressesUnstored && !(p.zone.compressesStored && (p.mayBeStored() || p.got.status == 304)) {
		return
	}
	for _, m := range []*message{p.want, p.got} {
		m.header["Vary"] = slices.DeleteFunc(items(m.list("Vary")), func(name string) bool { return strings.EqualFold(name, "Accept-Encoding") })
	}
	coding := p.got.list("Content-Encoding")
	isCompressed := coding != "" && !p.want.has("Content-Encoding") && accepts(p.sent, coding)
	if (isCompressed || p.got.status == 304) && p.want.has("Etag") && strings.Replace(p.got.list("Etag"), "-pop-gzip", "", 1) == "W/"+p.want.list("Etag") {
		p.got.header["Etag"] = p.want.header["Etag"]
	}
	if !isCompressed {
		return
	}
	p.drop("Content-Encoding", "Accept-Ranges", "Content-Length")
	if coding == "br" {
		// The standard library cannot decode brotli.
		p.got.body = p.want.body
	} else if reader, err := gzip.NewReader(bytes.NewReader(p.got.body)); err == nil {
		if plain, err := io.ReadAll(reader); err == nil {
			p.got.body = plain
		}
	}
}

func dropInterim(p pair) {
	p.want.interim = nil
	if p.sent.has("Expect") && slices.Equal(p.got.interim, []int{http.StatusContinue}) {
		p.got.interim = nil
	}
}

// dropTrailerHeader removes the announcement, which net/http hides in HTTP/2. The trailers themselves are compared.
func dropTrailerHeader(p pair) {
	p.drop("Trailer")
}

func dropUnrequestedTrailers(p pair) {
	dropTrailerHeader(p)
	if !p.sent.has("Te") && len(p.got.trailers) == 0 {
		p.want.trailers = nil
	}
}

// sharesFailure reports whether the request may have waited for that of another client, which has failed.
func sharesFailure(x *exchange) bool {
	return x.mayBeShared() && isFailureOfOrigin(x)
}

// isFailureOfOrigin reports whether the client has got 502 or a reset from a cut, and no wrong byte before it.
func isFailureOfOrigin(x *exchange) bool {
	got := x.proxied.response
	if !x.resource.cut.isSet {
		return false
	}
	if got.ending != brokenBody {
		return got.ending == noResponse || got.ending == complete && got.status == 502
	}
	whole := x.resource.answer(x.sent, x.visit.userName(), x.zone.origin, x.page.created)
	return slices.ContainsFunc(append(sharedAnswers(x), whole), func(want *message) bool {
		isCompressed := x.zone.compresses() && got.has("Content-Encoding") && !want.has("Content-Encoding")
		return want.status == got.status && (isCompressed || bytes.HasPrefix(want.body, got.body))
	})
}
