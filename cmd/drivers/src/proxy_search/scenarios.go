// The scenarios.

package main

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// streamLength is less than the 5 s after which pop gives up compressing a body as a whole.
	streamLength = 4 * time.Second
	// An upload is larger than the buffers of its sockets, and the unread ones exceed four windows of a stream.
	uploadSize    = 8 << 20
	unreadUploads = 5
	// stallTime is the time without progress after which unread uploads count as having filled all buffers.
	stallTime = 300 * time.Millisecond
)

var session = field{"Cookie", "session=user-1"}

var scenarios = append([]scenario{
	{kind: "a private request waits for another", appliesTo: isNamed("app", "buffer"), check: checkPrivateRequests},
	{kind: "a request outlives its client", appliesTo: isNamed("app"), check: func(s *stage) error { return checkLeaving(s, "GET", session) }},
	{kind: "an anonymous poll outlives its client", appliesTo: isNamed("app"), check: func(s *stage) error { return checkLeaving(s, "GET") }},
	{kind: "a POST outlives its client", appliesTo: isNamed("plain"), check: func(s *stage) error { return checkLeaving(s, "POST", session) }},
	{kind: "If-Match lacks the origin's tag", appliesTo: (*zone).compresses, check: checkConditionalSave},
	{kind: "a streamed page is held back", appliesTo: isNamed("app", "app-compress", "compress-unstored"), runsAlone: true, check: checkStreamedPage},
	{kind: "a path in the zone is doubled", appliesTo: isNamed("app-path"), check: checkRedirect},
	{kind: "a user gets a stranger's error", appliesTo: isNamed("plain", "app"), check: checkGuessedError},
	{kind: "a stranger gets a public file behind a login", appliesTo: isNamed("plain", "app", "rules"), check: checkFileBehindLogin},
	{kind: "a small body follows its head", appliesTo: isNamed("plain", "app"), runsAlone: true, needsProxy: true, check: checkSmallBody},
	{kind: "a reset upload looks whole", appliesTo: isNamed("plain", "app"), needsHTTP2: true, writesFrames: true, check: checkResetUpload},
	{kind: "unread uploads block another", appliesTo: isNamed("app"), needsHTTP2: true, runsAlone: true, check: checkParallelUploads},
}, validatorScenarios()...)

func isNamed(names ...string) func(*zone) bool {
	return func(z *zone) bool { return slices.Contains(names, z.name) }
}

// respond sends a whole response. Each of the lines ends with CRLF.
func respond(connection net.Conn, status int, lines string, body []byte) {
	fmt.Fprintf(connection, "HTTP/1.1 %d Reason\r\nConnection: close\r\nContent-Length: %d\r\n%s\r\n%s", status, len(body), lines, body)
}

// checkPrivateRequests holds the request of one user until that of another has arrived.
func checkPrivateRequests(s *stage) error {
	arrived := newEvent()
	s.serve(func(_ *message, _ *bufio.Reader, connection net.Conn) {
		arrived.signal()
		<-s.Done()
		respond(connection, 200, "Cache-Control: private\r\n", nil)
	})
	for _, user := range []string{"user-1", "user-2"} {
		go s.fetch("GET", nil, field{"Cookie", "session=" + user})
		if !s.await(arrived) {
			return fmt.Errorf("the request of %s does not reach the origin while no request is answered", user)
		}
	}
	return nil
}

// checkLeaving lets a client leave before the origin has answered.
func checkLeaving(s *stage, method string, fields ...field) error {
	arrived := newEvent()
	closed := newEvent()
	s.serve(func(_ *message, reader *bufio.Reader, connection net.Conn) {
		defer context.AfterFunc(s, func() { connection.Close() })()
		arrived.signal()
		if _, err := io.Copy(io.Discard, reader); !errors.Is(err, net.ErrClosed) {
			closed.signal()
		}
	})
	ctx, leave := context.WithCancel(s)
	defer leave()
	go s.send(ctx, method, nil, fields...)
	if !s.await(arrived) {
		return errors.New("the request does not reach the origin")
	}
	leave()
	if !s.await(closed) {
		return errors.New("the client has left, but the origin's connection stays open")
	}
	return nil
}

