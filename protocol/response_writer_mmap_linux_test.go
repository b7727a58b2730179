package protocol

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"
)

// mmapRange has its bytes in a real memory mapping, whose pages fault from the offset sound on.
type mmapRange struct {
	memoryRange
	mapped []byte
	reads  atomic.Int32
	broken error // of Append
}

func newMmapRange(t *testing.T, content []byte, sound int) *mmapRange {
	t.Helper()
	path := filepath.Join(t.TempDir(), "segment")
	if err := os.WriteFile(path, content[:sound], 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	r := &mmapRange{b: content}
	if r.mapped, err = unix.Mmap(int(f.Fd()), 0, len(content), unix.PROT_READ, unix.MAP_SHARED); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Munmap(r.mapped) })
	return r
}

func (r *mmapRange) MappedBytes() []byte { return r.mapped }

func (r *mmapRange) Append(dst []byte) ([]byte, error) {
	r.reads.Add(1)
	return append(dst, r.b...), r.broken
}

func noise(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(b)
	return b
}

// respondWith serves one response for each list, all in one write, and returns the client.
func respondWith(t *testing.T, lean bool, responses ...[]FileRange) *peer {
	t.Helper()
	var calls []*Call
	route := NewAPI(0, 4, func(c *Call, _ *kmsg.HeartbeatRequest) {
		if calls = append(calls, c); len(calls) < len(responses) {
			return
		}
		for i, c := range slices.Backward(calls) {
			p := NewResponseBody()
			for j, r := range responses[i] {
				p.AppendBytes([]byte("head")[:j%3]) // also none between two ranges
				p.AppendFileRange(r)
			}
			c.respond(nil, p)
		}
	})
	s, addr := serve(t, ServerOptions{APIs: []API{route}, SendBufferBytes: 32 << 10})
	if lean {
		exhaust(t, s.memory.Buffers)
	}
	c := dial(t, addr)
	c.send(bytes.Repeat(request(1, kmsg.NewPtrHeartbeatRequest()), len(responses)))
	return c
}

func joined(ranges []FileRange) (body []byte) {
	for j, r := range ranges {
		body = append(body, "head"[:j%3]...)
		switch r := r.(type) {
		case *mmapRange:
			body = append(body, r.b...)
		case *memoryRange:
			body = append(body, r.b...)
		}
	}
	return body
}

func TestMappedRangesAreNotCopied(t *testing.T) {
	a, b := newMmapRange(t, noise(minMappedBytes), minMappedBytes), newMmapRange(t, noise(maxMappedBytes-1), maxMappedBytes-1)
	ranges := []FileRange{a, b, newRange(5000), b, newRange(sendfileBytes)}
	ranges = append(append(ranges, slices.Repeat([]FileRange{a}, 1100)...), b) // more than one write takes
	for _, lean := range []bool{false, true} {                                 // the second without room in the memory budget
		if _, got := respondWith(t, lean, ranges).readResponse(); !bytes.Equal(got, joined(ranges)) {
			t.Errorf("lean %v: %d bytes differ", lean, len(got))
		}
	}
	if n := a.reads.Load() + b.reads.Load(); n > 0 {
		t.Errorf("%d reads", n)
	}
}

func TestMmapFaultFallsBackToReadingTheFile(t *testing.T) {
	const size = sendfileBytes - 1
	whole := newMmapRange(t, noise(50_000), 50_000)
	for sound := 0; sound < size; sound += 5 * os.Getpagesize() {
		faulty := newMmapRange(t, noise(size), sound)
		ranges := []FileRange{whole, whole, faulty, whole, newRange(100), faulty, newRange(sendfileBytes), faulty}
		if _, got := respondWith(t, false, ranges).readResponse(); !bytes.Equal(got, joined(ranges)) {
			t.Errorf("fault at %d: %d bytes differ", sound, len(got))
		}
		if n := faulty.reads.Load(); n != 3 {
			t.Errorf("fault at %d: %d reads", sound, n)
		}
	}
}

func TestUnreadableRangeAfterMappedOnesClosesTheConnection(t *testing.T) {
	sound, faulty, short := newMmapRange(t, noise(3000), 3000), newMmapRange(t, noise(20_000), 0), newRange(1000)
	faulty.broken, short.missing = syscall.EIO, 1
	for _, bad := range []FileRange{faulty, short} {
		first, second := []FileRange{sound, sound}, []FileRange{sound, bad, sound}
		c := respondWith(t, false, first, second, first)
		if _, got := c.readResponse(); !bytes.Equal(got, joined(first)) {
			t.Errorf("%T: the earlier response differs", bad)
		}
		if rest, err := io.ReadAll(c); err != nil || len(rest) >= len(joined(second)) {
			t.Errorf("%T: %d more bytes, %v", bad, len(rest), err)
		}
	}
}
