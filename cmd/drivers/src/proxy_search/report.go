// The differences by kind, each with one example.

package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// A finding is all that the report keeps of one kind of difference.
type finding struct {
	count int
	ways  map[way]bool
	// The number of the first case, and its description.
	number  uint64
	example string
}

type report struct {
	mutex    sync.Mutex
	findings map[string]*finding
}

// add counts a difference. For the first of a kind, it calls describe, which may take long.
func (r *report) add(kind string, number uint64, z *zone, describe func() string) {
	r.mutex.Lock()
	found, isKnown := r.findings[kind]
	if !isKnown {
		found = &finding{number: number, ways: map[way]bool{}}
		r.findings[kind] = found
	}
	found.count++
	found.ways[z.way] = true
	r.mutex.Unlock()
	if !isKnown {
		fmt.Printf("found in case %d: %s\n", number, kind)
		found.example = describe()
	}
}

func (r *report) kinds() int {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	return len(r.findings)
}

// print prints the examples and the table, after all calls of add have returned.
func (r *report) print(seed uint64) {
	kinds := slices.Sorted(maps.Keys(r.findings))
	for _, kind := range kinds {
		fmt.Printf("\n## %s\n%s", kind, r.findings[kind].example)
	}
	if len(kinds) > 0 {
		fmt.Println("\n| difference | count | ways | replay |\n|---|---|---|---|")
	}
	for _, kind := range kinds {
		found := r.findings[kind]
		ways := strings.Trim(fmt.Sprint(slices.Sorted(maps.Keys(found.ways))), "[]")
		fmt.Printf("| %s | %d | %s | --seed %d --replay %d |\n", kind, found.count, ways, seed, found.number)
	}
}

// describe returns the messages of a case, with the differences of each visit.
func describe(exchanges []*exchange) string {
	var text strings.Builder
	c := exchanges[0].testCase
	fmt.Fprintf(&text, "zone %s, concurrent: %t, pause: %t, cut: %t\n", c.zone.host(), c.isConcurrent, c.resource.pause.isSet, c.resource.cut.isSet)
	for _, x := range exchanges {
		fmt.Fprintf(&text, "%s to gateway %d: %s\n", protocolName(x.visit.delivery.usesHTTP2), x.visit.gateway%len(c.zone.gateways), x.sent)
		for _, request := range x.proxied.requests {
			fmt.Fprintf(&text, "    origin got:  %s\n", request)
		}
		fmt.Fprintf(&text, "    directly:    %s\n    through pop: %s\n", x.direct.response, x.proxied.response)
		for _, found := range x.differences() {
			fmt.Fprintf(&text, "    DIFFERENCE   %s %s\n", found.kind, found.detail)
		}
	}
	return text.String()
}

func protocolName(usesHTTP2 bool) string {
	if usesHTTP2 {
		return "HTTP/2"
	}
	return "HTTP/1.1"
}
