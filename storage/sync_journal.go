package storage

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/journal"
)

// commitsInFlight is how many commits of a journal may run at a time. With two, a request seldom
// waits for a commit that began before it. More would use up the requests that a cloud volume allows.
const commitsInFlight = 2

// journalScheduler runs the journal of one directory. Each commit includes all waiting logs, and
// passes those that the journal declines to the syncScheduler's workers. sync_journal_files.go
// prepares and retires the journal's files.
type journalScheduler struct {
	*env
	*journal.Journal // nil if the directory was offline at startup
	dir              *directory
	wake             chan struct{} // logs are waiting
	wakePreparer     chan struct{}
	wakeRetirer      chan struct{}
	erasures         chan chan struct{} // see erase
	erasing          atomic.Int32       // the number of callers that wait in erase
	wanted           atomic.Bool        // a log was declined because the journal has no file

	mu struct {
		sync.Mutex
		waiting []*slot
		awaited bool // a caller is waiting for the sync of a queued log
	}
}

func (js *journalScheduler) open(minFileBytes int64) {
	js.Journal = journal.New(journal.Options{
		FS: watchedFS{inner: js.o.FS, w: js.dir.watch, overwrites: true}, Dir: js.dir.path, Run: js.incarnation,
		MinFileBytes: minFileBytes, MaxFileBytes: journalMaxFileBytes,
		// The file cache must sync a journaled segment to close it, so those must fit into the cache.
		MaxLogs:  js.o.MaxOpenFiles / 2 / len(js.dirs),
		OnSealed: func() { timeutil.Wake(js.wakePreparer); timeutil.Wake(js.wakeRetirer) },
	})
}

func (js *journalScheduler) size() int64 {
	if js.Journal == nil {
		return 0
	}
	return js.Bytes()
}

// offer queues the logs for the next commit. If the journal has no file, it returns false and
// requests that one be prepared.
func (js *journalScheduler) offer(awaited bool, slots ...*slot) bool {
	if js.Journal == nil || js.shortOfSpace() {
		return false
	}
	if !js.Ready() {
		js.wanted.Store(true)
		timeutil.Wake(js.wakePreparer)
		return false
	}
	js.mu.Lock()
	defer js.mu.Unlock()
	js.mu.awaited = js.mu.awaited || awaited
	for _, s := range slots {
		if !s.syncing.inJournalQueue {
			s.syncing.inJournalQueue, js.mu.waiting = true, append(js.mu.waiting, s)
		}
	}
	timeutil.Wake(js.wake)
	return true
}

// shortOfSpace reports whether the journal should release its disk space so that records can use
// it.
func (js *journalScheduler) shortOfSpace() bool {
	return js.dir.watch.space.Full() || js.dir.watch.space.BytesLeftForProducers() < js.size()
}

// runCommits commits the waiting logs until ctx ends.
func (js *journalScheduler) runCommits(ctx context.Context) {
	var c journalCommit
	for {
		select {
		case <-ctx.Done():
			return
		case <-js.wake:
			js.commitWaiting(&c)
		}
	}
}

// journalCommit has the buffers of commitWaiting.
type journalCommit struct {
	slots    []*slot
	requests []journal.SyncRequest // one for each slot
}

// commitWaiting makes the waiting logs durable through the journal, or queues syncs of their
// segments.
func (js *journalScheduler) commitWaiting(c *journalCommit) {
	awaited := js.takeWaiting(c)
	if len(c.slots) == 0 {
		return
	}
	if awaited {
		defer js.dir.queue.BeginClientIO()()
	}
	began := js.o.Mono()
	err := js.Sync(c.requests) // after an error, the logs' own syncs report what is wrong with the disk
	js.metrics.observeSync(js.o.Mono().Sub(began), err != nil && js.dir.offline() != nil)
	for i, s := range c.slots {
		switch r := &c.requests[i]; {
		case !r.Synced:
			js.dir.syncs.queueSegments(s, awaited)
		case r.Log.HasUnfinishedRoll():
			js.dir.syncs.queueSegments(s, false)
		}
	}
	clear(c.slots)
	clear(c.requests)
}

// takeWaiting moves the waiting logs into c, and reports whether a caller waits for any of them.
func (js *journalScheduler) takeWaiting(c *journalCommit) (awaited bool) {
	c.slots, c.requests = c.slots[:0], c.requests[:0]
	js.mu.Lock()
	defer js.mu.Unlock()
	for _, s := range js.mu.waiting {
		s.syncing.inJournalQueue = false
		if l := js.table.logOf(s); l != nil {
			s.recordSyncStart()
			c.slots, c.requests = append(c.slots, s), append(c.requests, journal.SyncRequest{Log: l})
		}
	}
	clear(js.mu.waiting)
	awaited, js.mu.waiting, js.mu.awaited = js.mu.awaited, js.mu.waiting[:0], false
	return awaited
}

// release invalidates the journal's entries of a partition. If the disk is full, it deletes the
// ballast file and tries again.
func (js *journalScheduler) release(tp files.TopicPartition) error {
	name := tp.String()
	err := js.InvalidateLog(name)
	if files.IsDiskFull(err) && js.dir.dropBallast() {
		err = js.InvalidateLog(name)
	}
	return err
}
