package replica

import (
	"encoding/binary"
	"fmt"
	"net"
)

// frameReader splits a stream into responses. A frame is valid until the next call.
type frameReader struct {
	conn  net.Conn
	buf   []byte
	r, w  int
	small int // consecutive frames of at most keptFrameBuffer bytes
}

const (
	firstFrameBuffer = 16 << 10
	largestFrame     = 1 << 30
	keptFrameBuffer  = 256 << 10 // a larger buffer is released after smallFrames small frames
	smallFrames      = 200
)

func (f *frameReader) next() ([]byte, error) {
	if f.r == f.w {
		f.r, f.w = 0, 0
		if len(f.buf) > keptFrameBuffer && f.small > smallFrames {
			f.buf = nil
		}
	}
	if err := f.fillBuffer(4); err != nil {
		return nil, err
	}
	n := int(int32(binary.BigEndian.Uint32(f.buf[f.r:])))
	if n < 4 || n > largestFrame {
		return nil, fmt.Errorf("fetch response has an invalid size of %d bytes", n)
	}
	if err := f.fillBuffer(4 + n); err != nil {
		return nil, err
	}
	f.small++
	if n > keptFrameBuffer {
		f.small = 0
	}
	p := f.buf[f.r+4 : f.r+4+n]
	f.r += 4 + n
	return p, nil
}

// fillBuffer reads from the connection until the buffer holds n unread bytes.
func (f *frameReader) fillBuffer(n int) error {
	if f.r+n > len(f.buf) {
		to := f.buf
		if n > len(f.buf) {
			to = make([]byte, max(n, firstFrameBuffer))
		}
		f.w = copy(to, f.buf[f.r:f.w])
		f.buf, f.r = to, 0
	}
	for f.w-f.r < n {
		got, err := f.conn.Read(f.buf[f.w:])
		if got == 0 && err != nil {
			return err
		}
		f.w += got
	}
	return nil
}
