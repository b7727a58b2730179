package protocol

import (
	"errors"
	"fmt"
)

// ErrMalformed reports a request body that ends early, or that declares more data than it holds or
// than any real request needs. The connection that sent it is closed, as Apache Kafka does.
var ErrMalformed = errors.New("malformed request")

// ErrPeerStalled reports a peer that is too slow to complete a frame or to read its responses.
var ErrPeerStalled = errors.New("peer stalled")

// errUnread reports a peer that leaves responses unread while memory for them is short.
var errUnread = fmt.Errorf("%w: its unread responses are holding memory that other connections need", ErrPeerStalled)

// ErrConnIdle reports a connection that has sent no request for longer than
// connections.max.idle.ms.
var ErrConnIdle = errors.New("connection idle")

// FrameSizeError reports a frame with an invalid length: negative, too short for a header, or above
// socket.request.max.bytes. A web browser's "GET " also reads as such a length.
type FrameSizeError struct {
	Size     int32
	MaxBytes int
}

func (e *FrameSizeError) Error() string {
	return fmt.Sprintf("invalid request size of %d bytes: expected 10 to %d", e.Size, e.MaxBytes)
}

// UnsupportedError reports a request whose API key or version the server does not support.
type UnsupportedError struct{ Key, Version int16 }

func (e *UnsupportedError) Error() string {
	return fmt.Sprintf("api key %d version %d is not supported", e.Key, e.Version)
}

// ShortFileError reports a file range that had fewer bytes than the response's header declared. The
// connection is closed, because the client would read the following bytes as records.
type ShortFileError struct{ Want, Got int64 }

func (e *ShortFileError) Error() string {
	return fmt.Sprintf("short read from a file while sending a response: got %d of %d expected bytes", e.Got, e.Want)
}
