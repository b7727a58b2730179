package mirror

import (
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A topic whose mirroring has ended receives nothing more from the source, although the source may
// still accept writes: from a producer that was not migrated, or from all producers if the failover
// was a drill. The controller therefore counts these late writes, and no later cutover reports such
// a topic as complete.

// WatchedForLateWrites lists the stopped topics that the controller checks for late writes at the
// source. A topic is watched for LateWriteWindow after its cutover, or after `kctl mirror back
// --cancel` has made it writable again. All selected topics are watched while any of them is, or
// while the mirror is still running.
func WatchedForLateWrites(m *metadata.Mirror, now time.Time) []*metadata.MirrorTopic {
	stopped := TopicSelection{Topics: slices.Collect(m.Topics())}.topicsInState(metadata.MirrorStateStopped)
	recent := func(t *metadata.MirrorTopic) bool {
		return t.Ends != nil && now.Sub(time.UnixMilli(t.EndedMillis)) <= LateWriteWindow
	}
	all := m.State.IsFetching() || slices.ContainsFunc(stopped, recent)
	settings, _ := ParseSettings(m.Settings) // the settings were validated before they were stored
	return slices.DeleteFunc(stopped, func(t *metadata.MirrorTopic) bool {
		return !recent(t) && (!all || !settings.SelectsTopic(t.Name))
	})
}

// CountLateWrites counts the offsets that a topic has gained at the source since its mirroring
// ended, including those in new partitions, but excluding those that `kctl mirror back` has sent.
// It returns 0 if the source's leader epochs have caught up with the local ones, which jumped when
// mirroring ended: that means that the source is now mirroring this cluster.
func CountLateWrites(im *metadata.Image, t *metadata.MirrorTopic, ends []SourcePartitionOffsets) int64 {
	late, _ := countLate(im, t, ends)
	return late
}

// countLate implements CountLateWrites. complete is false if the offset at which a partition's
// mirroring ended is unknown.
func countLate(im *metadata.Image, t *metadata.MirrorTopic, ends []SourcePartitionOffsets) (late int64, complete bool) {
	local, exists := im.TopicByID(t.ID)
	copied, complete := copiedTo(t), true
	for i, end := range ends {
		if exists && int32(local.Partitions[0].LeaderEpoch)-end.Epoch < maxStaleEpochs {
			return 0, true
		}
		if then := endAt(copied, i); then != unknownEnd {
			late += max(0, end.HighWatermark-max(then, sentBackEnd(t, int32(i))))
		} else if end.HighWatermark > end.Start {
			complete = false
		}
	}
	return late, complete
}

// StoppedTopics returns the selected topics that a cutover of the target covers, and whose
// mirroring has already ended.
func (t TopicSelection) StoppedTopics() []*metadata.MirrorTopic {
	if t.WholeMirror {
		t.Topics = slices.Collect(t.Mirror.Topics())
	}
	settings, _ := ParseSettings(t.Mirror.Settings) // the settings were validated before they were stored
	return t.topicsWhere(func(mt *metadata.MirrorTopic) bool {
		return mt.State == metadata.MirrorStateStopped && settings.SelectsTopic(mt.Name)
	})
}

// OutdatedTopicNotes returns a note for each topic of StoppedTopics that may be missing records of
// the source.
func (t TopicSelection) OutdatedTopicNotes(source []SourceTopic, ends map[string][]SourcePartitionOffsets) (notes []kctlmsg.MirrorNote) {
	for _, mt := range t.StoppedTopics() {
		s, listed := FindTopic(source, mt.Name)
		late, complete := countLate(t.Image, mt, ends[mt.Name])
		var why string
		switch {
		case !listed:
			continue
		case deletedAfterFailover(t.Image, mt):
			notes = append(notes, notMirroredNote(t.Mirror, mt.Name))
			continue
		case s.IsRecreationOf(mt):
			why = "the topic was deleted and recreated on the source"
		case late > 0:
			why = fmt.Sprintf("the source's end offsets have advanced by %d since then", late)
		case slices.ContainsFunc(ends[mt.Name], func(e SourcePartitionOffsets) bool { return !e.Known }):
			notes = append(notes, kctlmsg.MirrorNote{
				Topic: mt.Name, Text: "the source did not report the end offsets of topic " + mt.Name,
			})
			continue
		case !complete:
			why = "the source may have received records since then (check with " +
				humanize.Command("`kctl mirror verify %s`", t.Mirror.Name) + ")"
		default:
			continue
		}
		notes = append(notes, kctlmsg.MirrorNote{Topic: mt.Name, Text: fmt.Sprintf(
			"mirroring of topic %s ended earlier, and %s. To keep the topic unchanged in this cluster, add it to %s. "+
				"To discard it and copy it again, delete it from this cluster and run `kctl mirror resume %s`",
			mt.Name, why, TopicsExclude, humanize.ShellQuote(t.Mirror.Name))})
	}
	return notes
}
