// Random cases. Small and quick ones are the most frequent.

package main

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"time"
)

var (
	otherMethods = []string{"POST", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND", "QUERY", "PURGE", "TRACE"}
	statuses     = []int{201, 202, 203, 204, 206, 299, 300, 301, 302, 303, 307, 308, 400, 401, 403, 404, 405, 410, 418, 429, 500, 502, 503, 504, 599}
	oddSuffixes  = []string{
		"/", "?", "?a=1&a=2", "?q=a+b%20c", "?q=%zz", "?a[]=1", "?a=b?c/d", "?q=é", `?where={"a":1}`, "?a=<b>", "?a=|^`",
		"/a%2Fb", "/a%2fb%41", "//a", "/é", "/%C3%A9", "/%FF", ";a=1", "/a:b@c", "/[a]", "/a|b", "/{a}", "/./a", "/a/../b", "/a/%2e%2e/b",
	}
	encodings = []string{"gzip", "gzip", "gzip, deflate", "gzip, deflate, br, zstd", "br", "identity", "deflate", "gzip;q=0", "*"}
	ranges    = []string{"bytes=0-", "bytes=0-0", "bytes=2-9", "bytes=-5", "bytes=100-", "bytes=70000-70009", "bytes=9999999-", "bytes=0-1,4-5", "items=0-9"}

	conditions = []field{
		{"If-None-Match", `"all"`}, {"If-None-Match", `W/"all"`}, {"If-None-Match", `"other", "all"`}, {"If-None-Match", `"other"`},
		{"If-None-Match", "*"}, {"If-Match", `"all"`}, {"If-Match", `"other"`}, {"If-Match", "*"},
		{"If-Modified-Since", earlier}, {"If-Modified-Since", lastModified}, {"If-Modified-Since", later},
		{"If-Unmodified-Since", earlier}, {"If-Unmodified-Since", later},
		{"If-Range", `"all"`}, {"If-Range", `"other"`}, {"If-Range", lastModified},
	}
	// Each entry is a group of lines that belong together.
	requestFields = [][]field{
		{{"Accept", "text/html"}, {"Accept", "*/*;q=0.1"}},
		{{"Accept-Language", "de, en;q=0.5"}},
		{{"Referer", "http://other.test/é"}},
		{{"Content-Type", "application/json"}},
		{{"Cache-Control", "no-cache"}, {"Pragma", "no-cache"}},
		{{"Cache-Control", "max-age=0"}},
		{{"X-Note", "b"}, {"X-Note", "a"}, {"X-Note", "b"}},
		{{"X-Name", "Zoë \xe9\xff"}},
		{{"X-Empty", ""}},
		{{"X_Under", "a\tb"}},
		{{"X-Long", strings.Repeat("long", 1000)}},
		{{"Te", "trailers"}},
		{{"Connection", "X-Hop"}, {"X-Hop", "1"}, {"Keep-Alive", "timeout=5"}},
		{{"Proxy-Authorization", "Basic YTpi"}},
		{{"X-Forwarded-For", "192.0.2.1"}, {"X-Forwarded-Host", "other.test"}, {"X-Real-Ip", "192.0.2.1"}, {"Forwarded", "for=192.0.2.1"}},
	}
	responseFields = [][]field{
		{{"X-User", "{user}"}},
		{{"Link", "</b>; rel=next"}, {"Link", "</a>; rel=prev"}},
		{{"Content-Disposition", "attachment; filename=\"Zoë \xe9\xff\""}},
		{{"X-Empty", ""}},
		{{"Server", "origin"}},
		{{"Accept-Ranges", "bytes"}},
		{{"Vary", "Accept-Language"}},
		{{"Vary", "*"}},
		{{"Www-Authenticate", `Basic realm="a"`}, {"Www-Authenticate", "Bearer"}},
		{{"Keep-Alive", "timeout=60"}},
		{{"Set-Cookie", "session={user}; HttpOnly"}, {"Set-Cookie", "a=b; Expires=" + later}},
		{{"Set-Cookie", "a={user}; Path=/base/a; Secure"}},
	}
	locations = []string{
		"/next", "/git/next", "/base/next?a=1#b", "next", "../next", "?page=2", "/é", "//other.test/next",
		"https://other.test/base/next", "http://{origin}/next", "http://{origin}/base/next",
	}
	contentTypes = []string{"text/html; charset=utf-8", "application/json", "application/octet-stream"}
)

type generator struct{ *rand.Rand }

func (g generator) chance(percent int) bool {
	return g.IntN(100) < percent
}

func pick[T any](g generator, values []T) T {
	return values[g.IntN(len(values))]
}

// generate returns the case with a number, which depends on nothing but the seed.
func generate(seed, number uint64, zones []*zone) *testCase {
	g := generator{rand.New(rand.NewPCG(seed, number))}
	c := &testCase{zone: pick(g, zones), folder: plainFolder, resource: g.resource(), isConcurrent: g.chance(40)}
	if c.zone.hasRules {
		c.folder = pick(g, []string{plainFolder, bypassFolder, ttlFolder})
	}
	if g.chance(20) {
		c.suffix = pick(g, oddSuffixes)
	}
	for range 1 + g.IntN(4) {
		c.visits = append(c.visits, g.visit())
	}
	// Otherwise, few cases would have enough reads of a fresh response for hits.
	if g.chance(25) {
		c.resource.caching = pick(g, slices.DeleteFunc(slices.Clone(cachings), func(c caching) bool { return c.permission < lifetime }))
		for range 4 {
			read := g.visit()
			read.method = "GET"
			read.bodySize = 0
			read.fields = slices.DeleteFunc(read.fields, func(line field) bool { return line.name == "Expect" })
			c.visits = append(c.visits, read)
		}
		g.Shuffle(len(c.visits), reflect.Swapper(c.visits))
	}
	// The URL names the part, as ?partNumber does for S3, which takes no range beside it.
	if c.resource.status == 206 {
		for index := range c.visits {
			v := &c.visits[index]
			v.fields = slices.DeleteFunc(v.fields, func(line field) bool { return line.name == "Range" })
		}
	}
	return c
}

// size returns the size of a body. The large ones are near the sizes at which pop stores differently.
func (g generator) size() int {
	switch roll := g.IntN(1000); {
	case roll < 2:
		return 1<<20 - 20 + g.IntN(40)
	case roll < 20:
		return 64<<10 - 20 + g.IntN(40)
	case roll < 30:
		return 1 + g.IntN(200_000)
	}
	return 1 + g.IntN(1200)
}

func (g generator) position(percent int) position {
	if !g.chance(percent) {
		return position{}
	}
	return position{isSet: true, isInHead: g.chance(30), offset: g.IntN(1 << 21)}
}

// fields returns up to two different groups.
func (g generator) fields(groups [][]field) []field {
	first := g.IntN(2 * len(groups))
	second := g.IntN(2 * len(groups))
	var fields []field
	for index, group := range groups {
		if index == first || index == second {
			fields = slices.Concat(fields, group)
		}
	}
	return fields
}

func (g generator) resource() resource {
	r := resource{
		status:          200,
		framing:         pick(g, []framing{byLength, byChunks}),
		caching:         pick(g, cachings),
		fields:          g.fields(responseFields),
		tag:             pick(g, []string{"", "strong", "strong", "weak"}),
		hasDate:         g.chance(70),
		hasLastModified: g.chance(40),
		isPersonal:      g.chance(50),
		variesByUser:    g.chance(15),
		needsLogin:      g.chance(20),
		encodes:         g.chance(20),
		hasTrailers:     g.chance(20),
		pause:           g.position(10),
		cut:             g.position(3),
	}
	if g.chance(30) {
		r.status = pick(g, statuses)
	}
	if g.chance(93) {
		r.size = g.size()
	}
	if g.chance(4) {
		r.framing = byClose
	}
	if g.chance(5) {
		r.interim = pick(g, []int{102, 103})
	}
	if g.chance(90) {
		r.fields = append(r.fields, field{"Content-Type", pick(g, contentTypes)})
	}
	if r.status/100 == 3 || g.chance(10) {
		r.fields = append(r.fields, field{pick(g, []string{"Location", "Location", "Content-Location"}), pick(g, locations)})
	}
	return r
}

func (g generator) visit() visit {
	v := visit{
		method:      "GET",
		user:        1 + g.IntN(3),
		fields:      g.fields(requestFields),
		isChunked:   g.chance(40),
		hasTrailers: g.chance(30),
		gateway:     g.IntN(2),
		delivery:    delivery{usesHTTP2: g.chance(40), pause: g.position(4)},
	}
	if g.chance(25) {
		v.method = pick(g, otherMethods)
	} else if g.chance(10) {
		v.method = "HEAD"
	}
	if v.method != "HEAD" && g.chance(5) || v.method != "GET" && v.method != "HEAD" && g.chance(75) {
		v.bodySize = g.size()
		if g.chance(10) {
			v.fields = append(v.fields, field{"Expect", "100-continue"})
		}
	}
	if g.chance(60) {
		v.credential = pick(g, []credential{cookie, cookie, apiKey, bearer, basic, signature})
	}
	if g.chance(60) {
		v.fields = append(v.fields, field{"Accept-Encoding", pick(g, encodings)})
	}
	if g.chance(20) {
		v.fields = append(v.fields, field{"Range", pick(g, ranges)})
	}
	if g.chance(25) {
		v.fields = append(v.fields, pick(g, conditions))
	}
	if g.chance(2) {
		v.delivery.leavesAfter = time.Duration(100+g.IntN(5000)) * time.Microsecond
	}
	return v
}
