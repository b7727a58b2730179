package protocol

import (
	"cmp"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"syscall"

	"github.com/karstlog/karst/internal/util/memory"
)

const (
	// sendfileBytes is the size from which a range without a mapping is sent by sendfile. Smaller
	// ones are copied, so that they are sent in one write with their header and with other
	// responses.
	sendfileBytes = 64 << 10
	// directBytes is the size from which bytes are written directly instead of being buffered.
	directBytes = 16 << 10
	// writeBufferBytes is how many bytes are collected for one write to the socket.
	writeBufferBytes = 64 << 10
	// smallWriteBytes is how much is collected for one write while the budget has no room for write
	// buffers. Those buffers need a reservation, because a write to a client that does not read
	// holds them. Without them, a response takes more system calls.
	smallWriteBytes = 8 << 10
	// copyBytes is the buffer through which a FileRange writes itself without sendfile.
	copyBytes = 64 << 10
)

// responseWriter writes responses to the socket, combining as many as possible in one write.
type responseWriter struct {
	nc  net.Conn        // a bare *net.TCPConn for sendfile to work
	raw syscall.RawConn // the raw socket of nc, or nil if nc has none
	tls *tlsSocket      // below nc; nil for plain text

	buffers *memory.Pool
}

var (
	writeBufferPool = sync.Pool{New: func() any { return &writeBuffer{out: make([]byte, 0, writeBufferBytes)} }}
	smallWritePool  = sync.Pool{New: func() any { return &writeBuffer{out: make([]byte, 0, smallWriteBytes)} }}
)

// writeBuffer gathers the bytes of several responses for one write to the socket.
type writeBuffer struct {
	responseWriter
	out         []byte       // never grows
	whole       int          // out[:whole] holds only complete responses
	mappedParts []mappedPart // mapped file ranges that are sent together with out
	err         error
}

// write sends a list of finished calls.
func (w *responseWriter) write(batch *Call) error {
	p, single := batch.out, batch.next == nil
	if single && p == nil {
		return nil
	}
	direct := single && len(p.files) == 0
	reservation, buffered := w.reserveBuffers(direct, p)
	defer reservation.Release()
	if w.tls != nil {
		w.tls.cork(buffered)
	}
	var err error
	switch {
	case direct:
		_, err = w.nc.Write(p.buf[p.writeFrameHeader(batch.corr, batch.responseHeaderHasTags()):])
	case buffered:
		err = w.collect(batch, &writeBufferPool)
	default:
		err = w.collect(batch, &smallWritePool)
	}
	if w.tls != nil {
		err = cmp.Or(err, w.tls.uncork())
	}
	return err
}

// reserveBuffers reserves memory for write buffers. It returns false if the write needs no buffers
// or the budget has no room. direct means that the write consists only of p's bytes.
func (w *responseWriter) reserveBuffers(direct bool, p *ResponseBody) (memory.Reservation, bool) {
	if direct && (w.tls == nil || p.Len() < smallWriteBytes) {
		return memory.Reservation{}, false
	}
	n := writeBufferBytes
	if w.raw == nil {
		n += copyBytes
	}
	if w.tls != nil {
		n += corkBytes
	}
	return w.buffers.TryReserve(n)
}

func (w *responseWriter) collect(batch *Call, from *sync.Pool) error {
	o := from.Get().(*writeBuffer)
	o.responseWriter = *w
	for c := batch; c != nil && o.err == nil; c = c.next {
		if c.out != nil {
			o.addBody(c.out, c.out.writeFrameHeader(c.corr, c.responseHeaderHasTags()))
		}
	}
	o.flush()
	err := o.err
	o.clear()
	*o = writeBuffer{out: o.out, mappedParts: o.mappedParts}
	from.Put(o)
	return err
}

func (o *writeBuffer) addBody(p *ResponseBody, start int) {
	o.whole = len(o.out)
	for _, f := range p.files {
		o.addBytes(p.buf[start:f.at])
		start = f.at
		if o.err == nil {
			o.addFileRange(f.file)
		}
	}
	o.addBytes(p.buf[start:])
}

func (o *writeBuffer) addBytes(b []byte) {
	switch {
	case o.err != nil:
	case len(b) >= min(directBytes, cap(o.out)):
		o.flush()
		if o.err == nil {
			_, o.err = o.nc.Write(b)
		}
	default:
		o.append(b)
	}
}

func (o *writeBuffer) append(b []byte) {
	if len(o.out)+len(b) > cap(o.out) {
		o.flush()
	}
	o.out = append(o.out, b...)
}

// addFileRange adds a file range. A short read closes the connection, after the earlier responses
// are sent.
func (o *writeBuffer) addFileRange(f FileRange) {
	n := f.Len()
	if o.addMapped(f) {
		return
	}
	if n < min(sendfileBytes, cap(o.out)) {
		o.copyFile(f, n)
		return
	}
	if r, ok := f.(io.ReaderAt); ok && o.raw == nil && cap(o.out) == smallWriteBytes {
		o.copyInChunks(r, n)
		return
	}
	o.flushBeforeSendfile()
	if o.err != nil {
		return
	}
	sent, err := f.WriteTo(o.nc)
	if err == nil && sent != int64(n) {
		err = &ShortFileError{Want: int64(n), Got: sent}
	}
	o.err = err
}

// copyInChunks sends a range through the writeBuffer's own buffer.
func (o *writeBuffer) copyInChunks(r io.ReaderAt, n int) {
	o.flush()
	for at := 0; at < n && o.err == nil; {
		chunk := o.out[:min(cap(o.out), n-at)]
		if got, err := r.ReadAt(chunk, int64(at)); got < len(chunk) {
			o.err = errors.Join(&ShortFileError{Want: int64(n), Got: int64(at + got)}, err)
			return
		}
		o.out, at = chunk, at+len(chunk)
		o.flush()
	}
}

func (o *writeBuffer) copyFile(f FileRange, n int) {
	if len(o.out)+n > cap(o.out) {
		o.flush()
		if o.err != nil {
			return
		}
	}
	before := len(o.out)
	out, err := f.Append(o.out)
	if err == nil && len(out)-before != n {
		err = &ShortFileError{Want: int64(n), Got: int64(len(out) - before)}
	}
	if err != nil {
		o.out = o.out[:o.whole]
		o.mappedParts = slices.DeleteFunc(o.mappedParts, func(l mappedPart) bool { return l.at > o.whole })
		o.flush()
		o.err = err
		return
	}
	o.out = out
}

// flushBeforeSendfile writes what is collected before a range that the kernel sends. MSG_MORE keeps
// the two together: a header in a packet of its own would wake the reader twice, which costs about
// 10 % on loopback.
func (o *writeBuffer) flushBeforeSendfile() {
	if o.raw == nil || o.err != nil {
		o.flush()
		return
	}
	o.send(msgMore)
}

func (o *writeBuffer) flush() {
	if o.err != nil || len(o.out)+len(o.mappedParts) == 0 {
		return
	}
	if len(o.mappedParts) > 0 {
		o.send(0)
		return
	}
	n, err := o.nc.Write(o.out)
	if err == nil && n != len(o.out) {
		err = io.ErrShortWrite
	}
	o.out, o.whole, o.err = o.out[:0], 0, err
}
