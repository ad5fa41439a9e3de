// The frame of scenarios: checks that the order of events decides. A timeout only ends the wait for an event that never comes.

package main

import (
	"context"
	"io"
	"net/http"
	"time"
)

// A scenario is a check with the zones to which it applies.
type scenario struct {
	// The kind of difference that a failure has.
	kind       string
	appliesTo  func(*zone) bool
	needsHTTP2 bool
	// writesFrames is set if the check does not use the transport of its stage, and so has no form for HTTP/1.
	writesFrames bool
	// needsProxy is set if a direct client fails the check.
	needsProxy bool
	// runsAlone is set if the load of other cases could make a slow build miss a deadline.
	runsAlone bool
	// onlyWaits is set if the check causes no load for seconds, so that those that run alone do not wait for it.
	onlyWaits bool
	check     func(*stage) error
}

// A scenarioCase is a scenario for one zone and one protocol.
type scenarioCase struct {
	scenario
	zone      *zone
	usesHTTP2 bool
}

func allScenarioCases(zones []*zone) []scenarioCase {
	var cases []scenarioCase
	for _, s := range scenarios {
		for _, z := range zones {
			if !s.appliesTo(z) {
				continue
			}
			cases = append(cases, scenarioCase{s, z, true})
			if !s.needsHTTP2 {
				cases = append(cases, scenarioCase{s, z, false})
			}
		}
	}
	return cases
}

// A stage has the client and the URL of a running scenario. Its context ends with the scenario, or at the timeout.
type stage struct {
	context.Context
	zone      *zone
	transport *http.Transport
	origin    *origin
	id        string
}

func (c scenarioCase) run(o *origin, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	s := &stage{Context: ctx, zone: c.zone, transport: newTransport(c.usesHTTP2), origin: o}
	err := c.check(s)
	cancel()
	s.transport.CloseIdleConnections()
	o.withdraw(s.id)
	return err
}

// serve sets the script of the scenario's URL.
func (s *stage) serve(answer script) {
	s.id = s.origin.publish(&page{script: answer})
}

// send sends a request for the scenario's URL through pop.
func (s *stage) send(ctx context.Context, method string, body io.Reader, fields ...field) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+s.zone.gateways[0]+s.zone.path+plainFolder+s.id, body)
	if err != nil {
		return nil, err
	}
	request.Host = s.zone.host()
	request.Header = toHeader(fields)
	return s.transport.RoundTrip(request)
}

// fetch is like send, but reads and drops the body of the response.
func (s *stage) fetch(method string, body io.Reader, fields ...field) (*http.Response, error) {
	response, err := s.send(s, method, body, fields...)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return response, err
}

// await reports whether an event happens before the scenario ends.
func (s *stage) await(event <-chan struct{}) bool {
	select {
	case <-event:
		return true
	case <-s.Done():
		return false
	}
}

// An event is a channel that holds signals until they are awaited.
type event chan struct{}

func newEvent() event {
	return make(event, 16)
}

func (e event) signal() {
	select {
	case e <- struct{}{}:
	default:
	}
}
