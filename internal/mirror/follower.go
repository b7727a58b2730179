package mirror

import (
	"errors"
	"fmt"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/incomplete"
)

// The local leader of a mirror partition reads the source as a consumer, and a consumer is not
// notified when the source loses records. A replica would truncate its log to match its leader. A
// mirror must not, because its records may be the last copy. A Follower therefore verifies that the
// local log is a prefix of the source's, before the first fetch and in every new leader epoch of
// the source, and fails the partition if it is not. It goes through these phases:
//
//   - checking: OffsetForLeaderEpoch returns where the log's last epoch ends at the source
//     (KIP-320).
//   - comparing: The log's last record is fetched again and compared. Epochs alone cannot detect
//     divergence at a source with old message formats, or in a recreated topic that has no id.
//   - copying: Batches are appended. Each fetch specifies the epoch that was checked.
type phase int8

const (
	checking phase = iota
	comparing
	copying
)

// LogState describes the local log of a mirror partition that this broker leads.
type LogState struct {
	Start, End, HighWatermark int64
	LastEpoch                 int32         // the leader epoch of the last batch; -1 for none
	Compacted                 bool          // according to the topic's current cleanup policy
	CompactedTo               int64         // how far an earlier policy may have compacted the log; see CompactedTo
	DeleteRetention           time.Duration // delete.retention.ms
	Retention                 Retention
	Bytes                     int64        // the log's size; math.MaxInt64 if some segments are only in the object store
	Stable                    int64        // the last stable offset, read after HighWatermark
	StaleKeyRisk              StaleKeyRisk // the value stored in the metadata
	Fork                      metadata.DivergencePoint
	Holes                     incomplete.Range // spans the offsets that were lost in repairs
	Corrupt                   bool             // the log has unreadable records, which a repair will turn into a hole
}

// LocalLog is the local partition's log as a Follower reads it. Only State is called for every
// response. If another method fails, the Follower asks its caller to wait and try again.
type LocalLog interface {
	State() LogState
	// EndOf returns the log's largest leader epoch at or below the given one, and the offset at which
	// that epoch ends. It returns -1, -1 if there is no such epoch.
	EndOf(epoch int32) (found int32, end int64, err error)
	// Last returns the last batch of a log that is not empty.
	Last() (batch.Batch, error)
	// BatchAt returns the batch that has an offset of the log, or else the next one.
	BatchAt(offset int64) (batch.Batch, error)
	// LastAppend returns when a batch was last written, also before a restart.
	LastAppend() time.Time
	// OpenTxns returns the transactions that are open at the end of the log.
	OpenTxns() ([]OpenTxn, error)
	// Read reads at an offset, with the isolation level read_committed or read_uncommitted.
	Read(from int64, committed bool) (LogPage, error)
}

// Follower is the state machine of one mirror partition. It decides which request to send to the
// source next, and how to handle each response. It exists for one leader epoch of the local
// partition. Only its StaleKeyRisk needs to be stored, because a new Follower resumes from the end
// of the local log.
type Follower struct {
	// grace is how long the source may report a leader epoch that is too old before that counts as a
	// divergence.
	grace time.Duration
	phase phase
	// sourceEpoch is the partition's current leader epoch at the source; -1 if the source has no
	// epochs. Every request includes it, so that a leader in another epoch rejects the request.
	sourceEpoch int32
	search      commonEpochSearch
	// outOfRangeAt is the fetch offset that the source last rejected as out of range; -1 for none.
	outOfRangeAt int64
	// checkedStart is the source's log start at the last check. If the local log ends below that
	// offset, fetches begin at checkedStart.
	checkedStart int64
	// initialStart is the source's log start offset at the first check if nothing had been copied
	// by then, and otherwise 0. Records below it were deleted before mirroring began, so they do
	// not count as missed.
	initialStart int64
	// startWhileEmpty is the highest log start of the source that was seen while the local log was
	// empty. The local log has no records below it, so its start may move there without a delay.
	startWhileEmpty int64
	// filledFrom is where the unverified filler batches at the end of the local log begin, or
	// noFillers.
	filledFrom    int64
	holes         *HoleCheck // nil until the hole check has begun
	holesVerified bool
	gaps          gapState
	source        sourceEnds
	oldest        oldestRecords
}

