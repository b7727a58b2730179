package mirror

import (
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Two logs fork where a copy ends, because both sites can take writes from then on. Leader epochs
// show that offset only while the site that took over has records below it: an epoch that was
// trimmed away seems to end at the log start. So a cut-over and a failover store the offset, a
// cluster reports it with its origins, and an adoption gives it to the partitions' leaders.

// endAt returns a partition's entry in a result of copiedTo.
func endAt(ends []int64, partition int) int64 {
	switch {
	case len(ends) == 0:
		return unknownEnd
	case partition >= len(ends): // it was added since
		return 0
	}
	return ends[partition]
}

// failoverEnds returns what a failover stores for copiedTo.
func (t Target) failoverEnds(topic string, progress ProgressMap) (ends []metadata.MirrorPartition) {
	mt, _ := t.Mirror.Topic(topic)
	local, exists := t.Image.TopicByID(mt.ID)
	for i := int32(0); exists && int(i) < len(local.Partitions); i++ {
		end := int64(unknownEnd)
		if p, reported := progress[TopicPartition{topic, i}]; reported {
			end = divergenceOffset(mt.Partition(i), p.HighWatermark)
		}
		ends = append(ends, endedAt(i, end))
	}
	return ends
}

// forks returns the forks of a topic that is being adopted, and warns if it lacks one that it
// needs. It needs none if the local copy has ended last, because the local epochs then show it.
func (d *differ) forks(s *SourceTopic, t *metadata.Topic) []metadata.DivergencePoint {
	var ends []int64
	if id, copied := d.mirrorTopicAtSource(t); copied && id == s.ID {
		o, _ := d.Origins.Topic(t.Name)
		ends = o.Ends
	}
	forks, unknown := make([]metadata.DivergencePoint, len(t.Partitions)), false
	for i, p := range t.Partitions {
		switch at := endAt(ends, i); {
		case s.Epochs[i]-int32(p.LeaderEpoch) <= maxStaleEpochs:
		case at != unknownEnd:
			forks[i] = metadata.DivergencePoint{At: at, Epoch: p.LeaderEpoch + 1}
		case s.Starts[i] > 0:
			unknown = true
		}
	}
	if unknown {
		d.Skipped = append(d.Skipped, kctlmsg.MirrorNote{Kind: kctlmsg.NoteWarning, Topic: t.Name, Text: fmt.Sprintf(
			"topic %s keeps records below the source's log start offset, and they may never have reached the "+
				"source: the source does not report where it stopped mirroring from this cluster. To remove those "+
				"records, delete the topic from this cluster", t.Name)})
	}
	return forks
}

// endBeforeFork returns the fork's offset if the local log has records of its own from there on,
// and the source's epochs can no longer show that. Otherwise it returns the log's end.
func endBeforeFork(r CheckResponse, log LogState, local LocalLog) (int64, error) {
	fork := log.Fork
	hasOwn := max(log.LastEpoch, 0) < int32(fork.Epoch) && log.End > max(fork.At, log.Start)
	if !hasOwn || r.EpochEnd > r.Start {
		return log.End, nil
	}
	if last, err := local.Last(); err != nil || last.IsFiller() { // a filler has the epoch before it
		return log.End, err
	}
	return fork.At, nil
}
