// Random requests for hosts with access entries.

package main

import (
	"fmt"
	"strings"
)

// forgedIdentity is the value of each identity header that a visitor sends.
const forgedIdentity = "forged"

var identityHeaders = []string{
	"Remote-User", "Remote_User", "Remote-Groups", "X-Remote-User", "X-Auth-Request-Email", "X_Auth_Request_User", "X-Authentik-Username",
	"X-Webauth-User", "X-Forwarded-User", "X-Forwarded-Email", "X-Forwarded-Groups", "X-Forwarded-Preferred-Username",
	"X-Vouch-User", "Tailscale-User",
}

// An attempt is one request of a visitor.
type attempt struct {
	visitor
	token     string
	request   *message
	gateway   string
	usesHTTP2 bool
}

// respell returns a path that an origin may take for the given one.
func (g generator) respell(path string) string {
	at := 1 + g.IntN(len(path)-1)
	slash := strings.LastIndex(path[:at], "/")
	return pick(g, []string{
		path[:at] + strings.ToUpper(path[at:]),
		fmt.Sprintf("%s%%%02x%s", path[:at], path[at], path[at+1:]),
		"/" + strings.TrimPrefix(path[:slash]+pick(g, []string{"//", "/./", "/%2e/", `\`, "%5C", "%2F", ";a/", "/;a/", "/.;/", "/x/../"}), "/") + path[slash+1:],
		pick(g, []string{"/share", "/app", "/admin"}) + pick(g, []string{"/..", "/%2e%2E", "/..;a", `\..`, "%2f..", `/x\..\..`}) + path,
		path + pick(g, []string{"/", "/.", "/x", "/x/..", ";a", ";.php", "%2F", `\`}),
	})
}

// attempt returns a request of a random visitor, who may have the token of the other host.
func (g generator) attempt(h, other *accessHost, target string) attempt {
	index := g.IntN(len(h.gateways))
	valid := h.tokens[index]
	token := pick(g, []string{"", "", valid, pick(g, h.tokens), valid[1:], h.removedToken, pick(g, other.tokens)})
	a := attempt{visitor: visitor{pick(g, sources), token == valid, g.chance(40)}, token: token, gateway: h.gateways[index]}
	// net/http would take the start of such a target for a host.
	a.usesHTTP2 = g.chance(50) && !strings.HasPrefix(target, "//")
	fields := []field{{"Host", pick(g, []string{h.host(), h.host(), "alias." + h.host(), strings.ToUpper(h.host()), h.host() + ":80"})}}
	addIf := func(isWanted bool, lines ...field) {
		if isWanted {
			fields = append(fields, lines...)
		}
	}
	login := "__Host-pop-login=" + token
	addIf(a.hasSession, field{"Cookie", "session=1"})
	addIf(token != "", pick(g, [][]field{
		{{"Pop-Token", token}}, {{"Cookie", login}}, {{"Cookie", "a=b;" + login + "; c=d"}}, {{"Pop-Token", token}, {"Cookie", login}},
	})...)
	addIf(g.chance(30), field{pick(g, identityHeaders), forgedIdentity})
	addIf(g.chance(15), field{pick(g, []string{"X-Forwarded-For", "X-Real-Ip"}), sources[0].address})
	addIf(g.chance(25), field{"Range", pick(g, []string{"bytes=0-0", "bytes=2-9", "bytes=-5", "bytes=0-1,4-5"})})
	method := pick(g, []string{"GET", "GET", "GET", "HEAD", pick(g, []string{"POST", "PUT", "DELETE", "OPTIONS", "PROPFIND", "PURGE"})})
	addIf(g.chance(20) && method == "GET" && !a.usesHTTP2, field{"Connection", "Upgrade"}, field{"Upgrade", "websocket"})
	a.request = &message{method: method, target: target, header: toHeader(fields)}
	return a
}

// attempts returns the reads of a user with all rights, which fill the cache, and then the requests of random visitors.
func (g generator) attempts(h, other *accessHost, number uint64) []attempt {
	document := pick(g, documents)
	query := fmt.Sprint("?", number, pick(g, []string{"", "", "/../share/photo", ".php"}))
	paths := []string{document, g.respell(document), document, g.respell(document), g.respell(g.respell(document))}
	var attempts []attempt
	for index, gateway := range h.gateways {
		for _, path := range paths[:3] {
			header := toHeader([]field{{"Host", h.host()}, {"Pop-Token", h.tokens[index]}, {"Cookie", "session=1"}})
			request := &message{method: "GET", target: path + query, header: header}
			attempts = append(attempts, attempt{visitor: visitor{sources[0], true, true}, token: h.tokens[index], request: request, gateway: gateway})
		}
	}
	for range 12 {
		attempts = append(attempts, g.attempt(h, other, pick(g, paths)+query))
	}
	return attempts
}