// commonEpochSearch is the state of the search for the last leader epoch that the local log and the
// source share. The search can take several requests (KIP-279).
type commonEpochSearch struct {
	// below is the highest leader epoch that the two logs may still share; -1 before the first
	// response.
	below int32
	// suspectedAt is the offset at which the logs diverge if the comparison of the last record finds
	// an older leader epoch at the source; -1 if no divergence is suspected.
	suspectedAt int64
	// staleSince is when the source first reported a leader epoch below that of the local log's last
	// batch; zero while it does not.
	staleSince time.Time
}

// NewFollower returns a follower that has yet to check the local log against the source. If the
// source reports a leader epoch that is too old, the metadata may only be stale, so the follower
// waits for the grace period before it fails the partition.
func NewFollower(grace time.Duration) *Follower {
	return &Follower{
		grace: grace, sourceEpoch: -1, outOfRangeAt: -1, search: commonEpochSearch{below: -1, suspectedAt: -1},
		gaps: gapState{txnBatches: map[int64]fetchedTxnBatch{}}, filledFrom: noFillers,
	}
}

// SetSourceEpoch sets the leader epoch from the source's metadata. If the epoch has changed, the
// local log is checked against the source again.
func (f *Follower) SetSourceEpoch(epoch int32) {
	if epoch != f.sourceEpoch {
		f.sourceEpoch, f.outOfRangeAt = epoch, -1
		f.ScheduleDivergenceCheck()
	}
}

// ScheduleDivergenceCheck makes the follower verify the local log against the source again before
// it copies more. Call it after any error or lost connection, because the source may have restarted
// and lost records without an election.
func (f *Follower) ScheduleDivergenceCheck() {
	f.phase, f.search.below, f.search.suspectedAt = checking, -1, -1
}

// IsLogVerified reports whether the local log is known to be a prefix of the source's log.
func (f *Follower) IsLogVerified() bool { return f.phase == copying }

// FollowerRequest describes a partition's next request to its leader at the source.
type FollowerRequest struct {
	// Check indicates that the request is a divergence check rather than a fetch. A check requests
	// the end offset of the leader epoch Epoch (unless Epoch is -1), and then the log start offset
	// and the high watermark.
	Check       bool
	Epoch       int32
	From        int64 // the offset to fetch from
	SourceEpoch int32 // the source's current leader epoch, sent with every request
}

// NextRequest returns the request to send.
func (f *Follower) NextRequest(log LogState) FollowerRequest {
	q := FollowerRequest{Epoch: -1, SourceEpoch: f.sourceEpoch}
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
	if !q.Check {
		q.From = min(q.From, max(f.filledFrom, f.checkedStart))
	}
	return q
}

// FollowerStep is what the caller must do after a response of the source, before it sends the next
// request.
type FollowerStep struct {
	// Batches are to be appended to the local log. They may share memory with the response. If the
	// append fails, the next request asks for them again.
	Batches []byte
	// OpenTxns, if not nil, must be run first, and decides whether Batches are appended.
	OpenTxns *OpenTxnCheck
	// Epoch is the highest leader epoch in Batches. The local partition's leader epoch must be raised
	// above it before the append.
	Epoch int32
	// Missed is the number of offsets before Batches that the source deleted before they were
	// copied. It counts once the append has succeeded.
	Missed int64
	// Failure, if not nil, ends the copying of the partition. The caller must store it, because a
	// later check may not detect the same problem again.
	Failure *Failure
	// Wait, if not nil, is the reason to back off before the next request. Batches must still be
	// appended.
	Wait error
}

