// The three properties: equal exchanges, stored responses that the origin could have given, and private markers.

package main

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
)

// A difference is a violation of a property. Differences with the same kind count as one in the report.
type difference struct{ kind, detail string }

// differences returns all that no allowance explains.
func (x *exchange) differences() []difference {
	if len(x.direct.requests) != 1 || x.direct.response.ending != complete && !x.resource.cut.isSet {
		return []difference{{"search: the direct exchange has failed", x.direct.response.String()}}
	}
	if leak := x.leakedMarker(); leak != "" {
		return []difference{{"privacy: the marker of another user", leak}}
	}
	if x.proxied.response.ending == abandoned {
		return nil
	}
	if found := x.requestDifferences(); found != nil {
		// The response to another request says nothing.
		return found
	}
	return x.responseDifferences()
}

// leakedMarker returns the marker of another user that the client has got although no stranger gets it.
func (x *exchange) leakedMarker() string {
	got := x.proxied.response
	// Only the first line of a body has a marker.
	text := got.list("Etag") + got.list("X-User") + got.list("Set-Cookie") + got.trailers.Get("X-Checksum") + string(got.body[:min(len(got.body), 16)])
	for _, marker := range userPattern.FindAllString(text, -1) {
		if !slices.Contains(x.visibleUsers(), marker) {
			return x.visit.userName() + " has got " + marker
		}
	}
	return ""
}

func (x *exchange) requestDifferences() []difference {
	count := len(x.proxied.requests)
	allows := func(a allowance) bool { return a.allowsCount != nil && a.allowsCount(x, count) }
	if count != 1 && !slices.ContainsFunc(allowances, allows) {
		if count > 1 {
			return []difference{{"request: repeated", fmt.Sprint(count, " times")}}
		}
		return []difference{{"request: not forwarded, " + outcome(x.proxied.response), ""}}
	}
	for index, request := range x.proxied.requests {
		isShared := !x.isOwn() || index > 0 && x.mayBeStored()
		p := pair{exchange: x, want: x.direct.requests[0].clone(), got: request.clone(), isShared: isShared, isRepeated: index > 0}
		for _, a := range allowances {
			if a.request != nil {
				a.request(p)
			}
		}
		if found := compare("request", p.want, p.got); found != nil {
			return found
		}
	}
	return nil
}

// responseDifferences returns the differences from the closest response that the client may get.
func (x *exchange) responseDifferences() []difference {
	closest := x.differencesFrom(x.direct.response)
	if closest == nil {
		return nil
	}
	hasStatus := x.direct.response.status == x.proxied.response.status
	for _, a := range allowances {
		if a.explains != nil && a.explains(x) {
			return nil
		}
		if a.alternatives == nil {
			continue
		}
		for _, want := range a.alternatives(x) {
			if want.status != x.proxied.response.status {
				continue
			}
			if found := x.differencesFrom(want); !hasStatus || len(found) < len(closest) {
				closest = found
				hasStatus = true
			}
		}
	}
	return closest
}

func (x *exchange) differencesFrom(want *message) []difference {
	got := x.proxied.response
	if want.status != got.status || want.ending != complete || got.ending != complete {
		return []difference{{"response: " + outcome(got) + " instead of " + outcome(want), ""}}
	}
	p := pair{exchange: x, want: want.clone(), got: got.clone()}
	for _, a := range allowances {
		if a.response != nil {
			a.response(p)
		}
	}
	return compare("response", p.want, p.got)
}

// outcome returns the status of a response, or else why it is incomplete.
func outcome(response *message) string {
	if response.ending != complete {
		return response.ending.String()
	}
	return fmt.Sprint(response.status)
}

// compare returns the differences between two requests or two responses.
func compare(side string, want, got *message) []difference {
	var found []difference
	add := func(part string, wanted, received any) {
		found = append(found, difference{side + ": " + part, fmt.Sprintf("%.100q instead of %.100q", received, wanted)})
	}
	if want.method != got.method {
		add("method", want.method, got.method)
	}
	if want.target != got.target {
		add("target", want.target, got.target)
	}
	if want.ending != got.ending {
		add("ending", want.ending, got.ending)
	}
	if !slices.Equal(want.interim, got.interim) {
		add("1xx", fmt.Sprint(want.interim), fmt.Sprint(got.interim))
	}
	for _, name := range differingNames(want.header, got.header) {
		add("header "+strings.ToLower(name), want.header[name], got.header[name])
	}
	if !bytes.Equal(want.body, got.body) {
		add("body", fmt.Sprintf("%d bytes %.30s", len(want.body), want.body), fmt.Sprintf("%d bytes %.30s", len(got.body), got.body))
	} else if !maps.EqualFunc(want.trailers, got.trailers, slices.Equal) {
		add("trailers", want.trailers, got.trailers)
	}
	return found
}

func differingNames(want, got http.Header) []string {
	var names []string
	for name, values := range want {
		if !slices.Equal(values, got[name]) {
			names = append(names, name)
		}
	}
	for name, values := range got {
		if _, isWanted := want[name]; !isWanted && len(values) > 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
