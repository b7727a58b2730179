package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// clientID is the client id of internal requests.
	clientID = "karst"
	// maxControlBytes bounds a response on a control connection, and maxClientBytes a response to a
	// Client.
	maxControlBytes = 16 << 20
	maxClientBytes  = 256 << 20
	// frameStep is how much is allocated for a response before any of it has arrived.
	frameStep = 256 << 10

	keyAPIVersions = 18
)

var errFrame = errors.New("malformed response from another broker")

// appendRequest appends a request to b, with its size prefix.
func appendRequest(b []byte, req kmsg.Request, correlation int32) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(b, req, correlation)
}

// readFrame reads a frame into buf. The buffer grows as data arrives, and not to the declared size
// in advance.
func readFrame(r io.Reader, buf []byte, maxBytes int) ([]byte, error) {
	var size [4]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return buf, err
	}
	n := int(int32(binary.BigEndian.Uint32(size[:])))
	if n < 4 || n > maxBytes {
		return buf, fmt.Errorf("%w: invalid frame size: expected 4 to %d bytes, got %d", errFrame, maxBytes, n)
	}
	for got := 0; got < n; {
		room := min(n, max(cap(buf), got+frameStep, 2*got))
		if room > cap(buf) {
			grown := make([]byte, room)
			copy(grown, buf[:got])
			buf = grown
		}
		m, err := io.ReadFull(r, buf[got:min(n, cap(buf))])
		got += m
		if err != nil {
			return buf[:got], err
		}
	}
	return buf[:n], nil
}

// splitResponse separates the header and the body of a response to req.
func splitResponse(b []byte, req kmsg.Request) (correlation int32, body []byte, err error) {
	correlation, body = int32(binary.BigEndian.Uint32(b)), b[4:]
	if !req.IsFlexible() || req.Key() == keyAPIVersions {
		return correlation, body, nil
	}
	body, err = skipTags(body)
	return correlation, body, err
}

// skipTags skips tagged fields (KIP-482).
func skipTags(b []byte) ([]byte, error) {
	count, n := binary.Uvarint(b)
	if n <= 0 || count > uint64(len(b)) {
		return nil, errFrame
	}
	b = b[n:]
	for range count {
		_, n := binary.Uvarint(b)
		if n <= 0 {
			return nil, errFrame
		}
		b = b[n:]
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return nil, errFrame
		}
		b = b[n+int(size):]
	}
	return b, nil
}

// decodeResponse decodes the body of the response to req.
func decodeResponse(body []byte, req kmsg.Request) (kmsg.Response, error) {
	resp := req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	if err := resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("%w: %w", errFrame, err)
	}
	return resp, nil
}
