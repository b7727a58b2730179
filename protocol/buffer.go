package protocol

import (
	"context"
	"math/bits"
	"sync"
	"sync/atomic"
)

const (
	// smallBytes is what each connection may always have, outside the budget: enough for small requests such as heartbeats.
	smallBytes = 4 << 10
	// chunkBytes is how much a connection reads at once. Requests up to this size share a chunk.
	chunkBytes = 64 << 10
	// firstBytes of a larger request must have arrived before memory is taken for it.
	firstBytes = 16 << 10
	// aheadBytes is the most that is allocated for a request before its bytes arrive, and only while the budget is ample.
	aheadBytes = 1 << 20

	minClass = 12 // 4 KiB
	maxClass = 22 // 4 MiB; larger buffers are left to the garbage collector
	poison   = 0xdb
)

// buffers allocates frame buffers from one pool per power of two. The budget counts the full size of each buffer in use.
type buffers struct {
	budget *budget
	poison bool
	pools  [maxClass + 1]sync.Pool
}

// buffer holds one large frame or several small ones. The reader and each call whose body lies here hold a reference.
type buffer struct {
	owner    *buffers
	bytes    []byte
	refs     atomic.Int32
	reserved int64        // of the budget
	over     bool         // beyond its limit; changed by the reader or, while that waits, under the budget's mutex
	small    *atomic.Bool // set if this buffer is the connection's allowance
}

func newBuffers(b *budget, poison bool) *buffers { return &buffers{budget: b, poison: poison} }

// class is the power of two that holds n bytes.
func class(n int) int { return max(minClass, bits.Len(uint(n-1))) }

// size is how many bytes a buffer for n has.
func size(n int) int {
	if c := class(n); c <= maxClass {
		return 1 << c
	}
	return n
}

// try returns a buffer of n bytes or more, or nil when the budget is spent.
func (p *buffers) try(n int) *buffer {
	if !p.budget.try(int64(size(n))) {
		return nil
	}
	return p.make(n, false)
}

// wait returns a buffer of n bytes or more, once the budget allows it. old is what the reader holds until then, or nil.
func (p *buffers) wait(ctx context.Context, n int, old *buffer) (*buffer, error) {
	over, err := p.budget.wait(ctx, int64(size(n)), old)
	if err != nil {
		return nil, err
	}
	return p.make(n, over), nil
}

// allowance returns the small buffer that a connection may have outside the budget, nil while it is in use.
func (p *buffers) allowance(taken *atomic.Bool) *buffer {
	if !taken.CompareAndSwap(false, true) {
		return nil
	}
	b := p.make(smallBytes, false)
	b.reserved, b.small = 0, taken
	return b
}

func (p *buffers) make(n int, over bool) *buffer {
	var b *buffer
	if c := class(n); c <= maxClass {
		b, _ = p.pools[c].Get().(*buffer)
		n = 1 << c
	}
	if b == nil {
		b = &buffer{owner: p, bytes: make([]byte, n)}
	}
	b.reserved, b.over = int64(len(b.bytes)), over
	b.refs.Store(1)
	return b
}

func (b *buffer) retain() { b.refs.Add(1) }

// alone reports whether only the reader references the buffer. A true result stays true until the reader adds a reference.
func (b *buffer) alone() bool { return b.refs.Load() == 1 }

func (b *buffer) release() {
	p, reserved, over, small := b.owner, b.reserved, b.over, b.small
	switch n := b.refs.Add(-1); {
	case n == 1 && over:
		p.budget.recheck() // its reader may be waiting for this
		return
	case n > 0:
		return
	case n < 0:
		panic("protocol: frame released twice")
	}
	b.reserved, b.over, b.small = 0, false, nil
	if p.poison {
		for i := range b.bytes {
			b.bytes[i] = poison
		}
	}
	if c := class(len(b.bytes)); c <= maxClass {
		p.pools[c].Put(b)
	}
	if small != nil {
		small.Store(false)
		return
	}
	p.budget.release(reserved)
	if over {
		p.budget.endOverdraft()
	}
}
