// Package iosched is the disk I/O scheduler. It keeps a disk's request queue short, so that I/O
// that a client waits for is served first.
//
// A single sync of a large backlog would put all its bytes into the disk's queue, and a commit of
// the metadata log would wait behind them. The kernel's I/O priorities do not help, because the
// queue of a cloud volume is outside the kernel. Background work is therefore split into small
// steps, and each step waits for a grant from the device's Queue. Package iopolicy decides when to
// grant a step, and how large it is. I/O that a client waits for needs no grant unless it is large;
// it only notifies the Queue, so that background work can yield.
//
// A Queue runs no goroutine between calls.
//
// # Workloads
//
//   - The metadata log, small syncs that a client waits for, and partition creation never wait for
//     a grant.
//   - A sync of more than 512 KiB that a client waits for is written in large steps without pauses,
//     which keeps the disk busy and its queue bounded.
//   - Other syncs are written in steps of a few milliseconds, so that the final sync is short.
//   - Reads of old records run in steps. While background syncs are behind, they get a small
//     guaranteed share of the disk.
//   - Compaction, the scrubber, uploads and moves between log directories run in steps too, and
//     have one such share between them.
//   - While background syncs are behind, a follower outside the ISR fetches only as fast as it can
//     sync.
//
// Appends and reads of recent records bypass the scheduler, because they use the page cache.
// Configured rate limits apply in addition to the scheduling.
package iosched

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/iosched/iopolicy"
)

// Devices has one Queue for each device. The zero value is ready for use.
type Devices struct{ queues sync.Map }

// QueueFor returns the Queue of the device that holds a directory. If the device is unknown, the
// directory has a Queue of its own.
func (d *Devices) QueueFor(fsys vfs.FS, dir string) *Queue {
	key := dir
	if info, err := fsys.Stat(dir); err == nil && vfs.Device(info) != "" {
		key = vfs.Device(info)
	}
	q, _ := d.queues.LoadOrStore(key, New(iopolicy.MaxStepBytes))
	return q.(*Queue)
}

// Queue schedules the background I/O of one device. A nil Queue delays nothing and reads no clock.
type Queue struct {
	flushBytes int64
	unflushed  atomic.Int64 // bytes that were written back since the last sync

	mu struct {
		sync.Mutex
		disk    iopolicy.Disk
		waiting [iopolicy.NumClasses][]waiter
		retry   *time.Timer // runs only while a request is waiting for a delay to pass
	}
}

type waiter struct {
	iopolicy.Request
	granted chan iopolicy.Grant
}

// New returns a Queue that flushes the disk's write cache after every flushBytes. A disk may serve
// no other request during a flush, so that cache must not accumulate much data either.
func New(flushBytes int64) *Queue {
	q := &Queue{flushBytes: flushBytes}
	q.mu.disk = iopolicy.New(max(1, runtime.GOMAXPROCS(0)/2))
	return q
}

// BeginClientIO notifies the Queue of I/O that a client is waiting for. The caller must call done
// when that I/O has finished.
func (q *Queue) BeginClientIO() (done func()) {
	if q == nil {
		return func() {}
	}
	began := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.disk.BeginClientIO()
	return func() { q.change(func(now time.Time) { q.mu.disk.EndClientIO(began, now) }) }
}

// BeginAwaitedSync is like BeginClientIO, for a large sync that runs in scheduled steps and needs
// the disk's full throughput.
func (q *Queue) BeginAwaitedSync() (done func()) {
	if q == nil {
		return func() {}
	}
	q.change(func(time.Time) { q.mu.disk.BeginAwaitedSync() })
	return func() { q.change(func(time.Time) { q.mu.disk.EndAwaitedSync() }) }
}

// SyncsSaturateDisk reports whether syncs are using all of the disk's time.
func (q *Queue) SyncsSaturateDisk() bool { return q.is((*iopolicy.Disk).SyncsSaturateDisk) }

// Contended reports whether clients have waited for the disk recently, or syncs are behind.
func (q *Queue) Contended() bool { return q.is((*iopolicy.Disk).Contended) }

func (q *Queue) is(state func(*iopolicy.Disk, time.Time) bool) bool {
	if q == nil {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return state(&q.mu.disk, time.Now())
}

// begin waits for a grant. The caller must pass the grant to end, and must wait for nothing but the
// disk in between.
func (q *Queue) begin(r iopolicy.Request) iopolicy.Grant {
	w := waiter{r, make(chan iopolicy.Grant, 1)}
	q.change(func(time.Time) { q.mu.waiting[r.Class] = append(q.mu.waiting[r.Class], w) })
	return <-w.granted
}

func (q *Queue) recordTransfer(t iopolicy.Grant) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.disk.RecordTransfer(t, time.Now())
}

func (q *Queue) end(t iopolicy.Grant) {
	q.change(func(now time.Time) { q.mu.disk.ReleaseGrant(t, now) })
}

// change applies an event under the lock, and then grants all requests that may begin.
func (q *Queue) change(event func(now time.Time)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	event(now)
	var soonest time.Duration
	for class := range iopolicy.NumClasses {
		if retry := q.grantLocked(class, now); retry > 0 && (soonest == 0 || retry < soonest) {
			soonest = retry
		}
	}
	if q.mu.retry != nil {
		q.mu.retry.Stop()
		q.mu.retry = nil
	}
	if soonest > 0 {
		q.mu.retry = time.AfterFunc(soonest, func() { q.change(func(time.Time) {}) })
	}
}

func (q *Queue) grantLocked(class iopolicy.Class, now time.Time) time.Duration {
	for waiters := &q.mu.waiting[class]; len(*waiters) > 0; *waiters = (*waiters)[1:] {
		first := (*waiters)[0]
		t, retry, ok := q.mu.disk.TryGrant(first.Request, now)
		if !ok {
			return retry
		}
		first.granted <- t
	}
	return 0
}
