// The origin: a raw socket for HTTP/1.1, and a server for HTTP/2. Both record what they receive.

package main

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// pauseLength is long enough for the receiver to read the bytes before a pause on their own.
const pauseLength = 3 * time.Millisecond

var idPattern = regexp.MustCompile(`id[0-9]+`)

// A script answers a request whose body is unread. Its connection is closed afterwards.
type script func(request *message, reader *bufio.Reader, connection net.Conn)

// A page is a URL of the origin, with a resource or a script.
type page struct {
	resource *resource
	script   script
	created  time.Time

	mutex    sync.Mutex
	received []*message
}

// takeRequests returns the requests since the last call.
func (p *page) takeRequests() []*message {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	received := p.received
	p.received = nil
	return received
}

func (p *page) record(request *message) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.received = append(p.received, request)
}

// answer records a request, and returns its response.
func (p *page) answer(request *message, origin string) *message {
	p.record(request)
	return p.resource.answer(request, userOf(request), origin, p.created)
}

type origin struct {
	http1Address string
	http2Address string
	pages        sync.Map
	lastID       atomic.Int64
}

// startOrigin starts an origin, which runs until the process ends.
func startOrigin() (*origin, error) {
	http1, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	http2, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	o := &origin{http1Address: http1.Addr().String(), http2Address: http2.Addr().String()}
	go (&http.Server{Handler: o, Protocols: protocols(true)}).Serve(http2)
	go func() {
		for {
			connection, err := http1.Accept()
			if err != nil {
				panic(err)
			}
			go o.serveHTTP1(connection)
		}
	}()
	return o, nil
}

// publish serves a page at all targets that contain the returned ID, until withdraw is called.
func (o *origin) publish(p *page) string {
	id := fmt.Sprint("id", o.lastID.Add(1))
	p.created = time.Now()
	o.pages.Store(id, p)
	return id
}

func (o *origin) withdraw(id string) {
	o.pages.Delete(id)
}

func (o *origin) find(target string) *page {
	if found, exists := o.pages.Load(idPattern.FindString(target)); exists {
		return found.(*page)
	}
	// The request of a client that has left can arrive after its case has ended.
	return &page{resource: &resource{status: 410}}
}

func (o *origin) serveHTTP1(connection net.Conn) {
	defer connection.Close()
	reader := bufio.NewReader(connection)
	for {
		first, header, err := readHead(reader)
		if err != nil {
			return
		}
		method, rest, _ := strings.Cut(first, " ")
		request := &message{method: method, target: strings.TrimSuffix(rest, " HTTP/1.1"), header: header}
		p := o.find(request.target)
		if p.script != nil {
			p.script(request, reader, connection)
			return
		}
		if request.has("Expect") {
			io.WriteString(connection, "HTTP/1.1 100 Continue\r\n\r\n")
		}
		readBody(reader, request)
		response := p.answer(request, o.http1Address)
		if request.ending != complete || !writeHTTP1(connection, request.method, response, p.resource) {
			return
		}
	}
}

// writeHTTP1 sends a response with its pause and its cut, and reports whether the connection stays open.
func writeHTTP1(connection net.Conn, method string, response *message, r *resource) bool {
	wire := make([]byte, 0, len(response.body)+512)
	for _, status := range response.interim {
		wire = fmt.Appendf(wire, "HTTP/1.1 %d Wait\r\nLink: </style.css>; rel=preload\r\n\r\n", status)
	}
	wire = appendFields(fmt.Appendf(wire, "HTTP/1.1 %d Reason\r\n", response.status), response.header)
	head := len(wire)
	if hasBody(method, response.status) {
		wire = appendBody(wire, response)
	}
	locate := func(at position, isInHead bool) int {
		if isInHead || len(wire) == head {
			return at.offset % head
		}
		return head + at.offset%(len(wire)-head)
	}
	end := len(wire)
	if r.cut.isSet {
		// No receiver can notice a cut in a body that ends with the connection.
		end = locate(r.cut, r.cut.isInHead || r.framing == byClose)
	}
	sent := 0
	if r.pause.isSet {
		sent = min(end, locate(r.pause, r.pause.isInHead))
		connection.Write(wire[:sent])
		time.Sleep(pauseLength)
	}
	_, err := connection.Write(wire[sent:end])
	return err == nil && !r.cut.isSet && response.list("Connection") != "close"
}

// ServeHTTP answers a request over HTTP/2.
func (o *origin) ServeHTTP(writer http.ResponseWriter, incoming *http.Request) {
	body, err := io.ReadAll(incoming.Body)
	request := &message{method: incoming.Method, target: incoming.RequestURI, header: incoming.Header.Clone(), body: body}
	request.header.Set("Host", incoming.Host)
	request.trailers = sentTrailers(incoming.Trailer)
	request.ending = endingOf(err, brokenBody)
	p := o.find(request.target)
	r := p.resource
	response := p.answer(request, o.http2Address)
	if r.cut.isSet && (r.cut.isInHead || len(response.body) == 0) {
		panic(http.ErrAbortHandler)
	}
	for _, status := range response.interim {
		writer.WriteHeader(status)
	}
	dropConnectionHeaders(response)
	// Without these entries, the server would add the headers.
	maps.Copy(writer.Header(), http.Header{"Date": nil, "Content-Type": nil})
	maps.Copy(writer.Header(), response.header)
	writer.WriteHeader(response.status)
	rest := response.body
	if r.cut.isSet {
		rest = rest[:r.cut.offset%len(rest)]
	}
	if r.pause.isSet {
		before := r.pause.offset % (len(rest) + 1)
		writer.Write(rest[:before])
		writer.(http.Flusher).Flush()
		time.Sleep(pauseLength)
		rest = rest[before:]
	}
	writer.Write(rest)
	if r.framing != byLength || r.cut.isSet {
		writer.(http.Flusher).Flush()
	}
	if r.cut.isSet {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(writer.Header(), response.trailers)
}

// addressFor returns the address that speaks the protocol of a zone.
func (o *origin) addressFor(z *zone) string {
	if z.usesHTTP2 {
		return o.http2Address
	}
	return o.http1Address
}
