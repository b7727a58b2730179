// Package rawconn frames Kafka requests and their responses on a plain connection.
//
// It is for callers that a client library does not suit, because the library encodes every request
// anew, allocates every response, and reads a response before its caller can reserve the memory.
// The caller dials, authenticates, chooses each request's version and sets the deadlines. A broker
// responds to the requests of a connection in order, so all of them have the correlation id 0.
// After an error the position in the stream is unknown, and the caller must close the connection.
package rawconn

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
)

// Conn is a connection to a broker. One goroutine may send while another receives.
type Conn struct {
	net.Conn
	ClientID         string
	MaxResponseBytes int // Receive rejects a larger response

	buffer []byte // holds the response that Receive returned last
}

// AppendRequest appends the frame of a request to dst, which must be empty but may have capacity.
// It returns nil if a field is too long to encode.
func (c *Conn) AppendRequest(dst []byte, req kmsg.Request) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID(c.ClientID)).AppendRequest(dst, req, 0)
}

// Call sends a request and reads its response into resp, as Receive does.
func (c *Conn) Call(req kmsg.Request, resp kmsg.Response) error {
	frame := c.AppendRequest(nil, req)
	if frame == nil {
		return protocol.ErrFieldTooLong
	}
	if _, err := c.Write(frame); err != nil {
		return err
	}
	resp.SetVersion(req.GetVersion())
	return c.Receive(resp)
}

// Receive reads the next response into resp, which must have the version of its request. The byte
// slices in resp point into the connection's buffer, and are valid until the next Receive.
func (c *Conn) Receive(resp kmsg.Response) error {
	size, err := c.ReadSize()
	if err != nil {
		return err
	}
	if size > c.MaxResponseBytes {
		return fmt.Errorf("a response of %d bytes is too large", size)
	}
	c.buffer = slices.Grow(c.buffer[:0], size)[:size]
	return c.ReadBody(resp, c.buffer)
}

// ReadSize waits for the next response and reads only its size. With ReadBody it does the work of
// Receive in two steps, between which the caller can reserve memory.
func (c *Conn) ReadSize() (int, error) {
	var size [4]byte
	_, err := io.ReadFull(c.Conn, size[:])
	return int(min(binary.BigEndian.Uint32(size[:]), math.MaxInt32)), err
}

// ReadBody fills buffer, whose length must be the result of ReadSize, and decodes it into resp. The
// byte slices in resp point into buffer.
func (c *Conn) ReadBody(resp kmsg.Response, buffer []byte) error {
	if _, err := io.ReadFull(c.Conn, buffer); err != nil {
		return err
	}
	header := kbin.Reader{Src: buffer}
	header.Int32() // the correlation id
	// The header of an ApiVersions response has no tagged fields in any version (KIP-511).
	if resp.IsFlexible() && resp.Key() != kmsg.ApiVersions.Int16() {
		kmsg.SkipTags(&header)
	}
	if err := header.Complete(); err != nil {
		return err
	}
	return resp.ReadFrom(header.Src)
}
