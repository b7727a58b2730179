package upload

import (
	"cmp"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// partitionState is what the uploader remembers of a partition between scans. It is kept only in
// memory, and losing it does no harm.
type partitionState struct {
	epoch metadata.LeaderEpoch
	job   chan struct{} // closed when the running upload job ends; nil if no job runs

	// spans are the records that waited for upload at the last measurement. Copies of the state
	// share the slice, so it is replaced and never modified.
	spans []archive.SegmentSpan

	// waitingSince is the time since which records have waited for upload. dueSince is the time at
	// which an upload became due, and failingSince the time at which uploads began to fail. Each is
	// zero while its condition does not hold.
	waitingSince, dueSince, failingSince time.Time

	err      error
	failures int // how many jobs in a row have failed
	retryAt  time.Time
}

// updateState applies change to a partition's upload state under the lock, and returns a copy of
// the state.
func (u *Uploader) updateState(v *partitionView, change func(*partitionState)) partitionState {
	u.mu.Lock()
	defer u.mu.Unlock()
	t := u.mu.states[v.id]
	if t == nil {
		t = &partitionState{epoch: v.epoch}
		u.mu.states[v.id] = t
	}
	if t.epoch != v.epoch { // the log may have been truncated under another leader
		t.epoch, t.spans = v.epoch, nil
	}
	change(t)
	return *t
}

// recordScan records the result of a scan: whether an upload is due, and the error that keeps it
// from starting, if any.
func (t *partitionState) recordScan(now time.Time, due bool, err error) {
	if !due {
		t.dueSince = time.Time{}
		t.recordSuccess()
		return
	}
	t.dueSince = cmp.Or(t.dueSince, now)
	if err != nil {
		t.err, t.failingSince = err, cmp.Or(t.failingSince, now)
	}
}

// recordJobEnd records the outcome of a job. After failures, the backoff before the next job grows
// from one interval to sixteen, with jitter.
func (t *partitionState) recordJobEnd(now time.Time, j *job, err error, interval time.Duration) {
	switch {
	case err != nil:
		backoff := timeutil.Backoff{First: interval, Max: 16 * interval, Jitter: true}.Delay(t.failures)
		t.err, t.failingSince = err, cmp.Or(t.failingSince, now)
		t.failures, t.retryAt = t.failures+1, now.Add(backoff)
	case j.complete:
		t.dueSince = time.Time{}
		if len(j.dataObjects) > 0 {
			t.waitingSince = time.Time{}
		}
		fallthrough
	case j.committed:
		t.recordSuccess()
	}
}

func (t *partitionState) recordSuccess() {
	t.err, t.failures, t.failingSince, t.retryAt = nil, 0, time.Time{}, time.Time{}
}

// since returns the time that has passed since t, which is always positive, or 0 if t is the zero
// time.
func since(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return max(1, time.Since(t))
}
