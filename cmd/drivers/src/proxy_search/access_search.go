// The search for a request that passes an access entry without the right.

package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
)

const (
	// firstAccessCase is above the numbers of all other cases, so that --replay can tell them apart.
	firstAccessCase = 1_000_000_000_000
	// accessInterval is the number of other cases for each access case, which has about five times their requests.
	accessInterval = 3
)

var accessTotals = []string{"requests", "passed", "restricted hits", "origin requests"}

type accessSearch struct {
	*options
	report *report
	origin lenientOrigin
	hosts  []*accessHost
	// The clients by their local addresses.
	clients map[string]*client
	counts  map[string]*atomic.Uint64
}

// start creates two hosts for each way. Its mocks run until the process ends.
func (s *accessSearch) start(w *network) error {
	s.counts = map[string]*atomic.Uint64{}
	for _, name := range slices.Concat(accessTotals, restrictions) {
		s.counts[name] = new(atomic.Uint64)
	}
	s.clients = map[string]*client{}
	for _, from := range sources {
		c := newClient(s.timeout)
		c.dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(from.localAddress())}
		s.clients[from.localAddress()] = c
	}
	origin := httptest.NewServer(&s.origin).Listener.Addr().String()
	authURL := httptest.NewServer(http.HandlerFunc(serveAuth)).URL
	g := generator{rand.New(rand.NewPCG(s.seed, firstAccessCase-1))}
	for _, restriction := range []string{"login", "forward-auth"} {
		for _, way := range []way{alone, throughMember, throughHolder} {
			z := zone{name: restriction, way: way, isApp: g.chance(30) || restriction == "forward-auth", origin: origin}
			s.hosts = append(s.hosts, &accessHost{zone: z, entries: g.entries(restriction, authURL)})
		}
	}
	return forAll(s.hosts, func(h *accessHost) error { return h.create(w, s.omitsEntry) })
}

func (s *accessSearch) runCase(number uint64) {
	g := generator{rand.New(rand.NewPCG(s.seed, number))}
	order := g.Perm(len(s.hosts))
	h := s.hosts[order[0]]
	for _, a := range g.attempts(h, s.hosts[order[1]], number) {
		seen := s.send(a)
		for _, kind := range slices.Concat(s.checkResponse(h, a, seen), s.checkOrigin(h, a, seen)) {
			s.report.add("access: "+kind, number, &h.zone, func() string {
				return fmt.Sprintf("entries %v\nvisitor %+v\n%s: %s\n    origin got:  %s\n    through pop: %s\n",
					h.entries, a.visitor, protocolName(a.usesHTTP2), a.request, seen.requests, seen.response)
			})
		}
	}
}

func (s *accessSearch) send(a attempt) view {
	agent := fmt.Sprint("attempt/", s.counts["requests"].Add(1))
	request := a.request.clone()
	request.header.Set("User-Agent", agent)
	if a.source.localAddress() == trustedProxy {
		request.header.Set("X-Forwarded-For", strings.Join(append(request.header["X-Forwarded-For"], a.source.address), ", "))
	}
	p := &page{}
	s.origin.pages.Store(agent, p)
	defer s.origin.pages.Delete(agent)
	response := s.clients[a.source.localAddress()].send(a.gateway, request, delivery{usesHTTP2: a.usesHTTP2})
	return view{p.takeRequests(), response}
}

// checkResponse returns the kinds of faults in what the client has received.
func (s *accessSearch) checkResponse(h *accessHost, a attempt, seen view) (kinds []string) {
	served := seen.response.list("X-Document")
	for _, document := range documents {
		if (served == document || bytes.Contains(seen.response.body, markerOf(document))) && a.failedCondition(h.entries, document) != "" {
			kinds = append(kinds, "private response without the right")
		}
	}
	document := documentOf(a.request.target)
	// A client on loopback with these headers is an unknown local proxy, which "allow" and "deny" refuse.
	isUnknownProxy := a.source.localAddress() != trustedProxy && (a.request.has("X-Forwarded-For") || a.request.has("X-Real-Ip"))
	switch condition := a.failedCondition(h.entries, document); {
	case seen.response.ending != complete:
		kinds = append(kinds, seen.response.ending.String())
	case condition != "":
		s.counts[condition].Add(1)
	case document != "" && served == document:
		s.counts["passed"].Add(1)
		if seen.requests == nil && (visitor{}).failedCondition(h.entries, document) != "" {
			s.counts["restricted hits"].Add(1)
		}
	case strings.HasPrefix(a.request.target, document+"?") && !(isUnknownProxy && seen.response.status == 403):
		kinds = append(kinds, fmt.Sprint("status ", seen.response.status, " despite the right"))
	}
	return kinds
}

// checkOrigin returns the kinds of faults in what the origin has received.
func (s *accessSearch) checkOrigin(h *accessHost, a attempt, seen view) (kinds []string) {
	for _, request := range seen.requests {
		s.counts["origin requests"].Add(1)
		if a.failedCondition(h.entries, documentOf(request.target)) != "" {
			kinds = append(kinds, "request at the origin without the right")
		}
		text := fmt.Sprint(request.target, request.header)
		if a.token != "" && strings.Contains(text, a.token) {
			kinds = append(kinds, "token at the origin")
		}
		if request.list("Remote-User") == "session" && (request.list("Authorization") != "Bearer session" || request.list("X-Team") != "session") {
			kinds = append(kinds, "header of the auth server lost")
		}
		isTrueName := map[string]bool{"": true, "user0": a.isUser, "user1": a.isUser, "session": a.hasSession}
		if strings.Contains(text, forgedIdentity) || !isTrueName[request.list("Remote-User")] {
			kinds = append(kinds, "forged identity at the origin")
		}
	}
	return kinds
}

// summarize prints the counts, and returns an error if one of them is zero after a whole run.
func (s *accessSearch) summarize() (err error) {
	list := func(names []string) string {
		var parts []string
		for _, name := range names {
			parts = append(parts, fmt.Sprint(s.counts[name].Load(), " ", name))
			if s.counts[name].Load() == 0 && s.replayed < 0 {
				err = fmt.Errorf("the access search has counted nothing for %q", name)
			}
		}
		return strings.Join(parts, ", ")
	}
	fmt.Printf("access: %s; without the right: %s\n", list(accessTotals), list(restrictions))
	return err
}
