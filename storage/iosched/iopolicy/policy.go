// Package iopolicy decides when background work may use a disk, and with how many bytes. It is pure;
// package iosched does the waiting and the I/O.
//
// A disk serves requests roughly in their order of arrival, so a request can go first only if few
// others are there. These rules see to that:
//
//  1. Each class of work has at most a window of bytes in flight, which is a few milliseconds of
//     the disk's time. It is much larger while no client waits for the disk.
//  2. No turn begins while a client waits for the disk, but for at most an eighth of the time.
//  3. While the syncs are behind, each other class works for only a quarter of the time.
//  4. No class waits for another one to finish, so each has a share however busy the others are.
//  5. While a client waits for a large sync, the syncs have a larger window and are exempt from
//     rule 2, because the disk's throughput limits that client.
package iopolicy

import "time"

// Class is a kind of background work.
type Class int

const (
	// Sync makes appended records durable.
	Sync Class = iota
	// ColdRead reads old records for a consumer or a follower.
	ColdRead
	// Maintenance is compaction, scrubbing, uploads and copies of logs.
	Maintenance
	// NumClasses is the number of classes.
	NumClasses
)

const (
	// The window is quietFactor times as large when no client has waited for quietAfter.
	quietAfter  = 10 * time.Second
	quietFactor = 8
	// The window of the syncs is awaitedFactor times as large while a client waits for one of them.
	awaitedFactor = 4
	// Background work yields to clients for one part in yieldShare of the time, and saves up at most
	// maxYield of that.
	yieldShare = 8
	maxYield   = 40 * time.Millisecond
	// maxLinger is how long the disk stays free for a client's next request. A transaction or a
	// new topic needs several in a row.
	maxLinger = 3 * time.Millisecond
	// The syncs are behind when they have had no pause of syncIdleGap for behindAfter.
	behindAfter = 500 * time.Millisecond
	syncIdleGap = 50 * time.Millisecond
	// Another class then rests backoffFactor times as long as its turn took, at most maxBackoff.
	backoffFactor = 3
	maxBackoff    = 100 * time.Millisecond
)

// Request asks for a turn.
type Request struct {
	Class Class
	Bytes int64 // the turn may get fewer
}

// Grant is a granted Request.
type Grant struct {
	Request
	began    time.Time
	inFlight int64 // of its class when it began, with its own
	probe    bool
}

// Disk is the state of one disk's queue.
type Disk struct {
	windows     [NumClasses]window
	inFlight    [NumClasses]int64
	probing     [NumClasses]bool
	backoffEnds [NumClasses]time.Time

	syncsBegan, syncEnded time.Time // of the syncs without a pause, and of their last turn
	awaitedSyncs          int       // how many large syncs have a waiting client

	clients    int       // how many are waiting for the disk
	lingerEnds time.Time // of the last client
	yielding   time.Time // since when a turn waits for clients; zero if none does
	yieldPaid  time.Time // when the yields so far will be one part in yieldShare of the time
}

// New returns an idle disk. A write keeps a processor busy, so each class runs at most the given
// number of writes of MaxStep at a time.
func New(processors int) Disk {
	w := window{bytes: firstWindow, maxBytes: 2 * MaxStep * int64(processors)}
	return Disk{windows: [NumClasses]window{w, w, w}}
}

// BeginClientIO notes that a client waits for the disk, until EndClientIO.
func (d *Disk) BeginClientIO() { d.clients++ }

// EndClientIO notes the end of a client's wait.
func (d *Disk) EndClientIO(began, now time.Time) {
	d.clients--
	d.lingerEnds = now.Add(min(now.Sub(began), maxLinger))
}

// BeginAwaitedSync notes that a client waits for a large sync, until EndAwaitedSync.
func (d *Disk) BeginAwaitedSync() { d.awaitedSyncs++ }

// EndAwaitedSync notes the end of that wait.
func (d *Disk) EndAwaitedSync() { d.awaitedSyncs-- }

func (d *Disk) awaited(c Class) bool { return c == Sync && d.awaitedSyncs > 0 }

func (d *Disk) quiet(now time.Time) bool {
	return d.clients == 0 && now.Sub(d.lingerEnds) >= quietAfter
}

func (d *Disk) syncing(now time.Time) bool {
	return d.inFlight[Sync] > 0 || now.Sub(d.syncEnded) < syncIdleGap
}

// SyncsBehind reports whether the syncs need all of the disk's time.
func (d *Disk) SyncsBehind(now time.Time) bool {
	return d.syncing(now) && now.Sub(d.syncsBegan) >= behindAfter
}

// Contended reports whether a read could delay something more urgent. If not, it needs no turn.
func (d *Disk) Contended(now time.Time) bool { return !d.quiet(now) || d.SyncsBehind(now) }

// Begin grants a turn to the oldest request of a class. If ok is false, ask again after End or
// EndClientIO, and after the time retry unless that is 0.
func (d *Disk) Begin(r Request, now time.Time) (t Grant, retry time.Duration, ok bool) {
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
	if r.Class == Sync && !d.syncing(now) {
		d.syncsBegan = now
	}
	d.inFlight[r.Class], d.probing[r.Class] = t.inFlight, t.probe
	return t, 0, true
}

// fit sizes a turn, and reports whether its class has room for it.
func (d *Disk) fit(r Request, now time.Time) (Grant, bool) {
	w, others := &d.windows[r.Class], d.inFlight[r.Class]
	room := w.bytes
	if d.quiet(now) {
		room *= quietFactor
	} else if d.awaited(r.Class) {
		room *= awaitedFactor
	}
	// Only the syncs take the other classes' queues for the disk's latency. So their window grows,
	// and those of the others shrink. If all did, each would drive up the others without end.
	mayProbe := r.Class == Sync || d.inFlight[Sync]+d.inFlight[ColdRead]+d.inFlight[Maintenance] == others
	t := Grant{Request: r, began: now, probe: mayProbe && w.probeDue(now)}
	step := room / 2
	if t.probe {
		step = MinStep
	} else if w.isLowLatency() {
		step = room
	}
	t.Bytes = min(r.Bytes, max(MinStep, step-step%MinStep), MaxStep)
	t.inFlight = others + t.Bytes
	single := t.probe || d.probing[r.Class] || r.Class != Sync && d.SyncsBehind(now)
	// Half a step more is let in, or each shrinking of the window would leave only one in flight.
	return t, others == 0 || !single && t.inFlight <= min(room+t.Bytes/2, w.maxBytes/2)
}

// yield returns how long a turn that could begin must wait for clients.
func (d *Disk) yield(now time.Time) time.Duration {
	least := maxYield / 4 // a shorter yield would cost the disk's time and not see a client through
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

// RecordTransfer notes that the disk has read or written the bytes of a turn.
func (d *Disk) RecordTransfer(t Grant, now time.Time) {
	if t.probe {
		d.windows[t.Class].recordProbe(now.Sub(t.began), now)
	} else {
		d.windows[t.Class].observe(t.inFlight, now.Sub(t.began))
	}
}

// End ends a turn.
func (d *Disk) End(t Grant, now time.Time) {
	d.inFlight[t.Class] -= t.Bytes
	if t.Class == Sync {
		d.syncEnded = now
	} else if d.SyncsBehind(now) {
		d.backoffEnds[t.Class] = now.Add(min(backoffFactor*now.Sub(t.began), maxBackoff))
	}
}
