package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/producer"
)

// DeletedTopic is a deleted topic, and the retained logs from which it is restored.
type DeletedTopic struct {
	ID                uuid.UUID
	ReplicationFactor int
	Settings          map[string]string
	LeaderEpoch       metadata.LeaderEpoch // the highest one that clients may have seen
	Logs              []metadata.UndeletedLog
	// CommittedProducers is as in metadata.Restore.
	CommittedProducers []int64
	// FreeBytes is the disk space that each broker would have if all retained logs were evicted.
	// Brokers with unknown space have no entry.
	FreeBytes map[metadata.BrokerID]int64
}

// MakeUndelete plans the restore of a deleted topic. Of in, it uses nothing that describes a backup.
//
// The topic gets a new id, as in the restore of a single topic from a backup. Its producers may still
// be running, so it begins in the phase in which they get an error that they retry.
func MakeUndelete(in Input, t DeletedTopic) (Plan, error) {
	p := newPlanner(in)
	name := cmp.Or(in.Request.As, in.Request.Topic)
	if _, exists := in.View.Image.Topic(name); exists {
		return Plan{}, fmt.Errorf("%w If a client has created it again, stop its producers, let its groups catch up "+
			"(`kctl group wait GROUP`), stop their consumers, delete the new topic, and run `kctl topic undelete %s`. "+
			"Or use --as to restore the deleted topic under another name",
			&metadata.TopicExistsError{Name: name}, humanize.ShellQuote(t.ID.String()))
	}
	settings := maps.Clone(t.Settings)
	maps.DeleteFunc(settings, func(setting, _ string) bool {
		return !config.CopyPolicyOf(config.ScopeTopic, setting).AppliesToRestore(in.HasStore) ||
			setting == config.RegistryOwnerKey && name != in.Request.Topic
	})
	create, err := p.placeTopic(name, len(t.Logs), t.ReplicationFactor, settings)
	if err != nil {
		return Plan{}, err
	}
	p.reconcileSettings(name, create.Configs)
	p.warnAboutFewerReplicas()
	create.LeaderEpoch, create.Ingest = t.LeaderEpoch+metadata.EpochGapAfterIngest, new(IngestState(metadata.IngestPhaseDraining))
	if err := t.checkDiskSpace(create); err != nil {
		return Plan{}, err
	}
	var bytes int64
	for _, l := range t.Logs {
		bytes += l.Bytes
	}
	r := &p.Begin.Restore
	r.Undeleted, r.CommittedProducers = t.Logs, t.CommittedProducers
	r.Topics = []metadata.RestoredTopic{{Name: name, ID: create.ID, Source: t.ID, Bytes: bytes}}
	if err := p.addCommands(create); err != nil {
		return Plan{}, err
	}
	p.Topics = RetainedLogSource{r}.RestoredTopics(p.View.Image)
	return p.Plan, nil
}

// checkDiskSpace rejects a restore that would fill a disk. The retained logs that the restore reads
// cannot be evicted until it ends.
func (t DeletedTopic) checkDiskSpace(create metadata.CreateTopic) error {
	need, sources := map[metadata.BrokerID]int64{}, map[metadata.BrokerID]int64{}
	for i, l := range t.Logs {
		sources[l.Broker] += l.Bytes
		for _, broker := range create.Partitions[i] {
			need[broker] += l.Bytes
		}
	}
	for _, broker := range slices.Sorted(maps.Keys(need)) {
		if free, known := t.FreeBytes[broker]; known && need[broker] > free-sources[broker] {
			return archive.Rejectedf("the restore copies %s to broker %d, which has only %s of disk space for it; "+
				"free up space or enlarge the disk first",
				humanize.Size(need[broker]), broker, humanize.Size(max(0, free-sources[broker])))
		}
	}
	return nil
}

// RetainedLogSource is the counterpart of SourceBackups for an undelete: the retained logs that it
// reads.
type RetainedLogSource struct{ *metadata.Restore }

// RangesOf returns the range of offsets that the restore ingests for one partition.
func (r RetainedLogSource) RangesOf(topic uuid.UUID, partition int32) PartitionRanges {
	l := r.Undeleted[partition]
	sizes := metadata.ArchivePointer{Start: l.Start, End: l.End, LastEpoch: l.LastEpoch, Bytes: l.Bytes}
	return PartitionRanges{
		ID:   metadata.PartitionID{Topic: topic, Partition: partition},
		Base: IngestSpan{Pointer: sizes, Start: l.Start, End: l.End, UntilMillis: NoTimeLimit},
	}
}

// CommitMarkers returns a commit marker for each producer of a restored log whose open transaction was
// committed, possibly after the deletion.
func (r RetainedLogSource) CommitMarkers(_ PartitionRanges, producers []producer.Info, nowMillis int64) (markers []batch.Batch) {
	for _, p := range producers {
		if p.TxnFirst >= 0 && slices.Contains(r.CommittedProducers, p.ID) {
			markers = append(markers, commitMarker(p, nowMillis))
		}
	}
	return markers
}

// RestoredTopics lists the topic of the undelete, unless it has been deleted again.
func (r RetainedLogSource) RestoredTopics(im *metadata.Image) []kctlmsg.RestoredTopic {
	restored := r.Topics[0]
	t, ok := im.TopicByID(restored.ID)
	if !ok {
		return nil
	}
	return []kctlmsg.RestoredTopic{{
		Name: t.Name, Partitions: len(r.Undeleted), Replicas: len(t.Partitions[0].Replicas), Bytes: restored.Bytes,
		CopyBytes: restored.Bytes,
	}}
}
