package mirror

import (
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A fork is the offset at which mirroring ended. The two logs may diverge there, because both sites
// accept writes from then on. Leader epochs reveal that offset only while the site that took over
// still has records below it: an epoch that has been trimmed away appears to end at the log start
// offset. A cutover or failover therefore stores the offset, the cluster reports it with its
// origins, and an adoption passes it to the partition leaders.

// endAt returns a partition's entry in a result of copiedTo.
func endAt(ends []int64, partition int) int64 {
	switch {
	case len(ends) == 0:
		return unknownEnd
	case partition >= len(ends): // the partition was added later
		return 0
	}
	return ends[partition]
}

// failoverEnds returns the partition states that a failover stores, from which copiedTo later reads
// the end offsets.
func (t TopicSelection) failoverEnds(topic string, progress ProgressMap) (ends []metadata.MirrorPartition) {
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

// forks returns the forks of a topic that is being adopted, and warns if a required one is unknown.
// No fork is required if the local topic was the last of the two to be a mirror topic, because the
// local leader epochs then show where the logs diverge.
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
		d.Skipped = append(d.Skipped, kctlmsg.MirrorNote{Kind: kctlmsg.MirrorNoteWarning, Topic: t.Name, Text: fmt.Sprintf(
			"topic %s keeps records below the source's log start offset, and they may never have reached the "+
				"source: the source does not report where it stopped mirroring from this cluster. To remove those "+
				"records, delete the topic from this cluster", t.Name)})
	}
	return forks
}

// endBeforeFork returns the fork's offset if the local log has records of its own from there on,
// and the source's epochs can no longer show that. Otherwise it returns the log's end.
func endBeforeFork(r DivergenceCheckResponse, log LogState, local LocalLog) (int64, error) {
	fork := log.Fork
	hasOwn := max(log.LastEpoch, 0) < int32(fork.Epoch) && log.End > max(fork.At, log.Start)
	if !hasOwn || r.EpochEnd > r.Start {
		return log.End, nil
	}
	if last, err := local.Last(); err != nil || last.IsGapFiller() { // a filler has the epoch before it
		return log.End, err
	}
	return fork.At, nil
}
