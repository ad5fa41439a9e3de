// The scenarios in which a validator decides: files that change, and bodies that stall.

package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// stalledSize is the size of a file whose first response stalls after stalledPart bytes.
	stalledSize = 60_000
	stalledPart = 1000
	// visitInterval is the time between the visitors of a stalled body. pop takes 3 s of silence for a stall.
	visitInterval = 3500 * time.Millisecond
	// stallVisitors ends the visits before the timeout of a zone would end the stall.
	stallVisitors = 6
)

// A validator is a header that identifies a version of a file, with its values for two versions.
type validator struct{ name, header, first, second string }

var validators = []validator{
	{"a strong tag", "ETag", `"1"`, `"2"`},
	{"a weak tag", "ETag", `W/"1"`, `W/"2"`},
	{"only a date", "Last-Modified", lastModified, earlier},
}

func validatorScenarios() []scenario {
	var all []scenario
	for _, v := range validators {
		all = append(all,
			scenario{kind: "a 304 about another file renews " + v.name, appliesTo: isNamed("plain", "app"), check: v.checkOtherFile},
			scenario{kind: "a stalled body with " + v.name + " blocks its URL", appliesTo: isNamed("plain", "app"), onlyWaits: true, check: v.checkStall})
	}
	return all
}

// checkOtherFile replaces a file at an origin that answers each condition with 304, but with the current validator.
func (v validator) checkOtherFile(s *stage) error {
	var current atomic.Value
	s.serve(func(request *message, _ *bufio.Reader, connection net.Conn) {
		version := current.Load().(string)
		lines := fmt.Sprintf("Cache-Control: public, max-age=0, must-revalidate\r\n%s: %s\r\n", v.header, version)
		if request.has("If-None-Match") || request.has("If-Modified-Since") {
			respond(connection, 304, lines, nil)
		} else {
			respond(connection, 200, lines, []byte(version))
		}
	})
	for _, version := range []string{v.first, v.first, v.second, v.second} {
		current.Store(version)
		if err := s.expectBody([]byte(version)); err != nil {
			return err
		}
	}
	return nil
}

// checkStall lets the first response stall for ever. A later visitor must get the file.
func (v validator) checkStall(s *stage) error {
	file := pattern[:stalledSize]
	lines := fmt.Sprintf("Cache-Control: public, max-age=600\r\n%s: %s\r\n", v.header, v.first)
	stalled := newEvent()
	var hasStalled atomic.Bool
	s.serve(func(request *message, _ *bufio.Reader, connection net.Conn) {
		if !hasStalled.Swap(true) {
			fmt.Fprintf(connection, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n%s\r\n%s", len(file), lines, file[:stalledPart])
			stalled.signal()
			<-s.Done()
			return
		}
		response := &message{status: 200, header: http.Header{}, body: file}
		applyRange(request.list("Range"), response)
		var rangeLine strings.Builder
		response.header.Write(&rangeLine)
		respond(connection, response.status, lines+rangeLine.String(), response.body)
	})
	go s.fetch("GET", nil)
	if !s.await(stalled) {
		return errors.New("the request does not reach the origin")
	}
	// No visitor leaves, so that a slow response counts too.
	results := make(chan error, stallVisitors)
	for range stallVisitors {
		go func() { results <- s.expectBody(file) }()
		select {
		case err := <-results:
			return err
		case <-time.After(visitInterval):
		}
	}
	var err error
	for range stallVisitors {
		if err = <-results; err == nil {
			break
		}
	}
	return err
}

// expectBody reads the scenario's URL, and compares the response.
func (s *stage) expectBody(expected []byte) error {
	response, err := s.send(s, "GET", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && (response.StatusCode != 200 || !bytes.Equal(body, expected)) {
		return fmt.Errorf("status %d with %d bytes %.40q, instead of %.40q", response.StatusCode, len(body), body, expected)
	}
	return err
}