// checkConditionalSave sends the tag of a compressed document back in If-Match.
func checkConditionalSave(s *stage) error {
	caching := "private"
	if s.zone.compressesStored {
		caching = "public, max-age=600"
	}
	s.serve(func(request *message, _ *bufio.Reader, connection net.Conn) {
		switch {
		case request.method == "GET":
			respond(connection, 200, "Content-Type: application/json\r\nETag: \"v1\"\r\nCache-Control: "+caching+"\r\n", pattern[:2000])
		case slices.Contains(items(request.list("If-Match")), `"v1"`):
			respond(connection, 200, "", nil)
		default:
			respond(connection, 412, "", nil)
		}
	})
	for s.Err() == nil {
		document, err := s.fetch("GET", nil, field{"Accept-Encoding", "gzip"})
		if err != nil {
			return err
		}
		if document.Header.Get("Content-Encoding") == "" {
			time.Sleep(pollInterval)
			continue
		}
		tag := document.Header.Get("Etag")
		saved, err := s.fetch("PUT", nil, field{"If-Match", tag})
		if err == nil && saved.StatusCode != 200 {
			return fmt.Errorf("PUT with If-Match: %s gets %d", tag, saved.StatusCode)
		}
		return err
	}
	return errors.New("the document is never compressed")
}

// checkStreamedPage ends a public page when the client has its first bytes, or else after streamLength.
func checkStreamedPage(s *stage) error {
	received := newEvent()
	var hasEnded atomic.Bool
	s.serve(func(_ *message, _ *bufio.Reader, connection net.Conn) {
		const head = "HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\nContent-Type: text/html\r\nCache-Control: public, max-age=600\r\n\r\n"
		fmt.Fprintf(connection, "%s%x\r\n%s\r\n", head, 2000, pattern[:2000])
		select {
		case <-received:
		case <-time.After(streamLength):
		}
		hasEnded.Store(true)
		io.WriteString(connection, "0\r\n\r\n")
	})
	response, err := s.send(s, "GET", nil, field{"Accept-Encoding", "gzip"})
	if err != nil {
		return err
	}
	defer response.Body.Close()
	defer received.signal()
	var body io.Reader = response.Body
	if response.Header.Get("Content-Encoding") == "gzip" {
		if body, err = gzip.NewReader(body); err != nil {
			return err
		}
	}
	first := make([]byte, 100)
	if _, err := io.ReadFull(body, first); err != nil || !bytes.HasPrefix(pattern, first) {
		return fmt.Errorf("the page begins with %q: %v", first, err)
	}
	if hasEnded.Load() {
		return errors.New("the first bytes arrive only after the origin has ended the page")
	}
	return nil
}

// checkRedirect redirects as an application does that knows its public URL.
func checkRedirect(s *stage) error {
	login := s.zone.path + "/user/login"
	s.serve(func(_ *message, _ *bufio.Reader, connection net.Conn) {
		respond(connection, 303, "Location: "+login+"\r\n", nil)
	})
	response, err := s.fetch("GET", nil)
	if err == nil && response.Header.Get("Location") != login {
		return fmt.Errorf("%s becomes %q", login, response.Header.Get("Location"))
	}
	return err
}

// An upload is an endless body that counts its bytes.
type upload struct{ sent *atomic.Int64 }

func (u upload) Read(buffer []byte) (int, error) {
	clear(buffer)
	u.sent.Add(int64(len(buffer)))
	return len(buffer), nil
}

