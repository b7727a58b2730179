// Package iopolicy decides when background work may use a disk, and with how many bytes. It
// performs no I/O; package iosched does the waiting and the I/O. Background work runs in steps, and
// each step needs a Grant from the Disk.
//
// A disk serves requests roughly in arrival order, so a request is served quickly only if few
// others are queued. These rules ensure that:
//
//  1. Each class of work has at most one window of bytes in flight, which corresponds to a few
//     milliseconds of disk time. The window is much larger while no client waits for the disk.
//  2. No step begins while a client waits for the disk, but background work yields in this way for
//     at most an eighth of the time.
//  3. While syncs are behind, each other class works for only a quarter of the time.
//  4. No class waits for another one to finish, so each gets a share however busy the others are.
//  5. While a client waits for a large sync, syncs have a larger window and are exempt from rule 2,
//     because that client is limited by the disk's throughput.
package iopolicy

import "time"

// Class is a kind of background work.
type Class int

const (
	// ClassSync makes appended records durable.
	ClassSync Class = iota
	// ClassColdRead reads old records from the disk for a consumer or a follower.
	ClassColdRead
	// ClassMaintenance covers compaction, scrubbing, uploads and the copying of logs.
	ClassMaintenance
	// NumClasses is the number of classes.
	NumClasses
)

const (
	// The window is quietFactor times as large when no client has waited for quietAfter.
	quietAfter  = 10 * time.Second
	quietFactor = 8
	// The window of the syncs is awaitedFactor times as large while a client waits for one of them.
	awaitedFactor = 4
	// Background work yields to clients for at most 1/yieldShare of the time. Unused yield time
	// accumulates up to maxYield.
	yieldShare = 8
	maxYield   = 40 * time.Millisecond
	// maxLinger is the longest time for which the disk is kept free for a client's next request. A
	// transaction or a topic creation needs several requests in a row.
	maxLinger = 3 * time.Millisecond
	// Syncs are behind when they have run for behindAfter without an idle period of syncIdleGap.
	behindAfter = 500 * time.Millisecond
	syncIdleGap = 50 * time.Millisecond
	// While syncs are behind, any other class waits after each step for backoffFactor times the
	// step's duration, but at most maxBackoff.
	backoffFactor = 3
	maxBackoff    = 100 * time.Millisecond
)

// Request asks for permission to run one step of background I/O.
type Request struct {
	Class Class
	Bytes int64 // the grant may be smaller
}

// Grant is the permission to run one step of background I/O, in response to a Request.
type Grant struct {
	Request
	began    time.Time
	inFlight int64 // bytes of the class in flight at the time of the grant, including the grant's own
	probe    bool
}

// Disk is the state of one disk's queue.
type Disk struct {
	windows     [NumClasses]window
	inFlight    [NumClasses]int64
	probing     [NumClasses]bool
	backoffEnds [NumClasses]time.Time

	syncsBegan, syncEnded time.Time // start of the current run of syncs, and end of their last step
	awaitedSyncs          int       // how many large syncs have a waiting client

	clients    int       // the number of clients that are waiting for the disk
	lingerEnds time.Time // when the linger time of the last client ends
	yielding   time.Time // when a request began to yield to clients; zero if none is yielding
	yieldPaid  time.Time // when the yields so far will amount to 1/yieldShare of the elapsed time
}

// New returns an idle disk. A write keeps a processor busy, so each class runs at most the given
// number of writes of MaxStepBytes at a time.
func New(processors int) Disk {
	w := window{bytes: firstWindow, maxBytes: 2 * MaxStepBytes * int64(processors)}
	return Disk{windows: [NumClasses]window{w, w, w}}
}

// BeginClientIO records that a client is waiting for the disk, until EndClientIO.
func (d *Disk) BeginClientIO() { d.clients++ }

// EndClientIO records the end of a client's wait.
func (d *Disk) EndClientIO(began, now time.Time) {
	d.clients--
	d.lingerEnds = now.Add(min(now.Sub(began), maxLinger))
}

// BeginAwaitedSync records that a client is waiting for a large sync, until EndAwaitedSync.
func (d *Disk) BeginAwaitedSync() { d.awaitedSyncs++ }

// EndAwaitedSync records the end of a client's wait for a large sync.
func (d *Disk) EndAwaitedSync() { d.awaitedSyncs-- }

func (d *Disk) awaited(c Class) bool { return c == ClassSync && d.awaitedSyncs > 0 }

func (d *Disk) quiet(now time.Time) bool {
	return d.clients == 0 && now.Sub(d.lingerEnds) >= quietAfter
}

