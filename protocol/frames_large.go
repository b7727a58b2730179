package protocol

import (
	"io"
	"time"

	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// A frame that is larger than a chunk gets its whole buffer with one memory reservation. If the
// buffer grew with the frame, each reader would hold memory while waiting for more, and readers
// would block each other.
//
// The reservation lasts as long as the client takes to send, so slow clients can use up the pool.
// Meanwhile the bytes of a waiting frame collect in the kernel. Once all have arrived, the frame
// queues for a second pool, whose reservations never wait for a client.

const (
	// firstBytes is how much of a large frame must have arrived before memory is reserved for it.
	// For a frame above mediumBytes, twice as much must have arrived, unless the socket's receive
	// buffer is full.
	firstBytes = 16 << 10
	// mediumBytes is the largest frame that may wait in the kernel. Clients send 1 MiB by default.
	mediumBytes = 2 << 20
	// tlsBytes is the most that crypto/tls has read from the socket and not returned yet.
	tlsBytes = 64 << 10

	// While a frame waits for memory, its socket is polled with exponential backoff.
	minArrivalBackoff = time.Millisecond
	maxArrivalBackoff = 256 * time.Millisecond
)

// readLargeFrame reads a frame that is larger than a chunk. It moves the bytes received so far into
// a dedicated buffer, and reads the rest into that buffer.
func (f *frameReader) readLargeFrame(total int) (frame, error) {
	got := f.w - f.r // all these bytes belong to this frame, which exceeds a chunk
	if err := f.awaitFirstBytes(total, got); err != nil {
		return frame{}, err
	}
	b := f.buffers.tryAllocate(f.buffers.Large, total)
	if b == nil {
		reservation, err := f.awaitLargeFrameMemory(total, got)
		if err != nil {
			return frame{}, err
		}
		b = f.buffers.make(total, reservation)
	}
	copy(b.bytes, f.buf.bytes[f.r:f.w])
	f.releaseBuffer()
	for got < total {
		n, err := f.read(b.bytes[got:total], max(got, firstBytes)) // the timeouts must see that memory is held
		if err != nil {
			b.release()
			return frame{}, asUnexpectedEOF(err)
		}
		got += n
	}
	return frame{b, b.bytes[4:total:total]}, nil
}

// awaitFirstBytes waits until a frame's first bytes have arrived, so that announcing a large size
// alone takes no memory.
func (f *frameReader) awaitFirstBytes(total, got int) error {
	missing := firstBytes - got
	if total > mediumBytes {
		missing += firstBytes
	} else {
		missing -= f.tlsBuffered
	}
	if missing <= 0 || f.raw == nil {
		return nil
	}
	a := &f.attempt
	a.dst, a.got, a.n, a.err, a.waited = nil, got, missing, nil, false
	err := f.raw.Read(a.peek)
	if a.waited {
		_ = f.raw.Control(func(fd uintptr) { setLowWater(fd, 1) }) // the next read reports a closed socket
		f.busy()
	}
	if err != nil {
		return err
	}
	return a.err
}

// tryPeek returns false, in order to be called again when more bytes have arrived, until attempt.n
// bytes are queued.
//
// They may never arrive: the kernel counts a packet against the receive buffer until its last byte
// is read, so a few unread bytes can keep the TCP window closed. The kernel then reports the socket
// as readable although the low-water mark has not been reached.
func (f *frameReader) tryPeek(fd uintptr) bool {
	a := &f.attempt
	closed := a.waited && peerClosed(fd) // before counting: the last bytes may come with the close
	if n, err := queuedBytes(fd); err != nil || n >= a.n {
		return true
	}
	if closed {
		a.err = io.ErrUnexpectedEOF
		return true
	}
	if a.waited {
		return lowWaterReached(fd)
	}
	if a.err = f.beforeWait(); a.err != nil {
		return true
	}
	setLowWater(fd, a.n)
	return f.tryPeek(fd)
}

// awaitLargeFrameMemory sends the completed responses and then waits for a large frame's memory.
func (f *frameReader) awaitLargeFrameMemory(total, got int) (memory.Reservation, error) {
	f.shrinkBuffer()
	if err := f.idle(waitingForMemory, 0); err != nil {
		return memory.Reservation{}, err
	}
	if f.raw == nil || total > mediumBytes {
		return f.buffers.Large.Reserve(f.ctx, bufferCapacity(total))
	}
	missing := total - got - f.tlsBuffered
	if !f.hasArrived(missing) {
		_ = f.raw.Control(func(fd uintptr) { makeRoomFor(fd, total) }) // the next read reports a closed socket
		if reservation, ok, err := f.awaitMemoryOrArrival(total, missing); ok || err != nil {
			return reservation, err
		}
	}
	return f.awaitMemoryForArrivedFrame(total)
}

// awaitMemoryOrArrival waits for the frame's memory. It returns without a reservation if the
// frame's missing bytes arrive in the kernel first.
func (f *frameReader) awaitMemoryOrArrival(total, missing int) (reservation memory.Reservation, ok bool, err error) {
	ticket := f.buffers.Large.QueueReservation(bufferCapacity(total))
	backoff := timeutil.Backoff{First: minArrivalBackoff, Max: maxArrivalBackoff}
	timer := time.NewTimer(backoff.First)
	defer timer.Stop()
	for n := 1; ; n++ {
		select {
		case <-ticket.Granted():
			return ticket.Reservation(), true, nil
		case <-timer.C:
		case <-f.ctx.Done():
		}
		if f.ctx.Err() != nil || f.hasArrived(missing) {
			ticket.Cancel()
			return memory.Reservation{}, false, f.ctx.Err()
		}
		timer.Reset(backoff.Delay(n))
	}
}

// awaitMemoryForArrivedFrame reserves memory for a frame that the kernel has received completely.
// It uses whichever of the two pools for large frames has room first.
func (f *frameReader) awaitMemoryForArrivedFrame(total int) (memory.Reservation, error) {
	if reservation, ok := f.buffers.Arrived.TryReserve(bufferCapacity(total)); ok {
		return reservation, nil
	}
	arrived, large := f.buffers.Arrived.QueueReservation(bufferCapacity(total)), f.buffers.Large.QueueReservation(bufferCapacity(total))
	select {
	case <-arrived.Granted():
		large.Cancel()
		return arrived.Reservation(), nil
	case <-large.Granted():
		arrived.Cancel()
		return large.Reservation(), nil
	case <-f.ctx.Done():
		arrived.Cancel()
		large.Cancel()
		return memory.Reservation{}, f.ctx.Err()
	}
}

func (f *frameReader) hasArrived(missing int) (arrived bool) {
	_ = f.raw.Control(func(fd uintptr) {
		n, err := queuedBytes(fd)
		arrived = err == nil && n >= missing
	})
	return arrived
}
