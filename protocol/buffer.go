package protocol

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/karstlog/karst/internal/util/memory"
)

const (
	// smallBytes is the size of the buffer that each connection may always use outside the memory
	// budget (its allowance). It is enough for small requests such as heartbeats.
	smallBytes = 4 << 10
	// chunkBytes is how much a connection reads with one system call. Requests up to this size
	// share a buffer, called a chunk.
	chunkBytes = 64 << 10

	minClass = 12 // 4 KiB
	maxClass = 22 // 4 MiB; larger buffers are left to the garbage collector
	poison   = 0xdb
)

// buffers allocates frame buffers from one pool per power of two. The budget counts the full size of each buffer in use.
type buffers struct {
	memory.Requests
	poison bool
	pools  [maxClass + 1]sync.Pool

	// spares are released buffers above maxClass. The collector may take them at any time; until then they save allocating and
	// clearing up to 100 MiB for each request.
	spares struct {
		sync.Mutex
		list [16]weak.Pointer[buffer]
		next int
	}
}

// buffer holds one large frame or several small ones. It is reference-counted: the reader holds a
// reference, and so does each call whose body is in it.
type buffer struct {
	owner       *buffers
	bytes       []byte
	refs        atomic.Int32
	reservation memory.Reservation
	small       *atomic.Bool // set if this is the connection's small buffer outside the budget
}

func newBuffers(r memory.Requests, poison bool) *buffers {
	return &buffers{Requests: r, poison: poison}
}

// sizeClass returns the exponent of the smallest buffer size that holds n bytes.
func sizeClass(n int) int { return max(minClass, bits.Len(uint(n-1))) }

// bufferCapacity returns the capacity of the buffer that is allocated for n bytes.
func bufferCapacity(n int) int {
	if c := sizeClass(n); c <= maxClass {
		return 1 << c
	}
	const step = 1 << 20
	return max(n, (n+step-1)&^(step-1)) // the sum may overflow
}

// tryAllocate returns a buffer of n bytes or more, or nil when the pool has no room.
func (p *buffers) tryAllocate(from *memory.Pool, n int) *buffer {
	reservation, ok := from.TryReserve(bufferCapacity(n))
	if !ok {
		return nil
	}
	return p.make(n, reservation)
}

// unbudgetedBuffer returns the small buffer that a connection may have outside the budget, nil
// while it is in use.
func (p *buffers) unbudgetedBuffer(taken *atomic.Bool) *buffer {
	if !taken.CompareAndSwap(false, true) {
		return nil
	}
	b := p.make(smallBytes, memory.Reservation{})
	b.small = taken
	return b
}

// make returns a buffer of bufferCapacity(n) bytes, which takes over the memory reservation.
func (p *buffers) make(n int, reservation memory.Reservation) *buffer {
	var b *buffer
	if c := sizeClass(n); c > maxClass {
		b = p.allocateHuge(bufferCapacity(n))
	} else if b, _ = p.pools[c].Get().(*buffer); b == nil {
		b = &buffer{owner: p, bytes: make([]byte, 1<<c)}
	}
	b.reservation = reservation
	b.refs.Store(1)
	return b
}

func (p *buffers) allocateHuge(n int) *buffer {
	p.spares.Lock()
	for i, spare := range p.spares.list {
		if b := spare.Value(); b != nil && len(b.bytes) == n {
			p.spares.list[i] = weak.Pointer[buffer]{}
			p.spares.Unlock()
			return b
		}
	}
	p.spares.Unlock()
	return &buffer{owner: p, bytes: memory.AllocateLarge(n)}
}

func (p *buffers) keepAsSpare(b *buffer) {
	p.spares.Lock()
	defer p.spares.Unlock()
	p.spares.list[p.spares.next] = weak.Make(b)
	p.spares.next = (p.spares.next + 1) % len(p.spares.list)
}

func (b *buffer) retain() { b.refs.Add(1) }

// hasSingleReference reports whether only the reader references the buffer. A true result stays
// true until the reader adds a reference.
func (b *buffer) hasSingleReference() bool { return b.refs.Load() == 1 }

func (b *buffer) release() {
	switch n := b.refs.Add(-1); {
	case n > 0:
		return
	case n < 0:
		panic("protocol: frame released twice")
	}
	p, reservation, small := b.owner, b.reservation, b.small
	b.reservation, b.small = memory.Reservation{}, nil
	if p.poison {
		for i := range b.bytes {
			b.bytes[i] = poison
		}
	}
	if c := sizeClass(len(b.bytes)); c <= maxClass {
		p.pools[c].Put(b)
	} else {
		p.keepAsSpare(b)
	}
	if small != nil {
		small.Store(false)
	}
	reservation.Release()
}
