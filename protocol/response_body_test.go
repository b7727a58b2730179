package protocol

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// memoryRange is an in-memory FileRange, which can be made to return fewer bytes than it declares.
type memoryRange struct {
	b        []byte
	missing  int
	released atomic.Int32
	toTCP    atomic.Bool
}

func newRange(n int) *memoryRange { return &memoryRange{b: bytes.Repeat([]byte{'r'}, n)} }

func (r *memoryRange) Len() int { return len(r.b) }
func (r *memoryRange) WriteTo(w io.Writer) (int64, error) {
	_, ok := w.(*net.TCPConn)
	r.toTCP.Store(ok)
	n, err := w.Write(r.b[:len(r.b)-r.missing])
	return int64(n), err
}

func (r *memoryRange) Append(dst []byte) ([]byte, error) {
	return append(dst, r.b[:len(r.b)-r.missing]...), nil
}
func (r *memoryRange) Release() { r.released.Add(1) }

// osRange is a range of a real file, sent by the kernel.
type osRange struct {
	memoryRange
	f   *os.File
	off int64
	n   int
}

func (r *osRange) Len() int { return r.n }
func (r *osRange) WriteTo(w io.Writer) (int64, error) {
	if _, err := r.f.Seek(r.off, io.SeekStart); err != nil {
		return 0, err
	}
	return w.(*net.TCPConn).ReadFrom(&io.LimitedReader{R: r.f, N: int64(r.n)})
}

func (r *osRange) Append(dst []byte) ([]byte, error) {
	b := make([]byte, r.n)
	_, err := r.f.ReadAt(b, r.off)
	return append(dst, b...), err
}

// responseBodyRoute responds to Metadata v0 with the body that make returns.
func responseBodyRoute(make func(n int) *ResponseBody) API {
	n := 0
	return NewAPI(0, 13, func(c *Call, _ *kmsg.MetadataRequest) {
		n++
		c.respond(nil, make(n))
	})
}

func TestResponseBodyMixesBytesAndFileRanges(t *testing.T) {
	path := filepath.Join(t.TempDir(), "segment")
	content := make([]byte, 3<<20)
	for i := range content {
		content[i] = byte(i >> 8)
	}
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	var ranges []*osRange
	var want [][]byte
	for _, sizes := range [][]int{{100}, {sendfileBytes - 1}, {sendfileBytes}, {2 << 20}, {10, 70_000, 20, 1 << 20, 0}, {}, {30_000, 30_000, 30_000}} {
		var body []byte
		for i, n := range sizes {
			ranges = append(ranges, &osRange{f: f, off: int64(i * 1000), n: n})
			body = append(append(body, fmt.Sprint("head", i)...), content[i*1000:i*1000+n]...)
		}
		want = append(want, append(body, bytes.Repeat([]byte("tail"), 5000)...))
	}
	next := 0
	_, addr := serve(t, ServerOptions{APIs: []API{responseBodyRoute(func(n int) *ResponseBody {
		p := NewResponseBody()
		for i := range []int{1, 1, 1, 1, 5, 0, 3}[n-1] {
			p.AppendBytes([]byte(fmt.Sprint("head", i)))
			p.AppendFileRange(ranges[next])
			next++
		}
		p.AppendBytes(bytes.Repeat([]byte("tail"), 5000))
		return p
	})}})
	c := dial(t, addr)
	c.send(bytes.Repeat(request(4, metadata()), len(want)))
	for i, w := range want {
		if _, got := c.readResponse(); !bytes.Equal(got, w) {
			t.Fatalf("answer %d differs: %d bytes, want %d", i, len(got), len(w))
		}
	}
	for i, r := range ranges {
		if n := r.released.Load(); n != 1 {
			t.Errorf("range %d released %d times", i, n)
		}
	}
}

// WriteTo must get the *net.TCPConn itself, because any wrapper would silently disable sendfile.
func TestLargeFileRangesAreWrittenToTheRawTCPConn(t *testing.T) {
	r := newRange(sendfileBytes)
	_, addr := serve(t, ServerOptions{APIs: []API{responseBodyRoute(func(int) *ResponseBody {
		p := NewResponseBody()
		p.AppendFileRange(r)
		return p
	})}})
	c := dial(t, addr)
	c.send(request(1, metadata()))
	c.readResponse()
	if !r.toTCP.Load() {
		t.Error("not written to a *net.TCPConn")
	}
}

func TestShortFileClosesTheConnection(t *testing.T) {
	for _, size := range []int{1000, 1 << 20} {
		short := newRange(size)
		short.missing = 100
		_, addr := serve(t, ServerOptions{APIs: []API{responseBodyRoute(func(n int) *ResponseBody {
			p := NewResponseBody()
			p.AppendBytes([]byte("whole"))
			if n == 2 {
				p.AppendFileRange(short)
			}
			return p
		})}})
		c := dial(t, addr)
		c.send(request(1, metadata()), request(2, metadata()), request(3, metadata()))
		if _, body := c.readResponse(); string(body) != "whole" {
			t.Errorf("first answer is %q", body)
		}
		rest, _ := io.ReadAll(c)
		if len(rest) >= size {
			t.Errorf("size %d: %d bytes came after the first answer", size, len(rest))
		}
		if n := short.released.Load(); n != 1 {
			t.Errorf("released %d times", n)
		}
	}
}

func TestResponseBodyLengthAndFrameHeader(t *testing.T) {
	p := NewResponseBody()
	p.AppendBytes([]byte("abc"))
	p.AppendFileRange(newRange(7))
	p.AppendBytes([]byte("d"))
	if p.Len() != 11 {
		t.Errorf("Len %d, want 11", p.Len())
	}
	start := p.writeFrameHeader(5, false)
	if diff := cmp.Diff([]byte{0, 0, 0, 15, 0, 0, 0, 5, 'a', 'b', 'c', 'd'}, p.buf[start:]); diff != "" {
		t.Error(diff)
	}
	start = p.writeFrameHeader(6, true)
	if diff := cmp.Diff([]byte{0, 0, 0, 16, 0, 0, 0, 6, 0, 'a'}, p.buf[start:start+10]); diff != "" {
		t.Error(diff)
	}
	p.Discard()
}
