// The mocks behind access entries: an origin that accepts many spellings of a path, and an auth server.

package main

import (
	"bytes"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

var pathParameters = regexp.MustCompile(`;[^/]*`)

// documentOf returns the document that a target means, or "". It combines the habits of Tomcat, IIS and PHP.
func documentOf(target string) string {
	name, _, _ := strings.Cut(target, "?")
	name, _ = url.PathUnescape(pathParameters.ReplaceAllString(name, ""))
	name = path.Clean(strings.ToLower(strings.ReplaceAll(name, `\`, "/")))
	if script, _, hasPathInfo := strings.Cut(name, ".php/"); hasPathInfo {
		name = script + ".php"
	}
	if !slices.Contains(documents, name) {
		return ""
	}
	return name
}

// markerOf returns the byte that fills a document. UTF-8 never has it, so even a range of one byte is recognized.
func markerOf(document string) []byte {
	return []byte{0xf5 + byte(slices.Index(documents, document))}
}

// A lenientOrigin records each request in the page for its User-Agent.
type lenientOrigin struct{ pages sync.Map }

func (o *lenientOrigin) ServeHTTP(writer http.ResponseWriter, request *http.Request) {
	if p, exists := o.pages.Load(request.UserAgent()); exists {
		p.(*page).record(&message{method: request.Method, target: request.RequestURI, header: request.Header})
	}
	document := documentOf(request.RequestURI)
	if document == "" {
		http.NotFound(writer, request)
		return
	}
	writer.Header().Set("X-Document", document)
	if request.Header.Get("Upgrade") != "" {
		writer.Header().Set("Connection", "Upgrade")
		writer.Header().Set("Upgrade", "websocket")
		writer.WriteHeader(http.StatusSwitchingProtocols)
		return
	}
	writer.Header().Set("Cache-Control", "public, max-age=600")
	http.ServeContent(writer, request, "", time.Time{}, bytes.NewReader(bytes.Repeat(markerOf(document), 200)))
}

func serveAuth(writer http.ResponseWriter, request *http.Request) {
	if _, err := request.Cookie("session"); err != nil {
		writer.WriteHeader(http.StatusUnauthorized)
		return
	}
	writer.Header().Set("Remote-User", "session")
	writer.Header().Set("Authorization", "Bearer session")
	writer.Header().Set("X-Team", "session")
}
