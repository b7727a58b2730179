package protocol

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"

	"github.com/karstlog/karst/internal/util/preauth"
)

// minFrameBytes is the shortest frame: key, version, correlation id and a null client id.
const minFrameBytes = 10

// shrinkBytes is the largest partial frame that is copied out of a chunk, so that a silent peer does not pin the chunk.
const shrinkBytes = 2 << 10

// errNoBuffer indicates that the socket cannot be read until memory for a buffer is available.
var errNoBuffer = errors.New("no buffer memory is available to read the request")

// frameReader splits a connection's bytes into frames. Requests that arrive together are read
// together; a request larger than a chunk is read straight into a buffer of its own. A connection
// that waits between two requests holds no buffer at all.
//
// Chunks are taken only while half of their memory pool is free. After that, a request gets a
// buffer of its own size, and a large request waits while holding only the connection's small
// allowance buffer. So waiting requests never hold memory that a small request needs.
type frameReader struct {
	ctx         context.Context
	nc          net.Conn
	raw         syscall.RawConn // nil: no TCP connection or no rawSockets; read without looking ahead
	buffers     *buffers
	preauthSlot *preauth.Slot // charged for each frame; nil once the client has authenticated
	minBytes    int
	maxBytes    int
	idle        func(readerWait, int) error // called before the socket, or memory, is waited for; must not close the socket
	busy        func()                      // called after a wait for the socket has ended

	readSocket  func(fd uintptr, dst []byte) (int, error) // never blocks; decrypts on a TLS connection
	tlsBuffered int                                       // bytes that TLS may have read from the kernel and not returned yet

	buf   *buffer // nil between requests
	r, w  int     // buf.bytes[r:w] has been received and not yet consumed
	end   int     // reads stop here: at the end of buf, or of the single frame that buf was allocated for
	large bool    // the last request was larger than a chunk

	taken   atomic.Bool // the connection's small allowance buffer is in use
	attempt struct {
		dst      []byte // where to read; nil: into buf
		got      int    // bytes of the frame that have been received
		n        int
		err      error
		waited   bool
		fn, peek func(uintptr) bool // tryRead and tryPeek, made once
	}
}

// frame is a request's bytes without the size prefix. Whoever receives a frame owns a reference to
// its buffer.
type frame struct {
	buf   *buffer
	bytes []byte
}

func (f *frameReader) open(nc net.Conn) {
	f.nc, f.readSocket, f.minBytes = nc, readSocket, minFrameBytes
	if tcp, ok := nc.(*net.TCPConn); ok && rawSockets {
		f.raw, _ = tcp.SyscallConn()
	}
	f.attempt.fn, f.attempt.peek = f.tryRead, f.tryPeek
}

// next returns the next frame. io.EOF: the peer ended the connection between frames.
func (f *frameReader) next() (frame, error) {
	if err := f.bufferAtLeast(4); err != nil {
		return frame{}, err
	}
	n := int32(binary.BigEndian.Uint32(f.buf.bytes[f.r:]))
	if int(n) < f.minBytes || int(n) > f.maxBytes {
		return frame{}, &FrameSizeError{Size: n, MaxBytes: f.maxBytes}
	}
	total := 4 + int(n)
	if err := f.preauthSlot.ChargeReceived(total + preauthResponseBytes); err != nil {
		return frame{}, err
	}
	f.large = total > chunkBytes
	if f.large {
		return f.readLargeFrame(total)
	}
	if err := f.bufferAtLeast(total); err != nil {
		return frame{}, err
	}
	// A short request that arrived alone is copied out of its chunk. It may wait long for its
	// response, and a thousand such clients would pin 64 MiB.
	if f.w == total && total <= shrinkBytes && len(f.buf.bytes) == chunkBytes {
		if b := f.buffers.tryAllocate(f.buffers.Small, total); b != nil {
			f.moveToBuffer(b, total)
		}
	}
	view := f.buf.bytes[f.r+4 : f.r+total : f.r+total]
	f.buf.retain()
	f.r += total
	return frame{f.buf, view}, nil
}

// bufferAtLeast reads until n bytes of the next frame are buffered. n must not exceed chunkBytes.
func (f *frameReader) bufferAtLeast(n int) error {
	for f.w-f.r < n {
		if err := f.makeRoom(n); err != nil {
			return err
		}
		got, err := f.read(nil, f.w-f.r)
		if errors.Is(err, errNoBuffer) {
			if err = f.replaceBuffer(n); err == nil {
				continue
			}
		}
		if err != nil {
			if f.w > f.r {
				err = asUnexpectedEOF(err)
			}
			return err
		}
		f.w += got
	}
	return nil
}

// makeRoom ensures that n bytes from f.r on fit in the buffer.
func (f *frameReader) makeRoom(n int) error {
	if f.buf == nil {
		return nil // allocated once data arrives
	}
	if f.r == f.w {
		if f.end < len(f.buf.bytes) || !f.buf.hasSingleReference() && f.end-f.w < smallBytes || !f.mayKeepBuffer() {
			f.releaseBuffer()
			return nil
		}
		if f.buf.hasSingleReference() {
			f.r, f.w = 0, 0
		}
	}
	if f.end-f.r >= n && f.w < f.end {
		return nil
	}
	if f.end >= n && f.buf.hasSingleReference() {
		f.w = copy(f.buf.bytes, f.buf.bytes[f.r:f.w])
		f.r = 0
		return nil
	}
	return f.replaceBuffer(n)
}

