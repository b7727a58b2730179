package mirror

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A cutover is the planned end of mirroring, after which clients write to this cluster. It must not
// lose any record, so it ends mirroring only when the source has stopped growing and the mirror
// topics have all its records. Otherwise it waits, and times out at its deadline. Equal end offsets
// at one moment are not sufficient, because a producer may still be running. The source's end
// offsets must therefore stay unchanged for CutoverQuietPeriod, no transaction may be open at the
// source, and the copied records must have been synced to the local disks.
//
// The cutover request is stored in the image. The controller's observations of the source are not
// stored, so a new controller starts observing from the beginning.

const (
	// CutoverQuietPeriod is how long the source's end offsets must stay unchanged before a cutover
	// proceeds.
	CutoverQuietPeriod = 2 * time.Second
	// FreezePropagationDelay is how long a cutover waits after one source broker reports that
	// writes are blocked, so that the setting also reaches the source's other brokers.
	FreezePropagationDelay = 500 * time.Millisecond
	// LateWriteWindow is how long after a cutover the controller checks the source for late writes,
	// which come from producers that were not migrated.
	LateWriteWindow = 24 * time.Hour
)

// TopicPartition identifies a partition, which has the same topic name and number in both clusters.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// ProgressMap has each partition's progress as its local leader reported it. A partition is absent
// if its leader did not respond.
type ProgressMap map[TopicPartition]Progress

// SourcePartitionOffsets has the log start, the end offsets and the leader epoch of a partition at
// the source.
type SourcePartitionOffsets struct {
	Known bool // false if the source did not report the offsets
	Start int64
	// Stable is the last stable offset. It is below HighWatermark while a transaction is open.
	Stable, HighWatermark int64
	// End is the log end offset. It is above HighWatermark while the source has records that it may
	// have acknowledged and has not replicated yet. It is 0 if the source does not report it.
	End   int64
	Epoch int32
}

// CutoverChecker decides whether a cutover may complete. Between checks, it tracks how long the end
// offset of each source partition has been unchanged. The zero value is ready to use.
type CutoverChecker struct {
	seen map[TopicPartition]unchangedEndOffset
}

type unchangedEndOffset struct {
	offset int64
	since  time.Time
}

// unchangedFor notes a partition's end offset, and returns the time for which that offset has
// certainly stayed the same.
func (s *CutoverChecker) unchangedFor(at TopicPartition, offset int64, observed CutoverInput) time.Duration {
	if s.seen == nil {
		s.seen = map[TopicPartition]unchangedEndOffset{}
	}
	last, ok := s.seen[at]
	if !ok || last.offset != offset {
		last = unchangedEndOffset{offset, observed.RespondedAt}
		s.seen[at] = last
	}
	return observed.RequestedAt.Sub(last.since)
}

// CutoverInput is one observation of both clusters for a CutoverChecker: the source's end offsets
// and the local leaders' reports.
type CutoverInput struct {
	// The source's end offsets were read at some moment between RequestedAt and RespondedAt.
	RequestedAt, RespondedAt time.Time
	Ends                     map[string][]SourcePartitionOffsets // by topic and partition
	Source                   []SourceTopic                       // sorted by name
	BrokerReports
}

// CutoverReadiness is the result of checking whether a cutover may proceed.
type CutoverReadiness struct {
	Waiting []kctlmsg.MirrorNote // empty if the source is idle and all its records are copied
	// TrimPending indicates that a partition still has records below the source's log start offset,
	// because their deletion is waiting for the delete delay.
	TrimPending bool
}

// Check evaluates the conditions of a cutover for the target's topics. It returns one reason for
// each topic that is not ready.
func (s *CutoverChecker) Check(t TopicSelection, observed CutoverInput) (v CutoverReadiness) {
	for _, mt := range t.Topics {
		local, exists := t.Image.TopicByID(mt.ID)
		ends, reason := observed.Ends[mt.Name], ""
		switch {
		case !exists && len(ends) == 0: // the topic was deleted in both clusters
			continue
		case len(ends) == 0:
			reason = fmt.Sprintf("topic %s is not visible on the source", mt.Name)
		case !exists || len(ends) != len(local.Partitions):
			reason = fmt.Sprintf("topic %s in this cluster does not yet have all %d partitions of the source topic",
				mt.Name, len(ends))
		}
		for i, end := range ends {
			at := TopicPartition{mt.Name, int32(i)}
			if why := s.waitReason(at, mt, end, observed); why != "" && reason == "" {
				reason = fmt.Sprintf("%s-%d: %s", mt.Name, i, why)
			}
			p := observed.Progress[at]
			v.TrimPending = v.TrimPending || p.PendingStart > p.Start && mt.Deletions != metadata.CutoverDeleteNothing
		}
		if reason != "" {
			v.Waiting = append(v.Waiting, kctlmsg.MirrorNote{Topic: mt.Name, Text: reason})
		}
	}
	v.Waiting = append(v.Waiting, t.OutdatedTopicNotes(observed.Source, observed.Ends)...)
	return v
}

