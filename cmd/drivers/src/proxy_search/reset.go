// An upload that its client resets. Go's client cannot choose the code of a reset, so the scenario writes its own frames.

package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http/httputil"
	"slices"
)

// The preface, the types of frames and the flag of RFC 9113.
const (
	http2Preface  = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	dataFrame     = 0
	headersFrame  = 1
	resetFrame    = 3
	settingsFrame = 4
	endHeaders    = 4
)

// http2Frame encodes a frame of less than 64 KiB.
func http2Frame(kind, flags, stream byte, payload []byte) []byte {
	return append([]byte{0, byte(len(payload) >> 8), byte(len(payload)), kind, flags, 0, 0, 0, stream}, payload...)
}

// literalFields encodes names and values of less than 127 bytes without a table (RFC 7541, section 6.2.2).
func literalFields(fields ...field) []byte {
	var block []byte
	for _, f := range fields {
		block = slices.Concat(block, []byte{0, byte(len(f.name))}, []byte(f.name), []byte{byte(len(f.value))}, []byte(f.value))
	}
	return block
}

// checkResetUpload resets an upload without a length with NO_ERROR, as Node.js does.
func checkResetUpload(s *stage) error {
	arrived := newEvent()
	brokeOff := newEvent()
	s.serve(func(_ *message, reader *bufio.Reader, _ net.Conn) {
		arrived.signal()
		if _, err := io.Copy(io.Discard, httputil.NewChunkedReader(reader)); err != nil {
			brokeOff.signal()
		}
	})
	client, err := net.Dial("tcp", s.zone.gateways[0])
	if err != nil {
		return err
	}
	context.AfterFunc(s, func() { client.Close() })
	path := s.zone.path + plainFolder + s.id
	head := literalFields(field{":method", "PUT"}, field{":scheme", "http"}, field{":authority", s.zone.host()}, field{":path", path})
	frames := slices.Concat([]byte(http2Preface), http2Frame(settingsFrame, 0, 0, nil),
		http2Frame(headersFrame, endHeaders, 1, head), http2Frame(dataFrame, 0, 1, []byte("half")))
	if _, err := client.Write(frames); err != nil {
		return err
	}
	if !s.await(arrived) {
		return errors.New("the upload does not reach the origin")
	}
	if _, err := client.Write(http2Frame(resetFrame, 0, 1, make([]byte, 4))); err != nil {
		return err
	}
	if !s.await(brokeOff) {
		return errors.New("the origin does not notice that the upload has broken off")
	}
	return nil
}
