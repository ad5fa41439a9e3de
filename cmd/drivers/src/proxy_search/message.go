// Requests and responses, as their receivers see them.

package main

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
)

// An ending says how much of a message has arrived.
type ending int

const (
	complete ending = iota
	brokenBody
	noResponse
	timedOut
	abandoned
)

func (e ending) String() string {
	return [...]string{"complete", "broken body", "no response", "timeout", "abandoned"}[e]
}

// A message is a request or a response.
type message struct {
	method   string
	target   string
	status   int
	interim  []int
	header   http.Header
	body     []byte
	trailers http.Header
	ending   ending
}

// clone returns a copy that shares only the body.
func (m *message) clone() *message {
	copied := *m
	copied.header = m.header.Clone()
	return &copied
}

// list returns all lines of a header as one.
func (m *message) list(name string) string {
	return strings.Join(m.header[name], ", ")
}

func (m *message) has(name string) bool {
	return len(m.header[name]) > 0
}

// drop removes headers, whose names must be canonical.
func (m *message) drop(names ...string) {
	for _, name := range names {
		delete(m.header, name)
	}
}

// String returns the message in one line.
func (m *message) String() string {
	parts := []string{m.method + " " + m.target}
	if m.method == "" {
		parts[0] = strings.TrimPrefix(fmt.Sprint(m.interim, m.status), "[] ")
	}
	for _, name := range slices.Sorted(maps.Keys(m.header)) {
		parts = append(parts, fmt.Sprintf("%s: %.80q", name, m.header[name]))
	}
	if len(m.body) > 0 {
		parts = append(parts, fmt.Sprintf("%d bytes %.40q", len(m.body), m.body))
	}
	if len(m.trailers) > 0 {
		parts = append(parts, fmt.Sprint("trailers ", m.trailers))
	}
	if m.ending != complete {
		parts = append(parts, m.ending.String())
	}
	return strings.Join(parts, " | ")
}

// A field is a line of a header.
type field struct{ name, value string }

func toHeader(fields []field) http.Header {
	header := make(http.Header, len(fields)+4)
	for _, line := range fields {
		header.Add(line.name, line.value)
	}
	return header
}

// items splits a list at its commas.
func items(list string) []string {
	var found []string
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item != "" {
			found = append(found, item)
		}
	}
	return found
}

// pattern is text in which a shifted or repeated part shows.
var pattern = func() []byte {
	var text []byte
	for len(text) < 2<<20 {
		text = fmt.Appendf(text, "line at %d\n", len(text))
	}
	return text
}()