func (d *Disk) syncing(now time.Time) bool {
	return d.inFlight[ClassSync] > 0 || now.Sub(d.syncEnded) < syncIdleGap
}

// SyncsSaturateDisk reports whether syncs are using all of the disk's time.
func (d *Disk) SyncsSaturateDisk(now time.Time) bool {
	return d.syncing(now) && now.Sub(d.syncsBegan) >= behindAfter
}

// Contended reports whether a read could delay more urgent I/O. If not, the read needs no grant.
func (d *Disk) Contended(now time.Time) bool { return !d.quiet(now) || d.SyncsSaturateDisk(now) }

// TryGrant tries to grant r, which must be the oldest request of its class. If ok is false, the
// caller must try again after ReleaseGrant or EndClientIO, and also after the delay retry unless
// that is 0.
func (d *Disk) TryGrant(r Request, now time.Time) (t Grant, retry time.Duration, ok bool) {
	t, ok = d.fit(r, now)
	if !ok {
		return Grant{}, 0, false
	}
	if backoff := d.backoffEnds[r.Class].Sub(now); backoff > 0 {
		return Grant{}, backoff, false
	}
	if !d.awaited(r.Class) {
		if delay := d.yield(now); delay > 0 {
			return Grant{}, delay, false
		}
	}
	if r.Class == ClassSync && !d.syncing(now) {
		d.syncsBegan = now
	}
	d.inFlight[r.Class], d.probing[r.Class] = t.inFlight, t.probe
	return t, 0, true
}

// fit computes the size of a grant, and reports whether it fits into the window of its class.
func (d *Disk) fit(r Request, now time.Time) (Grant, bool) {
	w, others := &d.windows[r.Class], d.inFlight[r.Class]
	room := w.bytes
	if d.quiet(now) {
		room *= quietFactor
	} else if d.awaited(r.Class) {
		room *= awaitedFactor
	}
	// Only syncs may probe while other classes have I/O in flight, and so count that I/O as disk
	// latency. As a result, the window of syncs grows and the other windows shrink. If all classes
	// did this, they would inflate each other's windows without limit.
	mayProbe := r.Class == ClassSync || d.inFlight[ClassSync]+d.inFlight[ClassColdRead]+d.inFlight[ClassMaintenance] == others
	t := Grant{Request: r, began: now, probe: mayProbe && w.probeDue(now)}
	step := room / 2
	if t.probe {
		step = MinStepBytes
	} else if w.isLowLatency() {
		step = room
	}
	t.Bytes = min(r.Bytes, max(MinStepBytes, step-step%MinStepBytes), MaxStepBytes)
	t.inFlight = others + t.Bytes
	single := t.probe || d.probing[r.Class] || r.Class != ClassSync && d.SyncsSaturateDisk(now)
	// Allow an extra half step, because otherwise any shrinking of the window would leave only one
	// step in flight.
	return t, others == 0 || !single && t.inFlight <= min(room+t.Bytes/2, w.maxBytes/2)
}

// yield returns how long a step that could otherwise begin must wait for clients.
func (d *Disk) yield(now time.Time) time.Duration {
	least := maxYield / 4 // a shorter yield would waste disk time without letting a client finish
	if !d.yielding.IsZero() {
		d.yieldPaid, least = d.yieldPaid.Add(yieldShare*min(now.Sub(d.yielding), maxYield)), 0
	}
	if d.yieldPaid.Before(now) {
		d.yieldPaid = now
	}
	d.yielding = time.Time{}
	left := (maxYield - d.yieldPaid.Sub(now)/yieldShare).Truncate(time.Millisecond)
	if left <= least || d.clients == 0 && !now.Before(d.lingerEnds) {
		return 0
	}
	d.yielding = now
	if d.clients == 0 {
		return min(left, d.lingerEnds.Sub(now))
	}
	return left
}

// RecordTransfer records that the disk has read or written the bytes of a grant.
func (d *Disk) RecordTransfer(t Grant, now time.Time) {
	if t.probe {
		d.windows[t.Class].recordProbe(now.Sub(t.began), now)
	} else {
		d.windows[t.Class].observe(t.inFlight, now.Sub(t.began))
	}
}

// ReleaseGrant releases a grant whose step has finished.
func (d *Disk) ReleaseGrant(t Grant, now time.Time) {
	d.inFlight[t.Class] -= t.Bytes
	if t.Class == ClassSync {
		d.syncEnded = now
	} else if d.SyncsSaturateDisk(now) {
		d.backoffEnds[t.Class] = now.Add(min(backoffFactor*now.Sub(t.began), maxBackoff))
	}
}
