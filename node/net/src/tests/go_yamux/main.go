// The peer for the test with go-yamux. It connects to an address, opens streams, and echoes the data of these streams and of
// all that the other side opens, until the other side closes the connection.
package main

import (
	"context"
	"flag"
	"io"
	"log"
	"net"
	"time"

	"github.com/libp2p/go-yamux/v5"
)

func main() {
	address := flag.String("address", "", "the address to connect to")
	isServer := flag.Bool("server", false, "whether to use the stream IDs of the server")
	count := flag.Int("streams", 0, "the number of streams to open")
	flag.Parse()

	config := yamux.DefaultConfig()
	// The session ends if a ping gets no answer, so the transfer also tests pings between data.
	config.KeepAliveInterval = 50 * time.Millisecond
	config.MeasureRTTInterval = 50 * time.Millisecond
	start := yamux.Client
	if *isServer {
		start = yamux.Server
	}
	session := must(start(must(net.Dial("tcp", *address)), config, nil))
	for range *count {
		go echo(must(session.OpenStream(context.Background())))
	}
	for {
		stream, err := session.AcceptStream()
		if err != nil {
			return
		}
		go echo(stream)
	}
}

// echo sends the data of a stream back, and then closes it.
func echo(stream *yamux.Stream) {
	must(io.Copy(stream, stream))
	// The other side closes the connection as soon as the last stream has ended, which can be before this call returns.
	_ = stream.Close()
}

// must returns the value, or ends the program after an error.
func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
