package mirror

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/private"
)

// A cut-over loses nothing or refuses. It may end the copy only when the source stands still and
// the copy has all of it. The request is in the image, and what the controller has seen is not: a
// new controller watches the source afresh.

const (
	// StillFor is how long the source's ends must not move.
	StillFor = 2 * time.Second
	// FreezeSettles is how long a freeze needs to reach the source's leaders once it is shown.
	FreezeSettles = 500 * time.Millisecond
	// LateWatch is how long after a cut-over the controller looks for late writes.
	LateWatch = 24 * time.Hour
)

// PartitionName names a partition on both sides.
type PartitionName struct {
	Topic     string
	Partition int32
}

// Progresses are the reports of the leaders. A partition is missing if its leader did not answer.
type Progresses map[PartitionName]Progress

// SourceEnd is where a partition of the source ends.
type SourceEnd struct {
	Known                 bool // false: the source did not answer
	Stable, HighWatermark int64
	// End is above HighWatermark while the source has not replicated records that it may have
	// acknowledged. It is 0 if the source does not tell.
	End   int64
	Epoch int32
}

// Stillness remembers since when each of the source's ends has not moved. The zero value is ready.
type Stillness struct{ seen map[PartitionName]stillEnd }

type stillEnd struct {
	offset int64
	since  time.Time
}

// stillFor notes an end, and returns for how long it has been the same at least.
func (s *Stillness) stillFor(at PartitionName, offset int64, observed Look) time.Duration {
	if s.seen == nil {
		s.seen = map[PartitionName]stillEnd{}
	}
	last, ok := s.seen[at]
	if !ok || last.offset != offset {
		last = stillEnd{offset, observed.Answered}
		s.seen[at] = last
	}
	return observed.Asked.Sub(last.since)
}

// Look is one look at both sides.
type Look struct {
	// Asked and Answered enclose the moment at which the source's ends were read.
	Asked, Answered time.Time
	Ends            map[string][]SourceEnd // by topic and partition
	Gathered
}

// Verdict says whether a cut-over may go on.
type Verdict struct {
	Waiting []private.MirrorNote // none: the source stands still, and the copy has all of it
	// Untrimmed says that a log start of the source has not been applied yet.
	Untrimmed bool
}

// Judge checks the conditions of a cut-over for the target's topics. It names one reason for each
// topic that is not ready.
func (s *Stillness) Judge(t Target, observed Look) (v Verdict) {
	for _, mt := range t.Topics {
		local, exists := t.Image.TopicByID(mt.ID)
		ends, reason := observed.Ends[mt.Name], ""
		switch {
		case !exists && len(ends) == 0: // it was deleted on both sides
			continue
		case len(ends) == 0:
			reason = fmt.Sprintf("the source does not show the topic %s", mt.Name)
		case !exists || len(ends) != len(local.Partitions):
			reason = fmt.Sprintf("topic %s does not have the source's %d partitions yet", mt.Name, len(ends))
		}
		for i, end := range ends {
			at := PartitionName{mt.Name, int32(i)}
			if why := s.waitsFor(at, mt, end, observed); why != "" && reason == "" {
				reason = fmt.Sprintf("%s-%d: %s", mt.Name, i, why)
			}
			v.Untrimmed = v.Untrimmed || observed.Progress[at].PendingStart > observed.Progress[at].Start
		}
		if reason != "" {
			v.Waiting = append(v.Waiting, private.MirrorNote{Topic: mt.Name, Text: reason})
		}
	}
	return v
}

func (s *Stillness) waitsFor(at PartitionName, t *metadata.MirrorTopic, end SourceEnd, observed Look) string {
	if !end.Known {
		return "the source does not report its end offset"
	}
	still := s.stillFor(at, end.HighWatermark, observed)
	p, reported := observed.Progress[at]
	switch record := t.Partition(at.Partition); {
	case hasFailed(record):
		return "the copy has failed: " + record.Reason
	case end.Stable < end.HighWatermark:
		return fmt.Sprintf("a transaction is open at the source, from offset %d on", end.Stable)
	case still < StillFor:
		return "the source's end has not stood still for 2 s; stop its producers"
	case end.End > end.HighWatermark:
		return "the source has records that it has not replicated yet"
	case !reported:
		return "its leader here does not answer"
	case p.HighWatermark != end.HighWatermark || p.End != end.HighWatermark:
		return fmt.Sprintf("the copy ends at %d and the source at %d", p.HighWatermark, end.HighWatermark) +
			p.problemSuffix()
	case !p.Verified:
		return "the copy has not been checked against the source's leader yet" + p.problemSuffix()
	case t.State == metadata.MirrorStopping && observed.Synced[at] < end.HighWatermark:
		return "the copy is not on the disks yet" // what a power cut takes later is not copied again
	}
	return ""
}

