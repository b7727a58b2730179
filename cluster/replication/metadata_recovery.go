package replication

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

// After `kctl cluster recover`, elections and ISR changes may have been lost in the metadata
// rollback. The jump in the leader epochs shows which records predate the recovery. For those
// records, three assumptions of replication do not hold:
//
//  1. The leader may be missing committed records, so a follower quarantines whatever it drops
//     (quarantine.go).
//  2. An ISR member may have committed records that differ from the leader's. The member truncates
//     them, unless its log merely extends the leader's and the leader has not appended since.
//  3. A leader epoch may have been assigned twice, so logs can differ although their epochs and
//     offsets are equal. A follower therefore compares batches with its leader before its first
//     fetch.

// recoveryEpochGap is the distance between two leader epochs that indicates a metadata recovery. It
// is less than the jump that a recovery makes, because a log may have epochs that were lost in the
// metadata rollback.
const recoveryEpochGap = metadata.MinRecoveryEpochJump / 2

// repeatedRecoveryEpochGap is the distance that suggests a second recovery of the same metadata,
// whose jump is only a little larger than the first one's. A series of ordinary elections looks the
// same, so this distance only makes a follower quarantine what it drops.
const repeatedRecoveryEpochGap = 50

func recoveredBetween(earlier, later metadata.LeaderEpoch) bool {
	return earlier >= 0 && later-earlier >= recoveryEpochGap
}

// PredatesRecovery reports whether the log's last batch is from before a metadata recovery.
func (f *Follower) PredatesRecovery(log LogState) bool {
	return !log.Ingesting && recoveredBetween(log.LastEpoch, f.Epoch)
}

// supersedes reports whether this log has records from after a metadata recovery, while the
// follower's last batch is from before it. Those records may be acknowledged, so that follower must
// not become the leader.
func (l *Leader) supersedes(f *follower) bool {
	last := l.verification.lastEpoch
	if l.end > l.epochStart {
		last = l.view.LeaderEpoch
	}
	return !l.view.Ingesting && recoveredBetween(f.lastEpoch, last)
}

// AllFollowersMatched reports whether every follower has shown that its log is a prefix of this one. Until
// then, an append may supersede a longer log.
func (l *Leader) AllFollowersMatched() bool {
	return !slices.ContainsFunc(l.followers, func(f follower) bool { return f.end < 0 })
}

// LogSample describes a log and its batch at one offset.
type LogSample struct {
	Start, LocalStart, End int64
	Epoch                  metadata.LeaderEpoch // of the offset; -1 if that is unknown
	// Batch has the offsets of the batch that holds the offset, or else of the next one. It is empty
	// if the disk has neither.
	Batch     incomplete.Range
	Producer  int64
	CRC       uint32
	Rewritten bool // compaction has changed the batch, so its CRC cannot be compared
}

// LogSampler reads a LogSample of one log.
type LogSampler func(offset int64) (LogSample, error)

// batchComparison holds what the samples of a follower and its leader have shown so far.
type batchComparison struct {
	own, leader  LogSampler
	mine, theirs LogSample // the latest ones
	conflict     bool      // a difference was found that compaction does not explain
	err          error
}

// matches reports whether the leader has the follower's batch at or after an offset.
func (c *batchComparison) matches(offset int64) bool {
	if c.mine, c.err = c.own(offset); c.err != nil {
		return false
	}
	if c.theirs, c.err = c.leader(max(offset, c.mine.Batch.From)); c.err != nil || c.mine.Batch.Empty() {
		return false
	}
	a, b := c.mine, c.theirs
	intact := !a.Rewritten && !b.Rewritten
	overlap := max(a.Batch.From, b.Batch.From) < min(a.Batch.To, b.Batch.To)
	otherEpoch := a.Batch.From <= offset && b.Epoch >= 0 && a.Epoch != b.Epoch
	same := a.Batch == b.Batch && a.Producer == b.Producer && !otherEpoch && (!intact || a.CRC == b.CRC)
	c.conflict = c.conflict || otherEpoch || !same && intact && overlap
	return same
}

// CompareBatches compares the last batch that the follower and its leader should share. It returns
// ActionFinishComparison if the leader epochs can decide the rest. Otherwise it finds the last
// equal batch, and returns the action that removes the records after it. If those records are
// merely impossible to compare because of compaction, their stray log expires and no loss is
// reported.
func (f *Follower) CompareBatches(log LogState, own, leader LogSampler) (FollowerAction, error) {
	c := batchComparison{own: own, leader: leader}
	same := c.matches(log.End - 1)
	low, high := max(log.Start, log.LocalStart, c.theirs.Start, c.theirs.LocalStart), min(log.End, c.theirs.End)
	if c.err == nil && low < high && high < log.End {
		same = c.matches(high - 1)
	}
	hasNone := c.mine.Batch.Empty() || c.mine.Batch.From >= high
	if c.err != nil || same || low >= high || hasNone || !c.conflict && log.Eligible {
		return FollowerAction{Kind: ActionFinishComparison}, c.err
	}
	to := min(log.Start, c.theirs.Start) // if no batch is shared, then neither is the log start
	for low < high && c.err == nil {
		if middle := low + (high-low)/2; c.matches(middle) {
			low, to = c.mine.Batch.To, c.mine.Batch.To
		} else {
			high = middle
		}
	}
	a := FetchResponse{LogStart: c.theirs.Start}
	end := f.divergedAt(to, a, log)
	quarantine := a.rangeToQuarantine(end, log, log.End)
	if !c.conflict {
		quarantine.Loss = incomplete.Loss{}
	}
	return f.decide(a, log, end, startComparison{state: startAccepted}, quarantine), c.err
}