// mayKeepBuffer reports whether the empty buffer may be used for the next requests.
func (f *frameReader) mayKeepBuffer() bool {
	return f.buf.small != nil || len(f.buf.bytes) == chunkBytes && f.buffers.Small.UnderHalfFull()
}

// replaceBuffer moves the buffered bytes to a buffer for n bytes. Before it waits, it sends the
// completed responses.
func (f *frameReader) replaceBuffer(n int) error {
	if b := f.tryTakeBuffer(n); b != nil {
		f.moveToBuffer(b, len(b.bytes))
		return nil
	}
	pool := f.buffers.Small
	reservation, ok := pool.TryReserve(bufferCapacity(n))
	switch {
	case ok:
	case f.buf != nil && f.buf.small == nil: // the old buffer must be released before waiting for a new one
		reservation = pool.ForceReserve(bufferCapacity(n))
	default:
		err := f.idle(waitingForMemory, 0)
		if err == nil {
			reservation, err = pool.Reserve(f.ctx, bufferCapacity(n))
		}
		if err != nil {
			return err
		}
	}
	f.moveToBuffer(f.buffers.make(n, reservation), n)
	return nil
}

// tryTakeBuffer returns a buffer for n bytes or more without waiting: a chunk, or else the
// connection's small allowance buffer. It returns nil if neither is available.
func (f *frameReader) tryTakeBuffer(n int) *buffer {
	if pool := f.buffers.Small; f.preauthSlot == nil && pool.UnderHalfFull() && pool.Size() >= 2*chunkBytes {
		if b := f.buffers.tryAllocate(pool, chunkBytes); b != nil {
			return b
		}
	}
	if n <= smallBytes {
		return f.buffers.unbudgetedBuffer(&f.taken)
	}
	return nil
}

// moveToBuffer copies the buffered bytes to another buffer, which may be filled up to end.
func (f *frameReader) moveToBuffer(b *buffer, end int) {
	n := 0
	if f.buf != nil {
		n = copy(b.bytes, f.buf.bytes[f.r:f.w])
	}
	f.releaseBuffer()
	f.buf, f.w, f.end = b, n, end
}

func (f *frameReader) releaseBuffer() {
	if f.buf != nil {
		f.buf.release()
	}
	f.buf, f.r, f.w = nil, 0, 0
}

// read reads into dst, or into the buffer at f.w if dst is nil. It calls f.idle before it blocks.
func (f *frameReader) read(dst []byte, got int) (int, error) {
	a := &f.attempt
	a.dst, a.got, a.n, a.err, a.waited = dst, got, 0, nil, false
	if f.raw == nil {
		return f.readPlain()
	}
	err := f.raw.Read(a.fn)
	if a.waited {
		f.busy()
	}
	if err != nil {
		return 0, err
	}
	return a.n, a.err
}

// readPlain reads from a connection that does not support non-blocking reads.
func (f *frameReader) readPlain() (int, error) {
	if err := f.idle(f.waitsFor(), f.attempt.got); err != nil {
		return 0, err
	}
	defer f.busy()
	dst := f.nextReadSlice()
	if dst == nil {
		return 0, errNoBuffer
	}
	return f.nc.Read(dst)
}

// tryRead reads once, and returns false to be called again when the socket can be read.
func (f *frameReader) tryRead(fd uintptr) bool {
	a := &f.attempt
	dst := f.nextReadSlice()
	if dst == nil {
		a.err = errNoBuffer
		return true
	}
	for {
		n, err := f.readSocket(fd, dst)
		switch {
		case err == syscall.EINTR:
			continue
		case err == syscall.EAGAIN:
			if a.err = f.beforeWait(); a.err != nil {
				return true
			}
			return false
		case err != nil:
			a.err = err
		case n == 0:
			a.err = io.EOF
		default:
			a.n = n
		}
		return true
	}
}

// beforeWait releases the memory that a silent peer must not pin, and sends the completed responses.
func (f *frameReader) beforeWait() error {
	a := &f.attempt
	if a.dst == nil {
		f.shrinkBuffer()
	}
	if a.waited {
		return nil
	}
	a.waited = true
	return f.idle(f.waitsFor(), a.got)
}

func (f *frameReader) waitsFor() readerWait {
	if f.attempt.got == 0 {
		return waitingForRequest
	}
	return waitingForRestOfFrame
}

// shrinkBuffer releases a chunk that is empty or whose bytes fit in the allowance.
func (f *frameReader) shrinkBuffer() {
	switch have := f.w - f.r; {
	case f.buf == nil:
	case have == 0:
		f.releaseBuffer()
	case have <= shrinkBytes && f.buf.small == nil:
		if b := f.buffers.unbudgetedBuffer(&f.taken); b != nil {
			f.moveToBuffer(b, smallBytes)
		}
	}
}

// nextReadSlice returns the slice that the next read fills, or nil if no memory is available.
func (f *frameReader) nextReadSlice() []byte {
	if f.attempt.dst != nil {
		return f.attempt.dst
	}
	if f.buf == nil {
		b := f.tryTakeBuffer(4)
		if b == nil {
			return nil
		}
		f.moveToBuffer(b, len(b.bytes))
	}
	dst := f.buf.bytes[f.w:f.end]
	if f.large && f.w-f.r < firstBytes && len(dst) > firstBytes {
		return dst[:firstBytes] // the rest is read directly into the frame's buffer
	}
	return dst
}

// asUnexpectedEOF turns io.EOF into the error for a connection that ended within a frame.
func asUnexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
