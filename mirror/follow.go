package mirror

import (
	"errors"
	"fmt"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// A copying leader follows its source as a consumer, and a consumer is not told when the source
// loses records. A replica would truncate to its leader. A mirror must not: its records may be the
// last copy. So a Follower verifies that its log is a prefix of the source's before the first fetch
// and in every new epoch of the source, and fails the partition otherwise:
//
//	checking   OffsetForLeaderEpoch says where the log's last epoch ends at the source (KIP-320).
//	comparing  The log's last record is fetched again and compared. Epochs alone miss a source with
//	           old message formats, and a topic without an id that was created again.
//	copying    Batches are appended. Each fetch names the epoch that was checked.
type phase int8

const (
	checking phase = iota
	comparing
	copying
)

// LogState is the local log of a copying leader.
type LogState struct {
	Start, End, HighWatermark int64
	LastEpoch                 int32 // of the last batch; -1 for none
	Compacted                 bool
	DeleteRetention           time.Duration // delete.retention.ms
}

// LocalLog is what a Follower reads. Only State is called for every response. After an error
// the step is repeated.
type LocalLog interface {
	State() LogState
	// EndOf returns the largest epoch at or below the given one, and its end; -1, -1 for none.
	EndOf(epoch int32) (found int32, end int64, err error)
	// Last returns the last batch of a log that is not empty.
	Last() (batch.Batch, error)
	// LastAppend returns when a batch was last written, also before a restart.
	LastAppend() time.Time
}

// Follower decides what one partition asks its source, and what becomes of the answers. It lives
// for one local leadership. Nothing in it must survive: the log's end is the progress.
type Follower struct {
	grace time.Duration
	phase phase
	// sourceEpoch is the source's leader epoch, which fences every request; -1 if it has none.
	sourceEpoch int32
	search      search
	// outOfRangeAt is the offset that the source last called out of range; -1 for none.
	outOfRangeAt int64
	// checkedStart is the source's log start at the last check. Fetches begin there if the log ends
	// below.
	checkedStart int64
	// firstStart is the source's first log start if nothing had been copied by then, or 0. Records below
	// it were gone before the mirror began, so they are not missed.
	firstStart int64
	// startWhileEmpty is a log start of the source that was seen while the local log was empty.
	startWhileEmpty int64
	// After an absence of that length, a gap below tombstoneRiskBelow may have held a tombstone.
	idleFor            time.Duration
	tombstoneRiskBelow int64
	source             sourceEnds
}

// search is the state of a check that takes several rounds (KIP-279).
type search struct {
	// below is the highest epoch that both logs may still share; -1 in the first round.
	below int32
	// suspectedAt is where the log diverges if the comparison finds an older epoch; -1 for no
	// suspicion.
	suspectedAt int64
	// staleSince is when the source's epoch was first seen below the log's; zero if it is not.
	staleSince time.Time
}

// NewFollower returns a follower that has not checked its log. A source that seems to have gone
// back in time is given grace to correct its metadata.
func NewFollower(grace time.Duration) *Follower {
	return &Follower{grace: grace, sourceEpoch: -1, outOfRangeAt: -1, search: search{below: -1, suspectedAt: -1}}
}

// SetSourceEpoch takes the leader epoch from the source's metadata. A new one needs a new check.
func (f *Follower) SetSourceEpoch(epoch int32) {
	if epoch != f.sourceEpoch {
		f.sourceEpoch, f.outOfRangeAt = epoch, -1
		f.Recheck()
	}
}

// Recheck makes the next request a check. Call it after any error or lost connection: the source
// may have restarted and lost records without an election.
func (f *Follower) Recheck() { f.phase, f.search.below, f.search.suspectedAt = checking, -1, -1 }

// Verified reports whether the log is known to be a prefix of the source's.
func (f *Follower) Verified() bool { return f.phase == copying }

// Request is what a partition asks the source's leader.
type Request struct {
	// Check asks for the end of Epoch (unless that is -1), then for the log start and the high
	// watermark. Otherwise the request is a fetch.
	Check       bool
	Epoch       int32
	From        int64 // of a fetch
	SourceEpoch int32 // the current leader epoch of each request
}

// Next returns the request to send.
func (f *Follower) Next(log LogState) Request {
	q := Request{Epoch: -1, SourceEpoch: f.sourceEpoch}
	switch f.phase {
	case checking:
		q.Check, q.From = true, log.End
		if log.Start < log.End {
			q.Epoch = min(log.LastEpoch, f.sourceEpoch)
		}
		if f.search.below >= 0 {
			q.Epoch = min(q.Epoch, f.search.below)
		}
	case comparing:
		q.From = log.End - 1
	case copying:
		q.From = max(log.End, f.checkedStart)
	}
	return q
}

// Step is the reaction to a response. Afterwards the shell sends the next request.
type Step struct {
	// Batches are to be appended. They may be a part of the response's bytes. If the append fails,
	// the next request asks for them again.
	Batches []byte
	// Epoch is the highest leader epoch in Batches. The partition's must be raised above it first.
	Epoch int32
	// Missed is the number of offsets before Batches that the source deleted before they were
	// copied. It counts once the append has succeeded.
	Missed int64
	// Failure ends the copying. It must be recorded, because a later check may not find it again.
	Failure *Failure
	// Wait says why the next request should follow only after a pause. Batches come first.
	Wait error
}

// FailureReason says why a partition cannot follow its source.
type FailureReason string

// The reasons.
const (
	// Diverged: the log has records that the source has lost or replaced.
	Diverged FailureReason = "diverged"
	// SourceDeleted: the source's topic was deleted, or has another id.
	SourceDeleted FailureReason = "deleted"
	// TombstonesMissed: the source may have removed tombstones before they were copied.
	TombstonesMissed FailureReason = "tombstones"
)

// Failure is what an operator needs to recover a partition.
type Failure struct {
	Reason FailureReason
	// At is where the log must be truncated to follow the source again.
	At int64
	// Anew says that no part of the log can be kept.
	Anew bool
	Text string // a clause for people
}

// CheckResponse is the source's answer to a check.
type CheckResponse struct {
	To         Request
	Epoch      int32 // the largest at or below To.Epoch; -1 if the source does not know
	EpochEnd   int64
	Start, End int64 // log start and high watermark, read after the epoch's end
}

// errSourceBehind is the reason to wait while the source names an epoch older than the log's.
var errSourceBehind = errors.New("the source's leader epoch is older than the copied records")

// maxStaleEpochs is less than the jump of the epochs at the end of a copy, and more than a stale
// leader is ever behind.
const maxStaleEpochs = 5000

// Checked reacts to the answer to a check.
func (f *Follower) Checked(now time.Time, r CheckResponse, local LocalLog) Step {
	log := local.State()
	if r.To != f.Next(log) {
		return Step{}
	}
	if f.waitsForStaleLeader(now, log) {
		return Step{Wait: errSourceBehind}
	}
	if log.Start == log.End && f.sourceEpoch >= 0 && log.LastEpoch > f.sourceEpoch {
		return diverged(log.Start, log, "the source is at leader epoch %d, and this copy at %d",
			f.sourceEpoch, log.LastEpoch)
	}
	shared, again, err := f.sharedEnd(r, log, local)
	switch {
	case err != nil || again:
		return Step{Wait: err}
	case shared < log.End:
		return diverged(shared, log, replacedFrom, shared)
	case f.outOfRangeAt > r.End && f.outOfRangeAt >= r.Start && log.End > r.End:
		return diverged(r.End, log, "the source ends at offset %d, and this copy at %d", r.End, log.End)
	}
	if !f.source.known && log.End == 0 {
		f.firstStart = r.Start
	}
	f.phase, f.outOfRangeAt, f.checkedStart = comparing, -1, r.Start
	if log.Start == log.End || log.End <= r.Start { // no record is on both sides
		f.phase = copying
	}
	f.observe(now, r.Start, r.End, log)
	if r.Start < r.End || r.Start <= log.End {
		return Step{}
	}
	a := f.arrival(log, r.End) // the source is empty, so no batch will cover the gap
	a.fill(r.Start)
	return f.deliver(now, &a, log, local)
}

// waitsForStaleLeader reports whether the source's epoch is below the log's last one for a reason
// that may pass: a deposed leader answers, and the metadata came from a broker as stale as it.
func (f *Follower) waitsForStaleLeader(now time.Time, log LogState) bool {
	if f.sourceEpoch < 0 || f.sourceEpoch >= log.LastEpoch || log.LastEpoch-f.sourceEpoch > maxStaleEpochs {
		f.search.staleSince = time.Time{}
		return false
	}
	if f.search.staleSince.IsZero() {
		f.search.staleSince = now
	}
	return now.Sub(f.search.staleSince) < f.grace
}

// sharedEnd returns up to where the epochs of both logs agree. again says that the source has
// named an epoch that this log lacks, and must be asked about an earlier one.
func (f *Follower) sharedEnd(r CheckResponse, log LogState, local LocalLog) (end int64, again bool, err error) {
	switch {
	case f.sourceEpoch < 0 || log.LastEpoch < 0:
		return log.End, false, nil
	case r.Epoch < 0 && r.To.Epoch >= 0 && r.To.Epoch < log.LastEpoch:
		return log.Start, false, nil
	case r.Epoch < 0 || r.To.Epoch < 0: // the comparison decides
		return log.End, false, nil
	case r.Epoch >= log.LastEpoch && (r.EpochEnd >= log.End || log.End <= r.Start):
		return log.End, false, nil
	}
	if r.Epoch < log.LastEpoch {
		found, end, err := local.EndOf(r.Epoch)
		switch {
		case err != nil:
			return 0, false, err
		case log.Compacted && r.To.Epoch == log.LastEpoch && r.EpochEnd >= log.End:
			// A replica that copied a compacted log knows only the epochs whose records were left.
			f.search.suspectedAt = max(end, log.Start)
			return log.End, false, nil
		case found < 0:
			return log.Start, false, nil
		case found < min(r.Epoch, r.To.Epoch):
			f.search.below = found
			return 0, true, nil
		}
		return min(end, r.EpochEnd), false, nil
	}
	// An empty batch that covers a gap at the end carries the epoch before the gap, not the
	// source's.
	last, err := local.Last()
	if err != nil {
		return 0, false, err
	}
	if isFiller(last) && r.EpochEnd >= last.BaseOffset() {
		return log.End, false, nil
	}
	return r.EpochEnd, false, nil
}

// isFiller tells a batch.Empty from a batch that compaction has emptied, which keeps its timestamp.
func isFiller(b batch.Batch) bool { return b.RecordCount() == 0 && b.MaxTimestamp() < 0 }

const replacedFrom = "the source has lost or replaced the records from offset %d on"

func diverged(at int64, log LogState, format string, args ...any) Step {
	at = max(at, log.Start)
	// On any replica of either side, compaction may have dropped earlier records because of later
	// values or markers that are lost now.
	anew := at == log.Start || log.Compacted
	return Step{Failure: &Failure{Reason: Diverged, At: at, Anew: anew, Text: fmt.Sprintf(format, args...)}}
}
