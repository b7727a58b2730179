package mirror

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/private"
)

// Recover lets the failed partitions follow the source again. It truncates them to what they share
// with the source, and copies again those that lack the source's oldest records. A topic that the
// source has replaced is deleted and copied anew, so that it gets the new topic's id and loses the
// offsets of its groups, as at the source. Recover refuses if it cannot say which records would be
// lost, or if the source no longer has a topic.
func (t Target) Recover(source []SourceTopic, progress Progresses) (a Action, failed error) {
	var rewinds []metadata.CopyChange
	topics := t.topicsWhere(func(mt *metadata.MirrorTopic) bool { return t.needsRecovery(mt, source, progress) })
	a.Change = Edit(t.Image, t.Mirror, topics, func(mt *metadata.MirrorTopic) {
		local, _ := t.Image.TopicByID(mt.ID)
		s, listed := FindTopic(source, mt.Name)
		replaced := listed && s.Replaces(mt)
		deletes := replaced && !controller.OwnedByRegistry(t.Image, mt.Name)
		if !listed || len(s.Epochs) < len(local.Partitions) && !deletes {
			failed = refused("the source has no topic %s with %d partitions or more; keep the copy with "+
				"`kctl mirror failover %s --topics %[1]s`, or delete it with `kctl topic delete %[1]s`",
				mt.Name, len(local.Partitions), t.Mirror.Name)
			return
		}
		for n := range local.Partitions {
			archived := metadata.ArchivesOf(t.Image).Pointer(mt.ID, int32(n)).End
			loss, lost, err := offsetsLostByRecovery(mt, int32(n), replaced, archived, progress)
			failed = cmp.Or(failed, err)
			if !lost {
				continue
			}
			a.Answer.Losses = append(a.Answer.Losses, loss)
			if deletes {
				continue
			}
			rewind := metadata.CopyChange{
				TopicID: mt.ID, Partition: int32(n), Step: metadata.RewindCopy, LeaderEpoch: local.Partitions[n].LeaderEpoch,
			}
			if !loss.Anew {
				rewind.To = loss.From
			}
			rewinds = append(rewinds, rewind)
			mt.SetPartition(metadata.MirrorPartition{Partition: int32(n), Missed: mt.Partition(int32(n)).Missed})
		}
		if deletes {
			a.Replace = append(a.Replace, local)
		} else {
			mt.SourceID = s.ID
		}
	})
	a.Change, a.Answer.Topics = withCopyChanges(a.Change, rewinds), Names(topics)
	return a, failed
}

func (t Target) needsRecovery(mt *metadata.MirrorTopic, source []SourceTopic, progress Progresses) bool {
	local, exists := t.Image.TopicByID(mt.ID)
	if !exists || mt.State.Ended() {
		return false
	}
	for n := range local.Partitions {
		if mustCopyAgain(mt, progress[PartitionName{mt.Name, int32(n)}]) {
			return true
		}
	}
	s, listed := FindTopic(source, mt.Name)
	return listed && s.Replaces(mt) || slices.ContainsFunc(mt.Partitions, hasFailed)
}

// mustCopyAgain reports whether a partition lacks older records that CheckAdoptions will not bring.
func mustCopyAgain(t *metadata.MirrorTopic, p Progress) bool {
	return p.Lacking > 0 && (t.Adopted.Millis == 0 || t.Adopted.Checked)
}

func hasFailed(p metadata.MirrorPartition) bool { return p.Cause != 0 }

// offsetsLostByRecovery returns the offsets that a recovery removes from a partition. The whole
// partition is copied again if the topic was replaced at the source, or if some of those offsets
// are in the archive. archived is the offset at which the partition's archive ends.
func offsetsLostByRecovery(t *metadata.MirrorTopic, partition int32, replaced bool, archived int64, progress Progresses,
) (loss private.MirrorLoss, lost bool, err error) {
	record := t.Partition(partition)
	p, reported := progress[PartitionName{t.Name, partition}]
	if !hasFailed(record) && !replaced {
		return private.MirrorLoss{
			Topic: t.Name, Partition: partition, LagRecords: -1, From: p.Start, To: p.End, Anew: true,
			Reason: "the source has these records and older ones, so all are copied again",
		}, mustCopyAgain(t, p), nil
	}
	if !reported {
		return loss, false, refused("the leader of %s-%d does not answer, so the loss is unknown", t.Name, partition)
	}
	loss = private.MirrorLoss{
		Topic: t.Name, Partition: partition, LagRecords: -1, From: min(record.At, p.End), To: p.End, Reason: record.Reason,
		Anew: record.Anew || replaced || record.Cause == metadata.MirrorMissedDelete || record.At <= p.Start,
	}
	if loss.Anew = loss.Anew || loss.From < archived; loss.Anew {
		loss.From = p.Start
	}
	if replaced {
		loss.Reason = "the source's topic has another id"
	}
	return loss, true, nil
}

// LocalChoices returns what the new copy of a replaced topic takes over from the local topic.
func (t Target) LocalChoices(local *metadata.Topic) LocalChoices {
	settings := maps.Clone(t.Image.Configs(topicResource(local.Name)))
	maps.DeleteFunc(settings, func(name, _ string) bool {
		return t.settings.Properties.Match(name) && !isOperationalSetting(name) && !isTieringSetting(name)
	})
	return LocalChoices{Replicas: int16(len(local.Partitions[0].Replicas)), Settings: settings}
}

// Unsettled returns a note on the first partition that its leader has yet to compare with the
// source, or whose leader has not seen the source's log start in starts. It returns nil if there is
// none.
func (t Target) Unsettled(progress Progresses, starts map[PartitionName]int64) []private.MirrorNote {
	for _, mt := range t.topicsWhere(func(mt *metadata.MirrorTopic) bool { return mt.State.Fetches() }) {
		local, exists := t.Image.TopicByID(mt.ID)
		for i := 0; exists && i < len(local.Partitions); i++ {
			at := PartitionName{mt.Name, int32(i)}
			p, reported := progress[at]
			checked := p.Verified && p.hasSeenStart(starts[at])
			if !checked && (!reported || !hasFailed(mt.Partition(at.Partition))) {
				return []private.MirrorNote{{Topic: mt.Name, Text: fmt.Sprintf(
					"%s-%d has not been compared with the source yet%s", mt.Name, i, p.problemSuffix())}}
			}
		}
	}
	return nil
}
