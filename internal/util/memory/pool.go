package memory

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// Pool is one part of the budget. A reservation that is larger than the whole pool is granted while
// nothing else is reserved, so the largest legal request can always run alone.
//
// Waiting reservations are granted by fair queueing. A reservation's rank is the average number of
// bytes that each waiter has been granted so far, plus its own size. Small reservations therefore
// overtake large ones, but a large one is never starved.
type Pool struct {
	name      string
	size      int64
	minCharge int64 // the smallest charge per reservation, which limits the number of reservations

	used    atomic.Int64
	waiting atomic.Int64 // length of the queue

	mu struct {
		sync.Mutex
		waiters []*PendingReservation // the waiting reservations, by rank
		served  int64
	}
}

// NewPool makes a pool of size bytes. The name labels its metrics.
func NewPool(name string, size int64) *Pool { return &Pool{name: name, size: size} }

// Reservation is an amount of memory that is reserved in a pool. The zero Reservation holds
// nothing.
type Reservation struct {
	pool  *Pool
	bytes int64
}

// Release returns the memory to the pool. A second call does nothing.
func (c *Reservation) Release() {
	if c.pool != nil {
		c.pool.add(-c.bytes)
		*c = Reservation{}
	}
}

// Shrink returns all but n bytes to the pool.
func (c *Reservation) Shrink(n int) {
	if spare := c.bytes - int64(n); spare > 0 {
		c.bytes -= spare
		c.pool.add(-spare)
	}
}

// Size returns the capacity of the pool in bytes.
func (p *Pool) Size() int64 { return p.size }

// Used returns the bytes that are reserved.
func (p *Pool) Used() int64 { return p.used.Load() }

// Waiting returns the number of reservations that wait for memory.
func (p *Pool) Waiting() int { return int(p.waiting.Load()) }

// UnderHalfFull reports whether less than half of the pool is reserved.
func (p *Pool) UnderHalfFull() bool { return p.used.Load() < p.size/2 }

// Full reports whether all of the pool, or more, is reserved.
func (p *Pool) Full() bool { return p.used.Load() >= p.size }

// TryReserve reserves n bytes if they are free and no other reservation is waiting.
func (p *Pool) TryReserve(n int) (Reservation, bool) {
	c := p.reservation(n)
	if p.waiting.Load() > 0 || !p.tryReserveBytes(c.bytes) {
		return Reservation{}, false
	}
	return c, true
}

// ForceReserve reserves n bytes even if they are not free. It is for a buffer that replaces
// another.
func (p *Pool) ForceReserve(n int) Reservation {
	c := p.reservation(n)
	p.add(c.bytes)
	return c
}

// Reserve reserves n bytes as soon as they are free. The caller must hold no other reservation in
// this pool.
func (p *Pool) Reserve(ctx context.Context, n int) (Reservation, error) {
	return p.ReserveWeighted(ctx, n, n)
}

// ReserveWeighted is like Reserve, but the rank in the queue depends on work, the number of bytes
// to be processed, instead of n. The two differ because a decompressor needs the same window for a
// small batch as for a large one.
func (p *Pool) ReserveWeighted(ctx context.Context, n, work int) (Reservation, error) {
	if c, ok := p.TryReserve(n); ok {
		return c, nil
	}
	t := p.queue(n, work)
	select {
	case <-t.Granted():
		return t.Reservation(), nil
	case <-ctx.Done():
		t.Cancel()
		return Reservation{}, ctx.Err()
	}
}

func (p *Pool) reservation(n int) Reservation { return Reservation{p, max(int64(n), p.minCharge)} }

func (p *Pool) tryReserveBytes(n int64) bool {
	for {
		used := p.used.Load()
		if used > 0 && used+n > p.size {
			return false
		}
		if p.used.CompareAndSwap(used, used+n) {
			return true
		}
	}
}

func (p *Pool) add(n int64) {
	p.used.Add(n)
	if n < 0 && p.waiting.Load() > 0 {
		p.mu.Lock()
		p.grantLocked()
		p.mu.Unlock()
	}
}

// PendingReservation is a reservation that waits in a pool's queue. Its holder must either take the
// Reservation or call Cancel.
type PendingReservation struct {
	reservation Reservation
	work        int64
	rank        int64
	granted     chan struct{}
}

// QueueReservation is a non-blocking form of Reserve, for a caller that also waits for other
// events.
func (p *Pool) QueueReservation(n int) *PendingReservation { return p.queue(n, n) }

func (p *Pool) queue(n, work int) *PendingReservation {
	t := &PendingReservation{reservation: p.reservation(n), work: int64(work), granted: make(chan struct{})}
	p.mu.Lock()
	defer p.mu.Unlock()
	t.rank = p.mu.served + t.work
	i := len(p.mu.waiters)
	for i > 0 && p.mu.waiters[i-1].rank > t.rank {
		i--
	}
	p.mu.waiters = slices.Insert(p.mu.waiters, i, t)
	p.waiting.Add(1)
	p.grantLocked()
	return t
}

func (p *Pool) grantLocked() {
	for len(p.mu.waiters) > 0 && p.tryReserveBytes(p.mu.waiters[0].reservation.bytes) {
		t := p.mu.waiters[0]
		p.mu.served += 1 + t.work/int64(len(p.mu.waiters))
		p.mu.waiters = slices.Delete(p.mu.waiters, 0, 1)
		p.waiting.Add(-1)
		close(t.granted)
	}
}

// Granted is closed once the memory is reserved.
func (t *PendingReservation) Granted() <-chan struct{} { return t.granted }

// Reservation returns the reserved memory. It is valid only after Granted is closed.
func (t *PendingReservation) Reservation() Reservation { return t.reservation }

// Cancel removes the ticket from the queue, or releases its memory if it has already been granted.
func (t *PendingReservation) Cancel() {
	p := t.reservation.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.mu.waiters, t); i >= 0 {
		p.mu.waiters = slices.Delete(p.mu.waiters, i, i+1)
		p.waiting.Add(-1)
	} else {
		p.used.Add(-t.reservation.bytes)
	}
	p.grantLocked()
}

// Account counts memory that one owner has already allocated. The first Free bytes are not charged,
// so ordinary use touches no shared state. The rest is charged to the pool, even beyond the pool's
// size. An Account is not safe for concurrent use.
type Account struct {
	Pool *Pool
	Free int
	held int
}

// Add counts n more bytes, or fewer if n is negative.
func (a *Account) Add(n int) {
	before := a.Charged()
	a.held += n
	if change := a.Charged() - before; change != 0 {
		a.Pool.add(int64(change))
	}
}

// Charged returns the number of bytes that are charged to the pool.
func (a *Account) Charged() int { return max(0, a.held-a.Free) }

// Clear releases all that the account has charged to its pool.
func (a *Account) Clear() { a.Add(-a.held) }
