// What the origin answers: a function of the resource that a URL names, and of the request.

package main

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	earlier      = "Wed, 01 Jan 2020 00:00:00 GMT"
	lastModified = "Fri, 01 Jan 2021 00:00:00 GMT"
	later        = "Sat, 01 Jan 2022 00:00:00 GMT"
	anonymous    = "anonymous"
)

// userPattern matches the name in a credential, which is also the marker in personal responses.
var userPattern = regexp.MustCompile(`user-[0-9]`)

// A position is a byte of the head or of the body. The zero value is none.
type position struct {
	isSet    bool
	isInHead bool
	// Taken modulo the length of that part.
	offset int
}

// A resource describes the responses for one URL.
type resource struct {
	status  int
	size    int
	framing framing
	caching caching
	// In the values, {origin} stands for the origin's address, and {user} for the marker.
	fields []field
	// "strong", "weak" or none.
	tag             string
	hasDate         bool
	hasLastModified bool
	isPersonal      bool
	variesByUser    bool
	encodes         bool
	hasTrailers     bool
	interim         int
	pause           position
	cut             position
	// needsLogin is set if a stranger gets 401, whatever the caching headers say.
	needsLogin bool
}

// userOf returns the user whom the credentials of a request name.
func userOf(request *message) string {
	credentials := request.list("Cookie") + request.list("Authorization") + request.list("X-Api-Key")
	if name, _, isBasic := (&http.Request{Header: request.header}).BasicAuth(); isBasic {
		return name
	}
	if name := userPattern.FindString(credentials); name != "" {
		return name
	}
	return anonymous
}

// accepts reports whether a request accepts a content coding.
func accepts(request *message, coding string) bool {
	offers := items(request.list("Accept-Encoding"))
	return slices.Contains(offers, coding) || slices.Contains(offers, "*")
}

// answer returns the whole response that a user gets for a request.
func (r *resource) answer(request *message, user, origin string, date time.Time) *message {
	if r.needsLogin && user == anonymous {
		refusal := *r
		refusal.status = 401
		refusal.isPersonal = true
		refusal.needsLogin = false
		return refusal.answer(request, user, origin, date)
	}
	if !r.isPersonal {
		user = "all"
	}
	response := &message{status: r.status, header: toHeader(r.caching.fields)}
	for _, line := range r.fields {
		response.header.Add(line.name, strings.ReplaceAll(strings.ReplaceAll(line.value, "{origin}", origin), "{user}", user))
	}
	variant := user
	if r.encodes {
		response.header.Add("Vary", "Accept-Encoding")
		// pop decodes nothing, so these bytes need not be valid.
		if accepts(request, "gzip") {
			response.header.Set("Content-Encoding", "gzip")
			variant += "-gzip"
		}
	}
	if r.variesByUser {
		response.header.Add("Vary", "Cookie, Authorization, X-Api-Key")
	}
	r.addValidators(response, variant, date)
	if r.size > 0 {
		response.body = append([]byte(variant+"\n"), pattern[:r.size]...)
	}
	if r.status/100 == 2 {
		applyConditions(request, response)
	}
	if size := len(response.body); r.status == 206 && response.status == 206 && size > 0 {
		response.header.Set("Content-Range", fmt.Sprintf("bytes 0-%d/%d", size-1, 2*size))
	}
	if r.interim != 0 {
		response.interim = []int{r.interim}
	}
	if response.status != 204 && response.status != 304 {
		declareFraming(response, r.framing)
	}
	if !hasBody(request.method, response.status) {
		response.body = nil
	} else if r.hasTrailers && r.framing == byChunks {
		response.header.Set("Trailer", "X-Checksum")
		response.trailers = http.Header{"X-Checksum": {variant}}
	}
	return response
}

func (r *resource) addValidators(response *message, variant string, date time.Time) {
	switch r.tag {
	case "strong":
		response.header.Set("Etag", `"`+variant+`"`)
	case "weak":
		response.header.Set("Etag", `W/"`+variant+`"`)
	}
	// One date would validate the responses of different users or codings.
	if r.hasLastModified && !r.isPersonal && !r.encodes {
		response.header.Set("Last-Modified", lastModified)
	}
	if r.hasDate {
		response.header.Set("Date", date.UTC().Format(http.TimeFormat))
	}
}

// applyConditions evaluates conditions and a range, as section 13.2.2 of RFC 9110 says.
func applyConditions(request, response *message) {
	tag := response.list("Etag")
	isStrong := strings.HasPrefix(tag, `"`)
	isDated := response.has("Last-Modified")
	isRead := request.method == "GET" || request.method == "HEAD"
	match := items(request.list("If-Match"))
	noneMatch := items(strings.ReplaceAll(request.list("If-None-Match"), "W/", ""))
	isKnown := slices.Contains(noneMatch, "*") || slices.Contains(noneMatch, strings.TrimPrefix(tag, "W/"))
	since := request.list("If-Modified-Since")
	ifRange := request.list("If-Range")
	switch {
	case match != nil && match[0] != "*" && !(isStrong && slices.Contains(match, tag)),
		match == nil && isDated && request.list("If-Unmodified-Since") == earlier,
		isKnown && !isRead:
		response.status = 412
		response.body = nil
	case isKnown, noneMatch == nil && isRead && isDated && (since == lastModified || since == later):
		response.status = 304
		response.drop("Content-Type", "Content-Encoding")
	case request.method == "GET" && response.status == 200 && len(response.body) > 0:
		if ifRange == "" || isStrong && ifRange == tag || isDated && ifRange == lastModified {
			applyRange(request.list("Range"), response)
		}
	}
}

// applyRange reduces a response to one range of bytes, and ignores all other ranges.
func applyRange(value string, response *message) {
	bounds, isBytes := strings.CutPrefix(value, "bytes=")
	if !isBytes || strings.Contains(bounds, ",") {
		return
	}
	size := len(response.body)
	from, to, _ := strings.Cut(bounds, "-")
	first, _ := strconv.Atoi(from)
	last, _ := strconv.Atoi(to)
	if from == "" {
		first = max(0, size-last)
	}
	if from == "" || to == "" || last >= size {
		last = size - 1
	}
	if first >= size {
		response.status = 416
		response.header.Set("Content-Range", fmt.Sprintf("bytes */%d", size))
		response.body = nil
		return
	}
	response.status = 206
	response.header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", first, last, size))
	response.body = response.body[first : last+1]
}