// FailureReason classifies why a partition cannot follow its source.
type FailureReason string

// The reasons why a partition fails.
const (
	// FailureDiverged: the local log has records that the source has lost or replaced.
	FailureDiverged FailureReason = "diverged"
	// FailureSourceDeleted: the source's topic was deleted, or has another id.
	FailureSourceDeleted FailureReason = "deleted"
	// FailureTombstonesMissed: the local log has a key that the source has deleted, or may have.
	FailureTombstonesMissed FailureReason = "tombstones"
)

// Failure describes why the mirroring of a partition has stopped, and which records `kctl mirror
// recover` must discard.
type Failure struct {
	Reason FailureReason
	// At is where the log must be truncated to follow the source again.
	At int64
	// FromScratch indicates that no part of the local log can be kept, so everything must be copied
	// again.
	FromScratch bool
	Text        string // a human-readable reason, for the status and the log
}

// DivergenceCheckResponse has the source's epoch end offset, log start and high watermark, with
// which the local log is checked for divergence.
type DivergenceCheckResponse struct {
	Request FollowerRequest
	Epoch   int32 // the source's largest epoch at or below Request.Epoch; -1 if unknown
	// EpochEnd is the offset at which Epoch ends at the source.
	EpochEnd   int64
	Start, End int64 // the source's log start and high watermark, read after EpochEnd
	// FirstRetained is the source's first offset whose timestamp is at least the one that
	// RetentionCutoff returned. It is nil if that offset was not requested, or if the source has no
	// such record.
	FirstRetained *int64
	LogAtRequest  *LogState // the state passed to RetentionCutoff, if the log may have changed since
}

// errSourceBehind is the reason to wait while the source reports an epoch older than the log's.
var errSourceBehind = errors.New("the source's leader epoch is older than that of the records already copied")

// maxStaleEpochs distinguishes a stale source leader from a log whose mirroring has ended. A stale
// leader is never this many leader epochs behind, whereas the end of mirroring raises the epoch by
// more than this (metadata.EpochGapAfterIngest).
const maxStaleEpochs = 5000

// HandleDivergenceCheck processes the source's response to a check, and returns the resulting step.
// It ignores the response to an outdated request.
func (f *Follower) HandleDivergenceCheck(now time.Time, r DivergenceCheckResponse, local LocalLog) FollowerStep {
	log := local.State()
	if r.Request != f.NextRequest(log) {
		return FollowerStep{}
	}
	if f.waitsForStaleLeader(now, log) {
		return FollowerStep{Wait: errSourceBehind}
	}
	if log.Start == log.End && f.sourceEpoch >= 0 && log.LastEpoch > f.sourceEpoch {
		return diverged(log.Start, log, "the source is at leader epoch %d, and this copy at %d",
			f.sourceEpoch, log.LastEpoch)
	}
	shared, again, err := f.commonPrefixEnd(r, log, local)
	if err != nil || again {
		return FollowerStep{Wait: err}
	}
	fork, err := endBeforeFork(r, log, local)
	switch shared = min(shared, fork); {
	case err != nil:
		return FollowerStep{Wait: err}
	case shared < log.End:
		return f.oldest.updated(r, log).addTo(withHole(divergedWithin(shared, local, replacedFrom, shared), r, local))
	case f.outOfRangeAt > r.End && f.outOfRangeAt >= r.Start && log.End > r.End:
		return divergedWithin(r.End, local, "the source ends at offset %d, and this copy at %d", r.End, log.End)
	}
	if f.filledFrom, err = fillersAtEnd(max(log.Start, r.Start), log.End, local); err != nil {
		return FollowerStep{Wait: err}
	}
	if !f.source.known && log.End == 0 {
		f.initialStart = r.Start
	}
	f.phase, f.outOfRangeAt, f.checkedStart = comparing, -1, r.Start
	if log.Start == log.End || log.End <= r.Start { // the logs do not overlap, so nothing can be compared
		f.phase = copying
	}
	f.noteSourceOffsets(now, r.Start, r.End, log)
	f.oldest, f.gaps.resumedAt = f.oldest.updated(r, log), now
	if r.Start < r.End || r.Start <= log.End {
		return FollowerStep{}
	}
	a := f.newFetchedBatches(log, r.End) // the source has no records, so only an empty batch can reach its start
	a.fill(r.Start)
	return f.appendStep(now, &a, log, local)
}

