package protocol

import (
	"encoding/binary"
	"io"
	"sync"
)

// FileRange is a range of a file that becomes part of a response. commitlog.Slice implements it.
type FileRange interface {
	// Len is the number of bytes, fixed from the moment the range is handed over.
	Len() int
	// WriteTo sends the range; given a bare *net.TCPConn it uses sendfile. Fewer bytes than Len are an error.
	WriteTo(io.Writer) (int64, error)
	// Append appends the range's bytes to dst.
	Append(dst []byte) ([]byte, error)
	// Release is called once, when the response has been sent or discarded.
	Release()
}

// heldRange is a FileRange that may hold memory, for which its connection is charged.
type heldRange interface{ HeapBytes() int }

// headRoom is the space reserved before the body of a response: the size, the correlation id, and
// one byte for an empty list of tagged fields.
const headRoom = 4 + 4 + 1

// maxPooledBodyBytes is the capacity up to which a response's buffer is pooled for reuse.
const maxPooledBodyBytes = 64 << 10

// ResponseBody is the body of a response: bytes and file ranges, in the order in which they were
// added. Its size is known before it is sent. Create one with NewResponseBody; Call.respond takes
// ownership of it.
type ResponseBody struct {
	buf       []byte // headRoom, then all bytes that are not in files
	files     []filePart
	fileBytes int
	held      int // memory that the ranges hold
}

// filePart is a file range that is sent just before buf[at:].
type filePart struct {
	at   int
	file FileRange
}

var responseBodyPool = sync.Pool{New: func() any { return &ResponseBody{buf: make([]byte, 0, 512)} }}

// NewResponseBody returns an empty body.
func NewResponseBody() *ResponseBody {
	p := responseBodyPool.Get().(*ResponseBody)
	p.buf = append(p.buf[:0], make([]byte, headRoom)...)
	return p
}

// AppendBytes adds a copy of b.
func (p *ResponseBody) AppendBytes(b []byte) { p.buf = append(p.buf, b...) }

// AppendFileRange adds a range, which the body owns from here on.
func (p *ResponseBody) AppendFileRange(f FileRange) {
	p.files = append(p.files, filePart{at: len(p.buf), file: f})
	p.fileBytes += f.Len()
	if m, ok := f.(heldRange); ok {
		p.held += m.HeapBytes()
	}
}

// Len is the size of the body.
func (p *ResponseBody) Len() int { return len(p.buf) - headRoom + p.fileBytes }

// Discard releases the ranges of a body that is not sent.
func (p *ResponseBody) Discard() {
	for i := range p.files {
		p.files[i].file.Release()
		p.files[i].file = nil
	}
	p.files, p.fileBytes, p.held = p.files[:0], 0, 0
	if cap(p.buf) <= maxPooledBodyBytes {
		responseBodyPool.Put(p)
	}
}

// writeFrameHeader writes size and correlation id before the body and returns where in buf the
// frame begins.
func (p *ResponseBody) writeFrameHeader(correlation int32, tags bool) int {
	start := 1
	if tags {
		start = 0
		p.buf[headRoom-1] = 0
	}
	binary.BigEndian.PutUint32(p.buf[start:], uint32(headRoom-4-start+p.Len()))
	binary.BigEndian.PutUint32(p.buf[start+4:], uint32(correlation))
	return start
}
