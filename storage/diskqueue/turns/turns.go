// Package turns decides when background work may use a disk, and with how many bytes. It is pure;
// package diskqueue does the waiting and the I/O.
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
package turns

import "time"

// Class is a kind of background work.
type Class int

const (
	// Sync makes appended records durable.
	Sync Class = iota
	// Replay reads old records for a consumer or a follower.
	Replay
	// Upkeep is compaction, scrubbing, uploads and copies of logs.
	Upkeep
	// Classes is the number of classes.
	Classes
)

const (
	// The window is quietFactor times as large when no client has waited for quietAfter.
	quietAfter  = 10 * time.Second
	quietFactor = 8
	// The window of the syncs is awaitedFactor times as large while a client waits for one of them.
	awaitedFactor = 4
	// Background work yields to clients for one part in yieldShare of the time, and saves up at most
	// longestYield of that.
	yieldShare   = 8
	longestYield = 40 * time.Millisecond
	// longestLinger is how long the disk stays free for a client's next request. A transaction or a
	// new topic needs several in a row.
	longestLinger = 3 * time.Millisecond
	// The syncs are behind when they have had no pause of syncPause for behindAfter.
	behindAfter = 500 * time.Millisecond
	syncPause   = 50 * time.Millisecond
	// Another class then rests restFactor times as long as its turn took, at most longestRest.
	restFactor  = 3
	longestRest = 100 * time.Millisecond
)

// Request asks for a turn.
type Request struct {
	Class Class
	Bytes int64 // the turn may get fewer
}

// Turn is a granted Request.
type Turn struct {
	Request
	began    time.Time
	inFlight int64 // of its class when it began, with its own
	probe    bool
}

// Disk is the state of one disk's queue.
type Disk struct {
	windows  [Classes]window
	inFlight [Classes]int64
	probing  [Classes]bool
	restEnds [Classes]time.Time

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
	w := window{bytes: firstWindow, most: 2 * MaxStep * int64(processors)}
	return Disk{windows: [Classes]window{w, w, w}}
}

// ClientBegins notes that a client waits for the disk, until ClientEnds.
func (d *Disk) ClientBegins() { d.clients++ }

// ClientEnds notes the end of a client's wait.
func (d *Disk) ClientEnds(began, now time.Time) {
	d.clients--
	d.lingerEnds = now.Add(min(now.Sub(began), longestLinger))
}

// AwaitedSyncBegins notes that a client waits for a large sync, until AwaitedSyncEnds.
func (d *Disk) AwaitedSyncBegins() { d.awaitedSyncs++ }

// AwaitedSyncEnds notes the end of that wait.
func (d *Disk) AwaitedSyncEnds() { d.awaitedSyncs-- }

func (d *Disk) awaited(c Class) bool { return c == Sync && d.awaitedSyncs > 0 }

func (d *Disk) quiet(now time.Time) bool {
	return d.clients == 0 && now.Sub(d.lingerEnds) >= quietAfter
}

func (d *Disk) syncing(now time.Time) bool {
	return d.inFlight[Sync] > 0 || now.Sub(d.syncEnded) < syncPause
}

// Behind reports whether the syncs need all of the disk's time.
func (d *Disk) Behind(now time.Time) bool {
	return d.syncing(now) && now.Sub(d.syncsBegan) >= behindAfter
}

// Contended reports whether a read could delay something more urgent. If not, it needs no turn.
func (d *Disk) Contended(now time.Time) bool { return !d.quiet(now) || d.Behind(now) }

// Begin grants a turn to the oldest request of a class. If ok is false, ask again after End or
// ClientEnds, and after the time retry unless that is 0.
func (d *Disk) Begin(r Request, now time.Time) (t Turn, retry time.Duration, ok bool) {
	t, ok = d.fit(r, now)
	if !ok {
		return Turn{}, 0, false
	}
	if rest := d.restEnds[r.Class].Sub(now); rest > 0 {
		return Turn{}, rest, false
	}
	if !d.awaited(r.Class) {
		if pause := d.yield(now); pause > 0 {
			return Turn{}, pause, false
		}
	}
	if r.Class == Sync && !d.syncing(now) {
		d.syncsBegan = now
	}
	d.inFlight[r.Class], d.probing[r.Class] = t.inFlight, t.probe
	return t, 0, true
}

// fit sizes a turn, and reports whether its class has room for it.
func (d *Disk) fit(r Request, now time.Time) (Turn, bool) {
	w, others := &d.windows[r.Class], d.inFlight[r.Class]
	room := w.bytes
	if d.quiet(now) {
		room *= quietFactor
	} else if d.awaited(r.Class) {
		room *= awaitedFactor
	}
	// Only the syncs take the other classes' queues for the disk's latency. So their window grows,
	// and those of the others shrink. If all did, each would drive up the others without end.
	mayProbe := r.Class == Sync || d.inFlight[Sync]+d.inFlight[Replay]+d.inFlight[Upkeep] == others
	t := Turn{Request: r, began: now, probe: mayProbe && w.probeDue(now)}
	step := room / 2
	if t.probe {
		step = MinStep
	} else if w.nearby() {
		step = room
	}
	t.Bytes = min(r.Bytes, max(MinStep, step-step%MinStep), MaxStep)
	t.inFlight = others + t.Bytes
	single := t.probe || d.probing[r.Class] || r.Class != Sync && d.Behind(now)
	// Half a step more is let in, or each shrinking of the window would leave only one in flight.
	return t, others == 0 || !single && t.inFlight <= min(room+t.Bytes/2, w.most/2)
}

// yield returns how long a turn that could begin must wait for clients.
func (d *Disk) yield(now time.Time) time.Duration {
	least := longestYield / 4 // a shorter yield would cost the disk's time and not see a client through
	if !d.yielding.IsZero() {
		d.yieldPaid, least = d.yieldPaid.Add(yieldShare*min(now.Sub(d.yielding), longestYield)), 0
	}
	if d.yieldPaid.Before(now) {
		d.yieldPaid = now
	}
	d.yielding = time.Time{}
	left := (longestYield - d.yieldPaid.Sub(now)/yieldShare).Truncate(time.Millisecond)
	if left <= least || d.clients == 0 && !now.Before(d.lingerEnds) {
		return 0
	}
	d.yielding = now
	if d.clients == 0 {
		return min(left, d.lingerEnds.Sub(now))
	}
	return left
}

// Transferred notes that the disk has read or written the bytes of a turn.
func (d *Disk) Transferred(t Turn, now time.Time) {
	if t.probe {
		d.windows[t.Class].probed(now.Sub(t.began), now)
	} else {
		d.windows[t.Class].observe(t.inFlight, now.Sub(t.began))
	}
}

// End ends a turn.
func (d *Disk) End(t Turn, now time.Time) {
	d.inFlight[t.Class] -= t.Bytes
	if t.Class == Sync {
		d.syncEnded = now
	} else if d.Behind(now) {
		d.restEnds[t.Class] = now.Add(min(restFactor*now.Sub(t.began), longestRest))
	}
}