// waitReason returns why a partition is not ready for the cutover, or "" if it is ready.
func (s *CutoverChecker) waitReason(at TopicPartition, t *metadata.MirrorTopic, end SourcePartitionOffsets, observed CutoverInput) string {
	if !end.Known {
		return "the source did not report its end offset"
	}
	idleFor := s.unchangedFor(at, end.HighWatermark, observed)
	p, reported := observed.Progress[at]
	switch record := t.Partition(at.Partition); {
	case hasFailed(record):
		return "mirroring has failed: " + record.Reason
	case end.Stable < end.HighWatermark:
		return fmt.Sprintf("a transaction that started at offset %d is still open on the source", end.Stable)
	case idleFor < CutoverQuietPeriod:
		return "the source has not been idle for 2 s yet; stop its producers"
	case end.End > end.HighWatermark:
		return "the source has records that are not fully replicated yet"
	case !reported:
		return "the partition leader in this cluster is not responding"
	case p.HighWatermark != end.HighWatermark || p.End != end.HighWatermark:
		return fmt.Sprintf("the end offset is %d in this cluster and %d on the source", p.HighWatermark, end.HighWatermark) +
			p.problemSuffix()
	case !p.Verified:
		return "the mirror partition has not been verified against the source's leader yet" + p.problemSuffix()
	case p.MissingOldest > 0:
		return p.Problem
	case !p.hasSeenStart(end.Start):
		return "the partition leader in this cluster has not seen the source's latest log start offset yet"
	case t.Deletions == metadata.CutoverDeleteUnlessEmpty && p.emptiesLog() && !IsRepartitionTopic(t.Name):
		return wouldEmpty
	case p.KeysUnchecked || StaleKeyRiskOf(record).Unchecked:
		return uncheckedKeys + p.problemSuffix()
	case t.Deletions == metadata.CutoverDeleteNothing && StaleKeyRiskOf(record).At > p.Start:
		return record.Reason + "; cut over without --keep-records"
	case t.State == metadata.MirrorStateStopping && observed.Synced[at] < end.HighWatermark:
		// After the cutover, records that are lost in a power loss would not be copied again.
		return "the copied records have not been synced to disk yet"
	}
	return ""
}

func (p Progress) problemSuffix() string {
	if p.Problem == "" {
		return ""
	}
	return ": " + p.Problem
}

// ActiveCutovers returns a TopicSelection for each cutover in progress. The topics of one request
// are identified by their common deadline, and their mirroring ends atomically. WholeMirror is set
// if the mirror itself stops together with those topics.
func ActiveCutovers(im *metadata.Image, m *metadata.Mirror) (all []TopicSelection) {
	byDeadline := map[int64][]*metadata.MirrorTopic{}
	for t := range m.Topics() {
		if t.State == metadata.MirrorStateStopping {
			byDeadline[t.DeadlineMillis] = append(byDeadline[t.DeadlineMillis], t)
		}
	}
	for _, deadline := range slices.Sorted(maps.Keys(byDeadline)) {
		whole := m.State == metadata.MirrorStateStopping && len(byDeadline) == 1
		all = append(all, TopicSelection{Image: im, Mirror: m, Topics: byDeadline[deadline], WholeMirror: whole})
	}
	return all
}

// SizeLimitOverride returns the max.message.bytes that is set on the topic itself, or "".
func (s *SourceTopic) SizeLimitOverride() string {
	if limit := s.Settings[MaxMessageBytes]; limit.Explicit {
		return limit.Value
	}
	return ""
}

// MarkFrozen returns the change that marks the topics as frozen (blocked for writes at the
// source). It stores each topic's max.message.bytes at the source, so that the setting can be
// restored.
func (t TopicSelection) MarkFrozen(source []SourceTopic) metadata.AlterMirror {
	own := map[string]string{}
	for _, s := range source {
		own[s.Name] = s.SizeLimitOverride()
	}
	unrecorded := t.topicsWhere(func(mt *metadata.MirrorTopic) bool {
		_, read := own[mt.Name]
		return read && mt.Freeze && !mt.Frozen
	})
	return EditTopics(t.Image, t.Mirror, unrecorded, func(mt *metadata.MirrorTopic) {
		mt.Frozen, mt.UnfreezeTo = true, own[mt.Name]
		if mt.UnfreezeTo == FrozenMaxMessageBytes { // frozen by an earlier mirror, so use the local value
			mt.UnfreezeTo = config.ParseStoredValue(t.Image.Configs(topicResource(mt.Name))[MaxMessageBytes]).Value
		}
	})
}

// CompleteCutover returns the change that completes a cutover whose CutoverReadiness has nothing to
// wait for. Unless the user chose to keep the records, it also applies the settings that were
// waiting for the delete delay, because the mirror topics are meant to match the current state of
// the source.
func (t TopicSelection) CompleteCutover(now time.Time, ends map[string][]SourcePartitionOffsets) metadata.AlterMirror {
	c := t.withEndOfSettings(t.endMirroring(t.Topics, now, ends), true)
	if t.WholeMirror {
		c = withState(c, t.Mirror, metadata.MirrorStateStopped)
	}
	return c
}

// TopicsToUnfreeze lists the topics whose writes are still blocked at the source although their
// cutover was cancelled or has timed out.
func TopicsToUnfreeze(m *metadata.Mirror) []*metadata.MirrorTopic {
	return slices.DeleteFunc(slices.Collect(m.Topics()), func(t *metadata.MirrorTopic) bool {
		return !t.Frozen || t.Freeze || t.State.MirroringEnded()
	})
}
