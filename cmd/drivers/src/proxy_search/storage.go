// Which requests are the client's own, and which responses a zone may store, as the reference says.

package main

import (
	"slices"
	"strings"
)

// A permission is how far the origin lets a shared cache go. Each includes those before it.
type permission int

const (
	forbidden permission = iota
	unmarked
	lifetime
	sharedLifetime
	public
)

// A caching is a set of caching headers with their meaning.
type caching struct {
	permission permission
	fields     []field
}

var cachings = []caching{
	{forbidden, []field{{"Cache-Control", "private"}}},
	{forbidden, []field{{"Cache-Control", "no-store"}}},
	{forbidden, []field{{"Cache-Control", "max-age=600"}, {"Cache-Control", "Private"}}},
	{forbidden, []field{{"Cache-Control", "public, max-age=600"}, {"Cdn-Cache-Control", "no-store"}}},
	{forbidden, []field{{"Cache-Control", "private; max-age=600"}, {"Expires", "Fri, 01 Jan 2100 00:00:00 GMT"}}},
	{forbidden, []field{{"Cache-Control", "public, max-age=600, no-store;"}}},
	{forbidden, []field{{"Cdn-Cache-Control", "max-age=600; private"}}},
	{unmarked, nil},
	{unmarked, []field{{"Cache-Control", "no-cache"}}},
	{unmarked, []field{{"Cache-Control", "max-age=0"}}},
	{unmarked, []field{{"Expires", "0"}, {"Pragma", "no-cache"}}},
	{lifetime, []field{{"Cache-Control", "max-age=600"}}},
	{lifetime, []field{{"Cache-Control", "max-age=600, stale-while-revalidate=60, stale-if-error=60"}, {"Age", "5"}}},
	{lifetime, []field{{"Expires", "Fri, 01 Jan 2100 00:00:00 GMT"}}},
	{sharedLifetime, []field{{"Cache-Control", "s-maxage=600"}}},
	{public, []field{{"Cache-Control", "public, max-age=600"}}},
	{public, []field{{"Cache-Control", "public, max-age=600, immutable, no-transform"}}},
	{public, []field{{"Cache-Control", "public, max-age=0, must-revalidate"}}},
	{public, []field{{"Cache-Control", "no-cache"}, {"Cdn-Cache-Control", "max-age=600"}}},
}

// mayStore reports whether the zone may store the response to a read without credentials.
func (c *testCase) mayStore() bool {
	r := &c.resource
	forbids := func(line field) bool { return line.name == "Set-Cookie" || line == field{"Vary", "*"} }
	if c.folder == bypassFolder || slices.ContainsFunc(r.fields, forbids) {
		return false
	}
	if c.zone.isApp {
		return r.caching.permission >= sharedLifetime
	}
	return r.caching.permission >= unmarked
}

// passesCache reports whether a request neither uses nor fills the cache.
func (x *exchange) passesCache() bool {
	hasOtherUnit := x.sent.has("Range") && !strings.HasPrefix(x.sent.list("Range"), "bytes=")
	return !x.isRead() || len(x.sent.body) > 0 || hasOtherUnit || x.folder == bypassFolder
}

func (x *exchange) isRead() bool {
	return x.sent.method == "GET" || x.sent.method == "HEAD"
}

// mayBeStored reports whether a stored response may answer the request.
func (x *exchange) mayBeStored() bool {
	return !x.passesCache() && x.mayStore()
}

// isOwn reports whether the request is surely the client's own, if it reaches the origin.
func (x *exchange) isOwn() bool {
	isPrivate := x.zone.isApp && x.visit.credential != noCredential && !x.mayBeStored()
	return x.passesCache() || x.visit.credential == signature || isPrivate
}

// visibleUsers returns the users whose responses the client may get, beginning with its own. No header makes the response
// to another user visible. That to a stranger is, if it is a success that the origin or a rule has meant for all clients.
func (x *exchange) visibleUsers() []string {
	users := []string{x.visit.userName()}
	r := &x.resource
	isForAll := r.caching.permission >= sharedLifetime || x.folder == ttlFolder && !x.visit.credential.isInAuthorization()
	if x.mayBeStored() && isForAll && r.status/100 == 2 && !r.variesByUser && !r.needsLogin {
		users = append(users, anonymous)
	}
	return users
}
