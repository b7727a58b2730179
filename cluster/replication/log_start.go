package replication

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

// Only a leader raises a partition's log start, by retention or for DeleteRecords. Each log records
// how far its start was raised so, as its agreed start. The highest agreed start counts, whichever
// replica has it: a follower may have heard more of the last leader than the next leader has.
//
// A start above the agreed one proves nothing. Earlier releases let each replica delete by its own
// settings and clock, so such a log may lack records. The replica that still has them decides, by
// whether retention would keep them:
//
//   - A leader has the follower copy its log again.
//   - A follower takes the leadership over. If it was away, it may instead have missed a
//     DeleteRecords, so it follows, but sets the records aside first.
//
// From the phase Following on, a follower takes every start of its leader.

// LogStartInspector answers questions about the oldest records of a replica's own log. They may read the disk.
type LogStartInspector interface {
	// Retains reports whether retention would keep a record from offset from up to to, in a
	// partition that ends at end.
	Retains(from, to, end int64) (bool, error)
	// SplitsBatch reports whether an offset lies inside a batch. Only DeleteRecords puts a start there.
	SplitsBatch(offset int64) bool
}

// LogStartDecision is what a leader makes of a follower's log start. It holds only if the logs match.
type LogStartDecision struct {
	AdoptOffset int64 // the leader raises its own start to this offset
	MustRebuild bool  // the follower must copy the log again, and its fetch does not count
	Wait        bool  // the follower gets the failure LeaderUnavailable
}

// CheckFollowerLogStart compares a follower's start with that of the leader's log, which ended at epochStart
// when the leadership began.
func CheckFollowerLogStart(x Fetch, q FetchRequest, eligible bool, epochStart int64, log LogState, inspector LogStartInspector) (v LogStartDecision) {
	// After a recovery, even a member of the ISR may have deleted offsets that are in use again.
	eligible = eligible && x.AgreedStart <= epochStart
	// An empty log matches any other. Its start may be from before a loss, after which the offsets
	// were given to new records.
	if eligible || q.LastEpoch >= 0 {
		v.AdoptOffset = x.AgreedStart
	}
	if q.LastEpoch >= 0 && x.LogStart > v.AdoptOffset && inspector.SplitsBatch(x.LogStart) { // a trim by Kafka or an earlier release
		v.AdoptOffset = x.LogStart
	}
	switch from, to := max(log.Start, v.AdoptOffset), max(x.LogStart, x.AgreedStart); {
	case to <= from:
	case log.Archive.Tiered: // no release has let its followers raise their start by themselves
		v.MustRebuild = x.AgreedStart > from
	case log.RetentionUnknown:
		v.Wait = true
	default:
		retained, err := inspector.Retains(from, to, log.End)
		v.MustRebuild = retained && err == nil
	}
	return v
}

// AdoptStart records LogStartDecision.AdoptOffset.
func (l *Leader) AdoptStart(offset int64) { l.adoptedStart = max(l.adoptedStart, offset) }

// AdoptedStart returns the offset to which the caller raises the log start. It can rise with the
// high watermark.
func (l *Leader) AdoptedStart() int64 { return min(l.adoptedStart, l.hw) }

// startComparison says how the start of a follower's log stands to the leader's.
type startComparison struct {
	state   startState
	missing incomplete.Range // with leaderMaybeMissingOld, the records that only the follower has
}

type startState uint8

const (
	startAccepted         startState = iota // the follower takes the leader's start
	startRetentionUnknown                   // the starts differ, and the retention in force is not known yet
	followerMissingOld                      // the follower lacks records that retention keeps
	leaderMissingOld                        // the leader lacks such records
	leaderMaybeMissingOld                   // it lacks them, or has trimmed them while the follower was away
)

// compareStarts may read the disk. keep has the records that are set aside anyway.
func (f *Follower) compareStarts(a FetchResponse, log LogState, end endComparison, quarantine QuarantineRange) startComparison {
	missing := f.oldRecordsMissingOnLeader(a, log)
	switch {
	case log.RetentionUnknown && !missing.Empty():
		return startComparison{state: startRetentionUnknown}
	case end.state == endMatches && a.MustRebuild:
		return startComparison{state: followerMissingOld}
	case missing.Empty() || !quarantine.Empty() && quarantine.From <= missing.From || f.hasExpired(missing, a):
		return startComparison{state: startAccepted}
	// DeleteRecords waits for the ISR. It does not wait for the ELR, but its agreed start would show.
	case !f.leftISR || !f.leftELR:
		return startComparison{state: leaderMissingOld}
	}
	return startComparison{leaderMaybeMissingOld, missing}
}

// extendQuarantine extends a Keep to the old records that a doubted leader lacks.
func (f *Follower) extendQuarantine(quarantine QuarantineRange, missing incomplete.Range, log LogState) QuarantineRange {
	quarantine.Range = incomplete.Range{From: missing.From, To: log.End}
	if quarantine.Loss == (incomplete.Loss{}) && !f.oftenTrimmed {
		quarantine.Loss = incomplete.Loss{Range: missing, Reason: "the leader was missing old records that had not expired yet (this " +
			"is not a loss if they were deleted on purpose, with DeleteRecords or kctl topic trim)"}
	}
	return quarantine
}

// OftenTrimmed returns View.OftenTrimmed. A mirror follows its source's start, and Kafka Streams
// trims its repartition topics, for which it turns retention off.
func OftenTrimmed(im *metadata.Image, topic string, m *metadata.Partition) bool {
	own := im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})
	return m.Ingest != nil || own["retention.ms"] == "-1"
}

// oldRecordsMissingOnLeader returns the follower's records that the leader lacks above its agreed start.
func (f *Follower) oldRecordsMissingOnLeader(a FetchResponse, log LogState) incomplete.Range {
	r := incomplete.Range{From: max(log.Start, a.AgreedStart), To: min(a.LogStart, log.End)}
	followed := f.phase == Following || log.LastEpoch == a.Request.Epoch
	if r.Empty() || followed || log.Archive.Tiered || f.o.StartInspector.SplitsBatch(r.To) {
		return incomplete.Range{}
	}
	return r
}

func (f *Follower) hasExpired(r incomplete.Range, a FetchResponse) bool {
	retained, err := f.o.StartInspector.Retains(r.From, r.To, max(a.HighWatermark, a.LeaderEnd))
	return err == nil && !retained
}

// newAgreedStart returns Action.AgreedStart. A start that the follower has already is agreed only as
// far as the leader's is, unless it lies inside a batch and so comes from DeleteRecords.
func (a FetchResponse) newAgreedStart(log LogState) int64 {
	if a.LogStart > log.Start || a.FirstBase < a.LogStart && a.LogStart < a.FirstEnd {
		return a.LogStart
	}
	return min(a.LogStart, a.AgreedStart)
}
