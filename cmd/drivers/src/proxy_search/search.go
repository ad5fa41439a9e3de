// The distribution of numbered cases to workers.

package main

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// roundLength is the number of cases after which the scenarios run again. They have the first numbers of a round.
	roundLength      = 50_000
	progressInterval = 10 * time.Second
	// replays is how often a replayed case runs, because its difference may depend on a race.
	replays = 50
)

type search struct {
	*options
	origin    *origin
	network   *network
	zones     []*zone
	scenarios []scenarioCase
	report    report
	// access is nil with --no-access.
	access *accessSearch
	// machine is held for reading by every case that causes load, and for writing by a scenario that runs alone.
	machine sync.RWMutex

	nextCase      atomic.Uint64
	exchangeCount atomic.Uint64
	hitCount      atomic.Uint64
	scenarioCount atomic.Uint64
}

// run runs cases until the number of exchanges or the time is reached, or a node has ended.
func (s *search) run() {
	begun := time.Now()
	var workers sync.WaitGroup
	for range s.jobs {
		workers.Go(func() {
			client := newClient(s.timeout)
			for s.exchangeCount.Load() < s.exchanges && (s.duration == 0 || time.Since(begun) < s.duration) && s.network.isRunning() {
				number := s.nextCase.Add(1) - 1
				if s.isScenario(number) {
					// A scenario mostly waits, so it does not occupy a worker.
					workers.Go(func() { s.runScenario(number) })
				} else {
					s.runCase(number, client)
				}
			}
		})
	}
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	go func() {
		for range ticker.C {
			fmt.Println(s.progress(time.Since(begun)))
		}
	}()
	workers.Wait()
}

// replay runs one case until it shows a difference.
func (s *search) replay(number uint64) {
	if s.access != nil && number >= firstAccessCase {
		s.access.runCase(number)
		return
	}
	if s.isScenario(number) {
		s.runScenario(number)
		return
	}
	client := newClient(s.timeout)
	for attempt := 0; attempt < replays && s.report.kinds() == 0; attempt++ {
		s.runCase(number, client)
	}
}

func (s *search) progress(elapsed time.Duration) string {
	count := s.exchangeCount.Load()
	return fmt.Sprintf("%.0f s: %d exchanges (%.0f/s, %d hits), %d scenarios, %d kinds of differences",
		elapsed.Seconds(), count, float64(count)/elapsed.Seconds(), s.hitCount.Load(), s.scenarioCount.Load(), s.report.kinds())
}

func (s *search) isScenario(number uint64) bool {
	return number%roundLength < uint64(len(s.scenarios))
}

func (s *search) runScenario(number uint64) {
	c := s.scenarios[number%roundLength]
	if c.zone.gateways == nil {
		return
	}
	machine := s.machine.RLocker()
	if c.runsAlone {
		machine = &s.machine
	}
	if !c.onlyWaits {
		machine.Lock()
		defer machine.Unlock()
	}
	if err := c.run(s.origin, s.timeout); err != nil {
		s.report.add("scenario: "+c.kind, number, c.zone, func() string {
			return fmt.Sprintf("zone %s, %s: %v\n", c.zone.host(), protocolName(c.usesHTTP2), err)
		})
	}
	s.scenarioCount.Add(1)
}

func (s *search) runCase(number uint64, client *client) {
	c := generate(s.seed, number, s.zones)
	if c.zone.gateways == nil {
		return
	}
	s.machine.RLock()
	defer s.machine.RUnlock()
	if s.access != nil && s.replayed < 0 && number%accessInterval == 0 {
		s.access.runCase(firstAccessCase + number)
	}
	exchanges := c.run(s.origin, client)
	s.exchangeCount.Add(uint64(len(exchanges)))
	for _, x := range exchanges {
		if x.proxied.requests == nil && isHit(x) {
			s.hitCount.Add(1)
		}
		for _, found := range x.differences() {
			s.report.add(found.kind, number, c.zone, func() string { return s.smallestExample(exchanges, found.kind, client) })
		}
	}
}

// smallestExample shrinks the case of some exchanges while it shows a kind of difference, and describes it.
func (s *search) smallestExample(exchanges []*exchange, kind string, client *client) string {
	showsKind := func(x *exchange) bool {
		return slices.ContainsFunc(x.differences(), func(found difference) bool { return found.kind == kind })
	}
	shrink(exchanges[0].testCase, func(smaller *testCase) bool {
		results := smaller.run(s.origin, client)
		stillFails := slices.ContainsFunc(results, showsKind)
		if stillFails {
			exchanges = results
		}
		return stillFails
	})
	return describe(exchanges)
}
