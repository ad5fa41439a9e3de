// The syntax of HTTP/1.1. The reader of net/http would add and remove headers.

package main

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/textproto"
	"strconv"
)

// A framing is the way in which the end of a body is marked.
type framing int

const (
	byLength framing = iota
	byChunks
	byClose
)

// readHead reads the first line and the headers of a message.
func readHead(reader *bufio.Reader) (string, http.Header, error) {
	lines := textproto.NewReader(reader)
	first, err := lines.ReadLine()
	if err != nil {
		return "", nil, err
	}
	header, err := lines.ReadMIMEHeader()
	return first, http.Header(header), err
}

// readBody reads the body and the trailers into a message, and sets its ending.
func readBody(reader *bufio.Reader, m *message) {
	var err error
	switch {
	case m.has("Transfer-Encoding"):
		if m.body, err = io.ReadAll(httputil.NewChunkedReader(reader)); err == nil {
			var trailers textproto.MIMEHeader
			trailers, err = textproto.NewReader(reader).ReadMIMEHeader()
			m.trailers = http.Header(trailers)
		}
	case m.has("Content-Length"):
		var length uint64
		if length, err = strconv.ParseUint(m.list("Content-Length"), 10, 26); err == nil {
			var count int
			m.body = make([]byte, length)
			count, err = io.ReadFull(reader, m.body)
			m.body = m.body[:count]
		}
	case m.method == "":
		m.body, err = io.ReadAll(reader)
	}
	m.ending = endingOf(err, brokenBody)
}

// appendFields appends headers or trailers, and the empty line after them.
func appendFields(wire []byte, header http.Header) []byte {
	for name, values := range header {
		for _, value := range values {
			wire = append(wire, name...)
			wire = append(wire, ": "...)
			wire = append(wire, value...)
			wire = append(wire, "\r\n"...)
		}
	}
	return append(wire, "\r\n"...)
}

// appendBody appends the body of a message in the framing that its headers declare.
func appendBody(wire []byte, m *message) []byte {
	if !m.has("Transfer-Encoding") {
		return append(wire, m.body...)
	}
	for rest := m.body; len(rest) > 0; {
		size := min(len(rest), len(m.body)/3+1)
		wire = fmt.Appendf(wire, "%x\r\n%s\r\n", size, rest[:size])
		rest = rest[size:]
	}
	return appendFields(append(wire, "0\r\n"...), m.trailers)
}

// declareFraming sets the header that announces a framing.
func declareFraming(m *message, how framing) {
	switch how {
	case byLength:
		m.header.Set("Content-Length", strconv.Itoa(len(m.body)))
	case byChunks:
		m.header.Set("Transfer-Encoding", "chunked")
	case byClose:
		m.header.Set("Connection", "close")
	}
}

// hasBody reports whether a response to this method can have a body.
func hasBody(method string, status int) bool {
	return method != "HEAD" && status != 101 && status != 204 && status != 304
}