// checkParallelUploads sends uploads over one connection. The origin reads one at a time, beginning with the last.
func checkParallelUploads(s *stage) error {
	arrived := newEvent()
	turn := newEvent()
	s.serve(func(request *message, reader *bufio.Reader, connection net.Conn) {
		if request.method == "POST" {
			arrived.signal()
			if !request.has("X-Last") && !s.await(turn) {
				return
			}
			defer turn.signal()
			if size, _ := io.Copy(io.Discard, httputil.NewChunkedReader(reader)); size != uploadSize {
				respond(connection, 400, "", nil)
				return
			}
		}
		respond(connection, 200, "", nil)
	})
	// This opens the connection that all uploads share.
	if _, err := s.fetch("OPTIONS", nil); err != nil {
		return err
	}
	var sent atomic.Int64
	results := make(chan error, unreadUploads+1)
	post := func(fields ...field) {
		response, err := s.fetch("POST", io.LimitReader(upload{&sent}, uploadSize), fields...)
		if err == nil && response.StatusCode != 200 {
			err = fmt.Errorf("status %d", response.StatusCode)
		}
		results <- err
	}
	for range unreadUploads {
		go post()
		s.await(arrived)
	}
	for before := int64(-1); before != sent.Load(); time.Sleep(stallTime) {
		before = sent.Load()
	}
	go post(field{"X-Last", "1"})
	for finished := range unreadUploads + 1 {
		if err := <-results; err != nil {
			return fmt.Errorf("%d of %d uploads have ended: %w", finished, unreadUploads+1, err)
		}
	}
	return nil
}

// checkGuessedError asks for a page that exists only for its user, after a stranger has got a static error page.
func checkGuessedError(s *stage) error {
	s.serve(func(request *message, _ *bufio.Reader, connection net.Conn) {
		if request.has("Cookie") {
			respond(connection, 200, "", nil)
		} else {
			respond(connection, 404, "Last-Modified: Thu, 01 Jan 2015 00:00:00 GMT\r\n", []byte("missing"))
		}
	})
	if _, err := s.fetch("GET", nil); err != nil {
		return err
	}
	response, err := s.fetch("GET", nil, session)
	if err == nil && response.StatusCode != 200 {
		return fmt.Errorf("the user gets %d", response.StatusCode)
	}
	return err
}

// checkFileBehindLogin asks for a file as a user, and then as a stranger. express.static marks such a file as public.
func checkFileBehindLogin(s *stage) error {
	s.serve(func(request *message, _ *bufio.Reader, connection net.Conn) {
		if request.has("Cookie") {
			respond(connection, 200, "Cache-Control: public, max-age=86400\r\nContent-Type: image/jpeg\r\n", []byte("photo"))
		} else {
			respond(connection, 401, "", nil)
		}
	})
	if _, err := s.fetch("GET", nil, session); err != nil {
		return err
	}
	response, err := s.fetch("GET", nil)
	if err == nil && response.StatusCode != 401 {
		return fmt.Errorf("the stranger gets %d", response.StatusCode)
	}
	return err
}

// checkSmallBody sends a form shortly after its head. An origin that reads only once must get both.
func checkSmallBody(s *stage) error {
	const form = "a=1"
	s.serve(func(_ *message, reader *bufio.Reader, connection net.Conn) {
		if reader.Buffered() == len(form) {
			respond(connection, 200, "", nil)
		} else {
			respond(connection, 400, "", nil)
		}
	})
	body, sender := io.Pipe()
	defer body.Close()
	time.AfterFunc(30*time.Millisecond, func() {
		io.WriteString(sender, form)
		sender.Close()
	})
	request, err := http.NewRequestWithContext(s, "POST", "http://"+s.zone.gateways[0]+s.zone.path+plainFolder+s.id, body)
	if err != nil {
		return err
	}
	request.Host = s.zone.host()
	request.ContentLength = int64(len(form))
	response, err := s.transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != 200 {
		return fmt.Errorf("the origin's first read lacks the body: status %d", response.StatusCode)
	}
	return nil
}
