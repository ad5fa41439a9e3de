// The case in which real connections use up the descriptors of the node.

package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

const (
	// burstFiles is the node's limit of descriptors: so low that a busy machine reaches it before the node counts them again.
	burstFiles = 256
	// burstTime is for a burst and for the pause after it. The node counts its descriptors once a second.
	burstTime = 1500 * time.Millisecond
)

// burstCase returns the case in which real connections use up the descriptors.
func burstCase() testCase {
	return testCase{name: "burst", group: "burst", from: stopped, run: func(s *session) outcome {
		s.node.flags = append(s.node.flags, "--max-open-files", fmt.Sprint(burstFiles))
		if err := s.runAll((*session).start, (*session).burst); err != nil {
			return failure("before the fault: %v", err)
		}
		return s.judgeIntactDisk(false)
	}}
}

// burst opens more connections than the node has descriptors, three times, while the zone stores large bodies.
func (s *session) burst() error {
	ctx, cancel := context.WithCancel(context.Background())
	var visitors sync.WaitGroup
	defer visitors.Wait()
	defer cancel()
	for range 4 {
		prefix := "/" + s.newName("large")
		visitors.Go(func() { s.visit(ctx, prefix) })
	}
	for range 3 {
		time.Sleep(burstTime)
		var connections []net.Conn
		for range burstFiles * 5 / 4 {
			if connection, err := net.DialTimeout("tcp", s.node.gateway, burstTime/10); err == nil {
				connections = append(connections, connection)
			}
		}
		time.Sleep(burstTime)
		for _, connection := range connections {
			connection.Close()
		}
	}
	return nil
}

// visit requests new URLs of the zone. It keeps its connection, so that the node has bodies to store during a burst.
func (s *session) visit(ctx context.Context, prefix string) {
	var transport http.Transport
	defer transport.CloseIdleConnections()
	for number := 0; ctx.Err() == nil; number++ {
		request, _ := http.NewRequestWithContext(ctx, "GET", fmt.Sprint("http://", s.node.gateway, prefix, "-", number), nil)
		request.Host = zoneHost
		// The node may refuse it.
		if response, err := transport.RoundTrip(request); err == nil {
			io.Copy(io.Discard, response.Body)
			response.Body.Close()
		}
		time.Sleep(5 * pollInterval)
	}
}
