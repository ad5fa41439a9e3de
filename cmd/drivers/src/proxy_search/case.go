// A case: some visits to one URL, each made directly and through pop.

package main

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"sync"
)

// A credential is a way in which a request names its user.
type credential int

const (
	noCredential credential = iota
	cookie
	apiKey
	bearer
	basic
	signature
)

func (c credential) isInAuthorization() bool {
	return c >= bearer
}

func (c credential) addTo(header http.Header, user string) {
	switch c {
	case cookie:
		header.Add("Cookie", "session="+user)
		header.Add("Cookie", "theme=dark")
	case apiKey:
		header.Set("X-Api-Key", user)
	case bearer:
		header.Set("Authorization", "Bearer "+user)
	case basic:
		header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user+":secret")))
	case signature:
		header.Set("Authorization", "AWS4-HMAC-SHA256 Credential="+user+
			"/20260101/us-east-1/s3/aws4_request, SignedHeaders=accept-encoding;host;if-none-match;range, Signature=00")
	}
}

// A visit is one request of a user.
type visit struct {
	method      string
	user        int
	credential  credential
	fields      []field
	bodySize    int
	isChunked   bool
	hasTrailers bool
	// The index of a gateway, modulo their number.
	gateway  int
	delivery delivery
}

// userName returns the user whom the origin recognizes.
func (v *visit) userName() string {
	if v.credential == noCredential {
		return anonymous
	}
	return fmt.Sprint("user-", v.user)
}

type testCase struct {
	zone   *zone
	folder string
	// The end of the target, after the ID.
	suffix       string
	resource     resource
	visits       []visit
	isConcurrent bool
}

// request returns the request of a visit. Its User-Agent, which is no credential, tells the visits apart at the origin.
func (c *testCase) request(index int, id string) *message {
	v := &c.visits[index]
	request := &message{method: v.method, target: c.zone.path + c.folder + id + c.suffix, header: toHeader(v.fields)}
	request.header.Set("Host", c.zone.host())
	request.header.Set("User-Agent", fmt.Sprint("visit/", index+1))
	v.credential.addTo(request.header, v.userName())
	request.body = pattern[index : index+v.bodySize]
	switch {
	case v.bodySize == 0:
	case !v.isChunked:
		declareFraming(request, byLength)
	default:
		declareFraming(request, byChunks)
		if v.hasTrailers {
			request.header.Set("Trailer", "X-Checksum")
			request.trailers = http.Header{"X-Checksum": {"sum"}}
		}
	}
	return request
}

// A view is what both ends of an exchange have received.
type view struct {
	requests []*message
	response *message
}

// An exchange is a visit with its results.
type exchange struct {
	*testCase
	visit   *visit
	page    *page
	sent    *message
	direct  view
	proxied view
}

// run makes all visits directly, and then through pop, at a URL that is new.
func (c *testCase) run(o *origin, client *client) []*exchange {
	p := &page{resource: &c.resource}
	id := o.publish(p)
	defer o.withdraw(id)
	exchanges := make([]*exchange, len(c.visits))
	for index := range c.visits {
		x := &exchange{testCase: c, visit: &c.visits[index], page: p, sent: c.request(index, id)}
		x.direct.response = client.send(c.zone.origin, x.sent, delivery{usesHTTP2: c.zone.usesHTTP2})
		x.direct.requests = p.takeRequests()
		exchanges[index] = x
	}
	var group sync.WaitGroup
	for _, x := range exchanges {
		send := func() {
			gateway := c.zone.gateways[x.visit.gateway%len(c.zone.gateways)]
			x.proxied.response = client.send(gateway, x.sent, x.visit.delivery)
		}
		if c.isConcurrent {
			group.Go(send)
		} else {
			send()
		}
	}
	group.Wait()
	for _, request := range p.takeRequests() {
		// A request that names no visit counts for the first, from whose request it then differs.
		owner := exchanges[0]
		for _, x := range exchanges {
			if x.sent.list("User-Agent") == request.list("User-Agent") {
				owner = x
			}
		}
		owner.proxied.requests = append(owner.proxied.requests, request)
	}
	return exchanges
}
