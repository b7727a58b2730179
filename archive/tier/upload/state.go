package upload

import (
	"cmp"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/tick"
)

// partitionState is what the uploader remembers of a partition between scans. None of it needs to survive.
type partitionState struct {
	epoch metadata.LeaderEpoch
	job   chan struct{} // closed when the running job ends; nil without one

	// spans are the waiting records as last measured. They are replaced, never changed.
	spans []archive.Span

	// These are zero unless records wait, an upload is due, or uploads fail.
	waitingSince, dueSince, failingSince time.Time

	err      error
	failures int // of jobs in a row
	retryAt  time.Time
}

// partitionState changes a partition's track under the lock, and returns a copy.
func (u *Uploader) updateState(v *view, change func(*partitionState)) partitionState {
	u.mu.Lock()
	defer u.mu.Unlock()
	t := u.mu.states[v.id]
	if t == nil {
		t = &partitionState{epoch: v.epoch}
		u.mu.states[v.id] = t
	}
	if t.epoch != v.epoch { // the log may have been truncated in between
		t.epoch, t.spans = v.epoch, nil
	}
	change(t)
	return *t
}

// decided records whether work is due, and what keeps a job from starting.
func (t *partitionState) decided(now time.Time, due bool, err error) {
	if !due {
		t.dueSince = time.Time{}
		t.succeeded()
		return
	}
	t.dueSince = cmp.Or(t.dueSince, now)
	if err != nil {
		t.err, t.failingSince = err, cmp.Or(t.failingSince, now)
	}
}

// ended records the outcome of a job. Retries back off from one interval to sixteen, with jitter.
func (t *partitionState) ended(now time.Time, j *job, err error, interval time.Duration) {
	switch {
	case err != nil:
		pause := tick.Backoff{First: interval, Max: 16 * interval, Jitter: true}.Pause(t.failures)
		t.err, t.failingSince = err, cmp.Or(t.failingSince, now)
		t.failures, t.retryAt = t.failures+1, now.Add(pause)
	case j.complete:
		t.dueSince = time.Time{}
		if len(j.pieces) > 0 {
			t.waitingSince = time.Time{}
		}
		fallthrough
	case j.committed:
		t.succeeded()
	}
}

func (t *partitionState) succeeded() {
	t.err, t.failures, t.failingSince, t.retryAt = nil, 0, time.Time{}, time.Time{}
}

// since is 0 for the zero time.
func since(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return max(1, time.Since(t))
}