// waitsForStaleLeader reports whether the follower should wait because the source's leader epoch is
// below that of the last copied batch. That can be harmless: stale metadata may have led to a
// deposed leader. The wait ends after the grace period.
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

// commonPrefixEnd returns the offset up to which the leader epochs of the local log and the source
// agree. again indicates that the source has returned an epoch that the local log does not have, so
// the check must be repeated for an earlier epoch.
func (f *Follower) commonPrefixEnd(r DivergenceCheckResponse, log LogState, local LocalLog) (end int64, again bool, err error) {
	switch {
	case f.sourceEpoch < 0 || log.LastEpoch < 0:
		return log.End, false, nil
	case r.Epoch < 0 && r.Request.Epoch >= 0 && r.Request.Epoch < log.LastEpoch:
		return log.Start, false, nil
	case r.Epoch < 0 || r.Request.Epoch < 0: // no usable epochs: the last records are compared instead
		return log.End, false, nil
	case r.Epoch >= log.LastEpoch && (r.EpochEnd >= log.End || log.End <= r.Start):
		return log.End, false, nil
	}
	if r.Epoch < log.LastEpoch {
		found, end, err := local.EndOf(r.Epoch)
		switch {
		case err != nil:
			return 0, false, err
		case log.Compacted && r.Request.Epoch == log.LastEpoch && r.EpochEnd >= log.End:
			// The source may simply not know the last epoch: a replica that has replicated a
			// compacted log knows only the epochs that still had records. The record comparison
			// decides.
			f.search.suspectedAt = max(end, log.Start)
			return log.End, false, nil
		case found < 0:
			return log.Start, false, nil
		case found < min(r.Epoch, r.Request.Epoch):
			f.search.below = found
			return 0, true, nil
		}
		return min(end, r.EpochEnd), false, nil
	}
	// The local log may end with an empty batch that fills a gap in the offsets. Such a batch has the
	// leader epoch from before the gap, so it is no divergence if that epoch ends inside it.
	last, err := local.Last()
	if err != nil {
		return 0, false, err
	}
	if last.IsGapFiller() && r.EpochEnd >= last.BaseOffset() {
		return log.End, false, nil
	}
	return r.EpochEnd, false, nil
}

const replacedFrom = "the source has lost or replaced the records from offset %d on"

// divergedWithin is like diverged, for an offset that the source has reported. That offset can lie
// inside a local batch, and a truncation removes the whole batch.
func divergedWithin(at int64, local LocalLog, format string, args ...any) FollowerStep {
	log := local.State()
	if at > log.Start && at < log.End {
		b, err := local.BatchAt(at)
		if err != nil {
			return FollowerStep{Wait: err}
		}
		at = min(at, b.BaseOffset())
	}
	return diverged(at, log, format, args...)
}

func diverged(at int64, log LogState, format string, args ...any) FollowerStep {
	at = max(at, log.Start)
	// A compacted log must be copied again entirely. On any replica of either cluster, compaction
	// may have dropped earlier records because of later values or markers that are now lost. This
	// remains true after a change of the cleanup policy.
	anew := at == log.Start || log.Compacted || at < log.CompactedTo
	return FollowerStep{Failure: &Failure{Reason: FailureDiverged, At: at, FromScratch: anew, Text: fmt.Sprintf(format, args...)}}
}