func (p Progress) problemSuffix() string {
	if p.Problem == "" {
		return ""
	}
	return ": " + p.Problem
}

// Cutovers returns the cut-overs that wait. The topics of one request share their deadline, and
// stop together or not at all. Whole says that the mirror stops with them.
func Cutovers(im *metadata.Image, m *metadata.Mirror) (all []Target) {
	byDeadline := map[int64][]*metadata.MirrorTopic{}
	for t := range m.Topics() {
		if t.State == metadata.MirrorStopping {
			byDeadline[t.DeadlineMillis] = append(byDeadline[t.DeadlineMillis], t)
		}
	}
	for _, deadline := range slices.Sorted(maps.Keys(byDeadline)) {
		whole := m.State == metadata.MirrorStopping && len(byDeadline) == 1
		all = append(all, Target{Image: im, Mirror: m, Topics: byDeadline[deadline], Whole: whole})
	}
	return all
}

// RecordFreeze stores the values that a freeze is about to replace.
func (t Target) RecordFreeze(source []SourceTopic) metadata.AlterMirror {
	own := map[string]string{}
	for _, s := range source {
		own[s.Name] = ""
		if s.Settings[MaxMessageBytes].Own {
			own[s.Name] = s.Settings[MaxMessageBytes].Value
		}
	}
	unrecorded := t.topicsWhere(func(mt *metadata.MirrorTopic) bool {
		_, read := own[mt.Name]
		return read && mt.Freeze && !mt.Frozen
	})
	return Edit(t.Image, t.Mirror, unrecorded, func(mt *metadata.MirrorTopic) {
		mt.Frozen, mt.ThawTo = true, own[mt.Name]
		if mt.ThawTo == FrozenBytes { // by a mirror that is gone
			mt.ThawTo = t.Image.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: mt.Name})[MaxMessageBytes]
		}
	})
}

// Stop ends a cut-over whose Verdict has nothing to wait for. It applies the pending settings: the
// user moves to the source as it is now.
func (t Target) Stop(now time.Time, ends map[string][]SourceEnd) metadata.AlterMirror {
	c := t.end(t.Topics, now, ends)
	for _, mt := range t.Topics {
		set := map[string]string{}
		for _, p := range mt.Pending {
			set[p.Name] = p.Value
		}
		if len(set) > 0 && !t.deleted(mt) {
			resource := metadata.Resource{Type: metadata.ResourceTopic, Name: mt.Name}
			c.With = append(c.With, metadata.SetConfigs{Resource: resource, Set: set})
		}
	}
	if t.Whole {
		c = withState(c, t.Mirror, metadata.MirrorStopped)
	}
	return c
}

// ToThaw lists the topics that are frozen although their cut-over has been given up.
func ToThaw(m *metadata.Mirror) []*metadata.MirrorTopic {
	return slices.DeleteFunc(slices.Collect(m.Topics()), func(t *metadata.MirrorTopic) bool {
		return !t.Frozen || t.Freeze || t.State.Ended()
	})
}

// Watched lists the topics whose source is still watched for late writes.
func Watched(m *metadata.Mirror, now time.Time) []*metadata.MirrorTopic {
	return slices.DeleteFunc(slices.Collect(m.Topics()), func(t *metadata.MirrorTopic) bool {
		wentBack := len(t.Marks) > 0 // then the new records there are ours
		return t.State != metadata.MirrorStopped || t.Ends == nil || wentBack ||
			now.Sub(time.UnixMilli(t.EndedMillis)) > LateWatch
	})
}

// LateRecords counts the offsets that the source has gained since the cut-over, in new partitions
// too. A source whose epochs have jumped like the local ones is now a copy of this cluster.
func LateRecords(im *metadata.Image, t *metadata.MirrorTopic, ends []SourceEnd) (late int64) {
	local, exists := im.TopicByID(t.ID)
	for i, end := range ends {
		if exists && int32(local.Partitions[0].LeaderEpoch)-end.Epoch < maxStaleEpochs {
			return 0
		}
		var then int64
		if i < len(t.Ends) {
			then = t.Ends[i]
		}
		late += max(0, end.HighWatermark-then)
	}
	return late
}
