package mirror

import (
	"cmp"
	"fmt"
	"maps"
	"strings"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// RecoveryInput is the input on which `kctl mirror recover` bases its decision.
type RecoveryInput struct {
	Source       []SourceTopic // the source's topics, with Starts filled in
	Progress     ProgressMap
	DiscardOlder bool // the user accepts losing the older records that a partition cannot keep
	Truncated    map[ArchiveTruncation]ArchiveTruncationResult
}

// ArchiveTruncation is a request to reduce a partition's archive in the object store to the offsets
// from Start up to End. The archive would otherwise restore the records that a recovery removes.
type ArchiveTruncation struct {
	metadata.PartitionID
	Archive    metadata.ArchivePointer
	Start, End int64
}

// ArchiveTruncationResult is the truncated archive, or the reason why it could not be written.
type ArchiveTruncationResult struct {
	Pointer metadata.ArchivePointer
	Err     error
}

// Recover makes the failed partitions follow the source again, and recopies the partitions that are
// missing the source's oldest records. RecoveryInput.lossOf determines which records that removes.
// A topic that was recreated at the source is deleted and mirrored again, so that it gets the new
// topic id and loses its group offsets, as it did at the source. If the result has Truncations, it
// changes nothing: the caller performs them, and calls Recover again.
func (t TopicSelection) Recover(r RecoveryInput) (a Action, failed error) {
	var rewinds []metadata.Command
	topics := t.topicsWhere(func(mt *metadata.MirrorTopic) bool { return len(t.toRecover(mt, r)) > 0 })
	a.Change = EditTopics(t.Image, t.Mirror, topics, func(mt *metadata.MirrorTopic) {
		local, _ := t.Image.TopicByID(mt.ID)
		s, listed := FindTopic(r.Source, mt.Name)
		if listed && len(s.Epochs) == 0 {
			failed = rejected("cannot determine whether topic %s exists on the source: %s", mt.Name, s.Problem)
			return
		}
		deletes := listed && s.IsRecreationOf(mt) && !controller.OwnedByRegistry(t.Image, mt.Name)
		if !listed || len(s.Epochs) < len(local.Partitions) && !deletes {
			failed = rejected("topic %s does not exist on the source, or has fewer partitions there than in this "+
				"cluster (%s); keep the mirror topic with `kctl mirror failover %s --topics %[1]s`, or delete it "+
				"with `kctl topic delete %[1]s`",
				humanize.ShellQuote(mt.Name), humanize.Count(len(local.Partitions), "partition"), humanize.ShellQuote(t.Mirror.Name))
			return
		}
		if deletes && t.Defaults != nil {
			failed = cmp.Or(failed, controller.TopicProtectionOf(*t.Defaults).CheckDeletion(mt.Name))
		}
		for _, n := range t.toRecover(mt, r) {
			loss, err := r.lossOf(mt, n, s)
			a.Response.Losses = append(a.Response.Losses, loss)
			if failed = cmp.Or(failed, err); failed != nil || deletes {
				continue
			}
			commands, missing, err := t.rewind(local, loss, r)
			rewinds, a.Truncations, failed = append(rewinds, commands...), append(a.Truncations, missing...), err
			mt.SetPartition(metadata.MirrorPartition{Partition: n, Missed: mt.Partition(n).Missed})
		}
		if deletes {
			a.ToReplace = append(a.ToReplace, local)
		} else {
			mt.SourceID = s.ID
		}
	})
	a.Change.With, a.Response.Topics = append(a.Change.With, rewinds...), TopicNames(topics)
	if len(a.Truncations) > 0 {
		a.Change = metadata.AlterMirror{}
	}
	return a, failed
}

// toRecover lists the partitions of a topic that need a recovery.
func (t TopicSelection) toRecover(mt *metadata.MirrorTopic, r RecoveryInput) (partitions []int32) {
	local, exists := t.Image.TopicByID(mt.ID)
	if !exists || mt.State.MirroringEnded() {
		return nil
	}
	s, listed := FindTopic(r.Source, mt.Name)
	for n := range int32(len(local.Partitions)) {
		if listed && s.IsRecreationOf(mt) || hasFailed(mt.Partition(n)) || r.Progress[TopicPartition{mt.Name, n}].MissingOldest > 0 {
			partitions = append(partitions, n)
		}
	}
	return partitions
}

// rewind returns the commands that remove the offsets of loss from a partition's log and archive,
// or else the archive truncation that must be performed first.
func (t TopicSelection) rewind(local *metadata.Topic, loss kctlmsg.MirrorLoss, r RecoveryInput,
) (commands []metadata.Command, missing []ArchiveTruncation, _ error) {
	id, archives := metadata.PartitionID{Topic: local.ID, Partition: loss.Partition}, metadata.ArchivesOf(t.Image)
	epoch, old := local.Partitions[id.Partition].LeaderEpoch, archives.Pointer(id.Topic, id.Partition)
	cut := ArchiveTruncation{PartitionID: id, Archive: old}
	if !loss.FromScratch {
		cut.Start, cut.End = max(old.Start, r.Progress[TopicPartition{local.Name, id.Partition}].Start), loss.From
	}
	tiered := strings.EqualFold(t.Image.Configs(topicResource(local.Name))["remote.storage.enable"], "true")
	switch shorter, tried := r.Truncated[cut]; {
	case cut.End <= cut.Start || cut.End >= old.End: // IngestStepRewind drops all of the archive, or none
	case !tried:
		return nil, []ArchiveTruncation{cut}, nil
	case shorter.Err == nil:
		// A commit cannot lower the archive's end, and an adoption has no precondition. So the commit
		// only checks that the archive has not changed. The adoption raises the leader epoch.
		generation := archives.Ownership().Generation
		commands = append(commands, metadata.CommitArchives{Generation: generation, Entries: []metadata.ArchiveCommit{
			{PartitionID: id, LeaderEpoch: epoch, Previous: old.Committed, Pointer: old},
		}}, metadata.AdoptArchives{Generation: generation, Entries: []metadata.ImportedArchivePointer{
			{PartitionID: id, Pointer: shorter.Pointer},
		}})
		epoch++
	case tiered: // any other partition has all records on its disks, and uploads them again
		return nil, nil, rejected("nothing was removed: failed to truncate %s-%d in the object store while "+
			"keeping its %s: %v",
			local.Name, id.Partition, humanize.Count(cut.End-cut.Start, "older offset"), shorter.Err)
	}
	return append(commands, metadata.AlterIngest{Changes: []metadata.IngestChange{
		{TopicID: id.Topic, Partition: id.Partition, Step: metadata.IngestStepRewind, LeaderEpoch: epoch, To: cut.End},
	}}), nil, nil
}

// LocalOverrides returns the properties that a recreated mirror topic inherits from the local topic
// that it replaces.
func (t TopicSelection) LocalOverrides(local *metadata.Topic) LocalOverrides {
	settings := maps.Clone(t.Image.Configs(topicResource(local.Name)))
	maps.DeleteFunc(settings, func(name, _ string) bool {
		return t.settings.copiesSetting(name)
	})
	return LocalOverrides{Replicas: int16(len(local.Partitions[0].Replicas)), Settings: settings}
}

// UnverifiedPartitionNotes returns a note about the first partition that its leader has yet to
// compare with the source, or whose leader has not seen the source's log start offset in starts. It
// returns nil if there is no such partition.
func (t TopicSelection) UnverifiedPartitionNotes(progress ProgressMap, starts map[TopicPartition]int64) []kctlmsg.MirrorNote {
	for _, mt := range t.topicsWhere(func(mt *metadata.MirrorTopic) bool { return mt.State.IsFetching() }) {
		local, exists := t.Image.TopicByID(mt.ID)
		for i := 0; exists && i < len(local.Partitions); i++ {
			at := TopicPartition{mt.Name, int32(i)}
			p, reported := progress[at]
			checked := p.Verified && p.hasSeenStart(starts[at])
			if !checked && (!reported || !hasFailed(mt.Partition(at.Partition))) {
				return []kctlmsg.MirrorNote{{Topic: mt.Name, Text: fmt.Sprintf(
					"%s-%d has not been compared with the source yet%s", mt.Name, i, p.problemSuffix())}}
			}
		}
	}
	return nil
}
