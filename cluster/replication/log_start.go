package replication

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

// Only a leader raises a partition's log start offset, for retention or for DeleteRecords. Each log
// records how far its start was raised in this way, as its agreed log start offset. The highest
// agreed offset counts, whichever replica has it, because a follower may have received a later
// value from the previous leader than the new leader has.
//
// A log start offset above the agreed one cannot be trusted. Kafka and older releases let each
// replica delete records according to its own settings and clock, so such a log may be missing
// records. The replica that still has them checks whether retention would keep them. If it would:
//
//   - A leader makes the follower rebuild its log.
//   - A follower takes over the leadership. If it has been ineligible, it may instead have missed a
//     DeleteRecords request, so it adopts the leader's offset, but quarantines the records first.
//
// From the phase PhaseFollowing on, a follower adopts every log start offset of its leader.

// LogStartInspector examines the oldest records of a replica's own log. Its methods may read the
// disk.
type LogStartInspector interface {
	// RetentionKeepsAny reports whether retention would keep any record in the offset range
	// [from, to), in a partition that ends at end.
	RetentionKeepsAny(from, to, end int64) (bool, error)
	// IsInsideBatch reports whether an offset lies inside a batch. Only DeleteRecords sets the log
	// start to such an offset.
	IsInsideBatch(offset int64) bool
}

// LogStartDecision is a leader's decision about a follower's log start offset. It applies only if
// the logs match.
type LogStartDecision struct {
	AdoptOffset int64 // the leader raises its own log start to this offset
	MustRebuild bool  // the follower must rebuild its log, and its fetch does not count
	Wait        bool  // the follower gets the failure FetchFailureLeaderUnavailable
}

// CheckFollowerLogStart compares a follower's log start offset with that of the leader's log, which
// ended at epochStart when the leadership began.
func CheckFollowerLogStart(
	x FollowerFetchState, q FetchRequest, eligible bool, epochStart int64, log LogState, inspector LogStartInspector,
) (v LogStartDecision) {
	// After a metadata recovery, even an ISR member may have deleted offsets that are in use again.
	eligible = eligible && x.AgreedStart <= epochStart
	// An empty log matches any other. Its start offset may predate a data loss, after which the
	// offsets were assigned to new records.
	if eligible || q.LastEpoch >= 0 {
		v.AdoptOffset = x.AgreedStart
	}
	if q.LastEpoch >= 0 && x.LogStart > v.AdoptOffset && inspector.IsInsideBatch(x.LogStart) { // a trim by Kafka or an earlier release
		v.AdoptOffset = x.LogStart
	}
	switch from, to := max(log.Start, v.AdoptOffset), max(x.LogStart, x.AgreedStart); {
	case to <= from:
	case log.Archive.Tiered: // no release lets the followers of a tiered topic raise their log start independently
		v.MustRebuild = x.AgreedStart > from
	case log.RetentionUnknown:
		v.Wait = true
	default:
		retained, err := inspector.RetentionKeepsAny(from, to, log.End)
		v.MustRebuild = retained && err == nil
	}
	return v
}

// RecordFollowerLogStart records LogStartDecision.AdoptOffset.
func (l *Leader) RecordFollowerLogStart(offset int64) { l.adoptedStart = max(l.adoptedStart, offset) }

// TargetLogStart returns the offset to which the caller raises the log start. It can rise with the
// high watermark.
func (l *Leader) TargetLogStart() int64 { return min(l.adoptedStart, l.hw) }

// startComparison is the result of comparing a follower's log start offset with the leader's.
type startComparison struct {
	state   startState
	missing incomplete.Range // with leaderMaybeMissingOld, the records that only the follower has
}

type startState uint8

const (
	startAccepted         startState = iota // the follower adopts the leader's log start offset
	startRetentionUnknown                   // the offsets differ, and the effective retention is not known yet
	followerMissingOld                      // the follower is missing records that retention keeps
	leaderMissingOld                        // the leader is missing such records
	leaderMaybeMissingOld                   // the leader has lost them, or has trimmed them while the follower was ineligible
)

// compareStarts compares the two log start offsets, and may read the disk. The parameter quarantine
// holds the records that are quarantined in any case.
func (f *Follower) compareStarts(a FetchResponse, log LogState, end endComparison, quarantine QuarantineRange) startComparison {
	missing := f.oldRecordsMissingOnLeader(a, log)
	switch {
	case log.RetentionUnknown && !missing.Empty():
		return startComparison{state: startRetentionUnknown}
	case end.state == endMatches && a.MustRebuild:
		return startComparison{state: followerMissingOld}
	case missing.Empty() || !quarantine.Empty() && quarantine.From <= missing.From || f.hasExpired(missing, a):
		return startComparison{state: startAccepted}
	// DeleteRecords waits for the ISR. It does not wait for the ELR, but it would have raised the
	// agreed log start offset.
	case !f.leftISR || !f.leftELR:
		return startComparison{state: leaderMissingOld}
	}
	return startComparison{leaderMaybeMissingOld, missing}
}

// extendQuarantine extends a QuarantineRange to the old records that the leader may have lost.
func (f *Follower) extendQuarantine(quarantine QuarantineRange, missing incomplete.Range, log LogState) QuarantineRange {
	quarantine.Range = incomplete.Range{From: missing.From, To: log.End}
	if quarantine.Loss == (incomplete.Loss{}) && !f.oftenTrimmed {
		quarantine.Loss = incomplete.Loss{Range: missing, Reason: "the leader was missing old records that had not expired yet (this " +
			"is not a loss if they were deleted on purpose, with DeleteRecords or kctl topic trim)"}
	}
	return quarantine
}

// IsTopicOftenTrimmed returns the value of PartitionView.OftenTrimmed. A mirror topic follows the
// log start offset of its source, and Kafka Streams trims its repartition topics, for which it
// turns retention off.
func IsTopicOftenTrimmed(im *metadata.Image, topic string, m *metadata.Partition) bool {
	own := im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})
	return m.Ingest != nil || own["retention.ms"] == "-1"
}

// oldRecordsMissingOnLeader returns the follower's records between the leader's agreed log start
// offset and its actual one. The range is empty if the follower can adopt the leader's offset
// without a check.
func (f *Follower) oldRecordsMissingOnLeader(a FetchResponse, log LogState) incomplete.Range {
	r := incomplete.Range{From: max(log.Start, a.AgreedStart), To: min(a.LogStart, log.End)}
	followed := f.phase == PhaseFollowing || log.LastEpoch == a.Request.Epoch
	if r.Empty() || followed || log.Archive.Tiered || f.o.StartInspector.IsInsideBatch(r.To) {
		return incomplete.Range{}
	}
	return r
}

func (f *Follower) hasExpired(r incomplete.Range, a FetchResponse) bool {
	retained, err := f.o.StartInspector.RetentionKeepsAny(r.From, r.To, max(a.HighWatermark, a.LeaderEnd))
	return err == nil && !retained
}

// newAgreedStart returns the value of FollowerAction.AgreedStart. If the follower has already
// reached the leader's log start offset, that offset counts as agreed only as far as it does on the
// leader. The exception is an offset inside a batch, which must come from DeleteRecords.
func (a FetchResponse) newAgreedStart(log LogState) int64 {
	if a.LogStart > log.Start || a.FirstBase < a.LogStart && a.LogStart < a.FirstEnd {
		return a.LogStart
	}
	return min(a.LogStart, a.AgreedStart)
}
