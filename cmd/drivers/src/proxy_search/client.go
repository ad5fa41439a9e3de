// A client with persistent connections, for HTTP/1.1 and for HTTP/2 without TLS.

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// maxIdleTime keeps a request from meeting the gateway's timeout for idle connections.
const maxIdleTime = 2 * time.Second

type idleConnection struct {
	net.Conn
	reader *bufio.Reader
	since  time.Time
}

type client struct {
	timeout time.Duration
	dialer  *net.Dialer
	http2   *http.Transport

	mutex sync.Mutex
	idle  map[string][]idleConnection
}

// A delivery says how a client sends a request.
type delivery struct {
	usesHTTP2 bool
	// A byte of the request before which the client pauses.
	pause position
	// The time after which the client leaves, unless it is zero.
	leavesAfter time.Duration
}

func newClient(timeout time.Duration) *client {
	c := &client{timeout: timeout, dialer: &net.Dialer{Timeout: timeout}, http2: newTransport(true), idle: map[string][]idleConnection{}}
	c.http2.DialContext = c.dialer.DialContext
	return c
}

func protocols(usesHTTP2 bool) *http.Protocols {
	var set http.Protocols
	set.SetHTTP1(!usesHTTP2)
	set.SetUnencryptedHTTP2(usesHTTP2)
	return &set
}

func newTransport(usesHTTP2 bool) *http.Transport {
	return &http.Transport{Protocols: protocols(usesHTTP2), DisableCompression: true, IdleConnTimeout: maxIdleTime}
}

// send sends a request, and returns as much of the response as arrives.
func (c *client) send(address string, request *message, how delivery) *message {
	deadline := time.Now().Add(c.timeout)
	if how.leavesAfter != 0 {
		deadline = time.Now().Add(how.leavesAfter)
	}
	send := c.sendHTTP1
	if how.usesHTTP2 {
		send = c.sendHTTP2
	}
	response := send(address, request, how.pause, deadline)
	if how.leavesAfter != 0 && response.ending == timedOut {
		response.ending = abandoned
	}
	return response
}

func (c *client) connect(address string) (idleConnection, error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for len(c.idle[address]) > 0 {
		oldest := c.idle[address][0]
		c.idle[address] = c.idle[address][1:]
		if time.Since(oldest.since) < maxIdleTime {
			return oldest, nil
		}
		oldest.Close()
	}
	connection, err := c.dialer.Dial("tcp", address)
	return idleConnection{Conn: connection, reader: bufio.NewReader(connection)}, err
}

func (c *client) sendHTTP1(address string, request *message, pause position, deadline time.Time) *message {
	connection, err := c.connect(address)
	if err != nil {
		return failed(err)
	}
	connection.SetDeadline(deadline)
	wire := appendFields(fmt.Appendf(nil, "%s %s HTTP/1.1\r\n", request.method, request.target), request.header)
	wire = appendBody(wire, request)
	// After a failed write, a refusal may still be readable.
	_, err = io.Copy(connection.Conn, withPause(wire, pause))
	response := readResponse(connection.reader, request.method)
	// A server may close the connection if it has not read a body. The next request would then get the blame.
	mayBeUnread := len(request.body) > 0 && (response.status >= 400 || request.method == "GET")
	if err != nil || mayBeUnread || response.status == 101 || response.ending != complete || response.list("Connection") == "close" {
		connection.Close()
		return response
	}
	connection.since = time.Now()
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.idle[address] = append(c.idle[address], connection)
	return response
}

func readResponse(reader *bufio.Reader, method string) *message {
	response := &message{}
	for {
		first, header, err := readHead(reader)
		if err != nil {
			return failed(err)
		}
		code, _, _ := strings.Cut(strings.TrimPrefix(first, "HTTP/1.1 "), " ")
		if response.status, err = strconv.Atoi(code); err != nil {
			return failed(err)
		}
		if response.status >= 200 || response.status == 101 {
			response.header = header
			break
		}
		response.interim = append(response.interim, response.status)
	}
	if hasBody(method, response.status) {
		readBody(reader, response)
	}
	return response
}

func (c *client) sendHTTP2(address string, request *message, pause position, deadline time.Time) *message {
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	sent := request.clone()
	dropConnectionHeaders(sent)
	sent.drop("Host", "Content-Length", "Trailer")
	outgoing := &http.Request{
		Method: request.method,
		// An opaque URL is sent without any escaping.
		URL:     &url.URL{Scheme: "http", Host: address, Opaque: request.target},
		Host:    request.list("Host"),
		Header:  sent.header,
		Trailer: request.trailers,
	}
	if len(request.body) > 0 {
		outgoing.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(withPause(request.body, pause)), nil }
		outgoing.Body, _ = outgoing.GetBody()
		outgoing.ContentLength, _ = strconv.ParseInt(request.list("Content-Length"), 10, 64)
	}
	// After a reset for a protocol error, net/http would repeat the request until the deadline. One repetition is for GOAWAY.
	var attempts atomic.Int32
	trace := &httptrace.ClientTrace{WroteHeaders: func() {
		if attempts.Add(1) > 2 {
			cancel()
		}
	}}
	incoming, err := c.http2.RoundTrip(outgoing.WithContext(httptrace.WithClientTrace(ctx, trace)))
	if errors.Is(err, context.Canceled) {
		return failed(errors.New("the stream is reset again and again"))
	} else if err != nil {
		return failed(err)
	}
	defer incoming.Body.Close()
	response := &message{status: incoming.StatusCode, header: incoming.Header}
	response.body, err = io.ReadAll(incoming.Body)
	response.ending = endingOf(err, brokenBody)
	response.trailers = sentTrailers(incoming.Trailer)
	return response
}

// sentTrailers removes the trailers that were only announced.
func sentTrailers(trailers http.Header) http.Header {
	maps.DeleteFunc(trailers, func(_ string, values []string) bool { return values == nil })
	return trailers
}

// failed returns the result of a request without a response. The header has the cause for the report.
func failed(err error) *message {
	return &message{header: http.Header{"(error)": {err.Error()}}, ending: endingOf(err, noResponse)}
}

// endingOf returns the ending that an error causes, which is otherwise unless it is a timeout.
func endingOf(err error, otherwise ending) ending {
	switch {
	case err == nil:
		return complete
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return timedOut
	}
	return otherwise
}

// A pauseReader is an empty reader that takes pauseLength.
type pauseReader struct{}

func (pauseReader) Read([]byte) (int, error) {
	time.Sleep(pauseLength)
	return 0, io.EOF
}

func withPause(data []byte, pause position) io.Reader {
	if !pause.isSet {
		return bytes.NewReader(data)
	}
	split := pause.offset % len(data)
	return io.MultiReader(bytes.NewReader(data[:split]), pauseReader{}, bytes.NewReader(data[split:]))
}
