package mirror

import (
	"cmp"
	"fmt"
	"maps"
	"strings"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

// Recovery is what `kctl mirror recover` goes by.
type Recovery struct {
	Source       []SourceTopic // with their Starts
	Progress     Progresses
	DiscardOlder bool // the user gives up the older records that a partition cannot keep
	Truncated    map[Truncation]Truncated
}

// Truncation asks for a partition's archive in the object store, Of, to be cut to the offsets from
// Start up to End. The archive would otherwise bring back the records that a recovery removes.
type Truncation struct {
	metadata.PartitionID
	Of         metadata.Pointer
	Start, End int64
}

// Truncated is the shorter archive, or the reason why it could not be written.
type Truncated struct {
	Pointer metadata.Pointer
	Err     error
}

// Recover lets the failed partitions follow the source again, and copies again those that lack the
// source's oldest records; Recovery.discards says what that removes. A topic that the source has
// replaced is deleted and copied anew, so that it gets the new topic's id and loses the offsets of
// its groups, as at the source. If the result has Truncations, it changes nothing: the caller
// carries them out, and asks again.
func (t Target) Recover(r Recovery) (a Action, failed error) {
	var rewinds []metadata.Command
	topics := t.topicsWhere(func(mt *metadata.MirrorTopic) bool { return len(t.toRecover(mt, r)) > 0 })
	a.Change = Edit(t.Image, t.Mirror, topics, func(mt *metadata.MirrorTopic) {
		local, _ := t.Image.TopicByID(mt.ID)
		s, listed := FindTopic(r.Source, mt.Name)
		if listed && len(s.Epochs) == 0 {
			failed = refused("cannot determine whether topic %s exists on the source: %s", mt.Name, s.Problem)
			return
		}
		deletes := listed && s.Replaces(mt) && !controller.OwnedByRegistry(t.Image, mt.Name)
		if !listed || len(s.Epochs) < len(local.Partitions) && !deletes {
			failed = refused("topic %s does not exist on the source, or has fewer partitions there than in this "+
				"cluster (%s); keep the mirror topic with `kctl mirror failover %s --topics %[1]s`, or delete it "+
				"with `kctl topic delete %[1]s`",
				humanize.ShellWord(mt.Name), humanize.Count(len(local.Partitions), "partition"), humanize.ShellWord(t.Mirror.Name))
			return
		}
		if deletes && t.Defaults != nil {
			failed = cmp.Or(failed, controller.ProtectionOf(*t.Defaults).CheckDeletion(mt.Name))
		}
		for _, n := range t.toRecover(mt, r) {
			loss, err := r.discards(mt, n, s)
			a.Answer.Losses = append(a.Answer.Losses, loss)
			if failed = cmp.Or(failed, err); failed != nil || deletes {
				continue
			}
			commands, missing, err := t.rewind(local, loss, r)
			rewinds, a.Truncations, failed = append(rewinds, commands...), append(a.Truncations, missing...), err
			mt.SetPartition(metadata.MirrorPartition{Partition: n, Missed: mt.Partition(n).Missed})
		}
		if deletes {
			a.Replace = append(a.Replace, local)
		} else {
			mt.SourceID = s.ID
		}
	})
	a.Change.With, a.Answer.Topics = append(a.Change.With, rewinds...), Names(topics)
	if len(a.Truncations) > 0 {
		a.Change = metadata.AlterMirror{}
	}
	return a, failed
}

// toRecover lists the partitions of a topic that need a recovery.
func (t Target) toRecover(mt *metadata.MirrorTopic, r Recovery) (partitions []int32) {
	local, exists := t.Image.TopicByID(mt.ID)
	if !exists || mt.State.Ended() {
		return nil
	}
	s, listed := FindTopic(r.Source, mt.Name)
	for n := range int32(len(local.Partitions)) {
		if listed && s.Replaces(mt) || hasFailed(mt.Partition(n)) || r.Progress[PartitionName{mt.Name, n}].Lacking > 0 {
			partitions = append(partitions, n)
		}
	}
	return partitions
}

// rewind returns the commands that remove a loss from a partition's log and archive, or else the
// truncation that they need first.
func (t Target) rewind(local *metadata.Topic, loss private.MirrorLoss, r Recovery,
) (commands []metadata.Command, missing []Truncation, _ error) {
	id, archives := metadata.PartitionID{Topic: local.ID, Partition: loss.Partition}, metadata.ArchivesOf(t.Image)
	epoch, old := local.Partitions[id.Partition].LeaderEpoch, archives.Pointer(id.Topic, id.Partition)
	cut := Truncation{PartitionID: id, Of: old}
	if !loss.Anew {
		cut.Start, cut.End = max(old.Start, r.Progress[PartitionName{local.Name, id.Partition}].Start), loss.From
	}
	tiered := strings.EqualFold(t.Image.Configs(topicResource(local.Name))["remote.storage.enable"], "true")
	switch shorter, tried := r.Truncated[cut]; {
	case cut.End <= cut.Start || cut.End >= old.End: // RewindCopy drops all of the archive, or none
	case !tried:
		return nil, []Truncation{cut}, nil
	case shorter.Err == nil:
		// A commit cannot lower the archive's end, and an adoption has no precondition. So the commit
		// only checks that the archive has not changed. The adoption raises the leader epoch.
		generation := archives.Claim().Generation
		commands = append(commands, metadata.CommitArchives{Generation: generation, Entries: []metadata.ArchiveCommit{
			{PartitionID: id, LeaderEpoch: epoch, Previous: old.Committed, Pointer: old},
		}}, metadata.AdoptArchives{Generation: generation, Entries: []metadata.ArchiveAdoption{
			{PartitionID: id, Pointer: shorter.Pointer},
		}})
		epoch++
	case tiered: // any other partition has all records on its disks, and uploads them again
		return nil, nil, refused("nothing was removed: failed to truncate %s-%d in the object store while "+
			"keeping its %s: %v",
			local.Name, id.Partition, humanize.Count(cut.End-cut.Start, "older offset"), shorter.Err)
	}
	return append(commands, metadata.AlterCopies{Changes: []metadata.CopyChange{
		{TopicID: id.Topic, Partition: id.Partition, Step: metadata.RewindCopy, LeaderEpoch: epoch, To: cut.End},
	}}), nil, nil
}

// LocalChoices returns what the new copy of a replaced topic takes over from the local topic.
func (t Target) LocalChoices(local *metadata.Topic) LocalChoices {
	settings := maps.Clone(t.Image.Configs(topicResource(local.Name)))
	maps.DeleteFunc(settings, func(name, _ string) bool {
		return t.settings.copiesSetting(name)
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
