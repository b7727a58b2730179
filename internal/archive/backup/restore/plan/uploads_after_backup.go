package plan

import (
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The old cluster kept uploading after its last backup, and the store has the only copy of those
// records. A takeover that specifies no backup adopts them for tiered topics. They lie beyond the
// backup's consistent end offsets, which matters only for transactions: a later transaction may be
// committed in one topic, and lost in another. So a topic with later transactions is restored only
// up to the backup, unless the user accepts that risk with --partial. That flag adopts all later
// uploads, including those of topics that are only backed up, and of topics and partitions that are
// in no backup. A note reports whatever is not restored.

// IsTakeoverOfNewestState reports whether a request is for a takeover of the store's newest state.
func IsTakeoverOfNewestState(q kctlmsg.RestoreRequest) bool {
	return q.TakeOver && q.Backup == "" && q.AtMs == 0
}

// checkLastOwner rejects a takeover from the backup of an owner other than the last one, unless the
// user has specified that backup. The last owner may have abandoned its records. Takeovers that
// this cluster has cancelled do not count, because they have uploaded only copies of existing
// records.
func (p *planner) checkLastOwner() error {
	chosen, claim := p.Source.MetadataBackup().Name, metadata.ArchivesOf(p.View.Image).Ownership()
	uploaded := slices.ContainsFunc(p.LaterUploads.Generations, func(g uint32) bool {
		cancelledHere := claim.State == metadata.OwnershipReleased && g <= claim.Generation && !p.Lineage.OwnershipChangeFinished(g)
		return !cancelledHere
	})
	if !IsTakeoverOfNewestState(p.Request) || p.Generation <= chosen.Generation && !uploaded && !p.SkipsAbandoned {
		return nil
	}
	has := "no readable backup"
	if slices.ContainsFunc(p.Headers, func(h archive.BackupHeader) bool { return h.Name.Generation > chosen.Generation }) {
		has = "only partial backups. To restore from a partial backup, add --partial"
	}
	return archive.Rejectedf("the object store changed owners after the last complete backup was written, and the "+
		"new owner has written %s. To restore the state from before the change of owner, use --point %s",
		has, archive.FormatObjectName(chosen))
}

// countLaterPartitions returns the number of partitions that each topic needs for its later
// uploads.
func countLaterPartitions(later archive.UploadsAfterBackup) map[uuid.UUID]int {
	counts := map[uuid.UUID]int{}
	for id := range later.Partitions {
		counts[id.Topic] = max(counts[id.Topic], int(id.Partition)+1)
	}
	return counts
}

// withLaterPartitions adds the partitions that a topic got after the backup, if they are adopted.
func (p *planner) withLaterPartitions(t BackupTopic) BackupTopic {
	n := p.laterTopics[t.ID]
	if n <= len(t.Partitions) || metadata.IsKarstInternal(t.Name) {
		return t
	} else if !p.Request.Partial {
		p.warnf(t.Name, "Partitions that were added to topic %s after the backup are not restored. To restore them, "+
			"start the takeover with --partial; adding the flag on resume does not recover them.", t.Name)
		return t
	}
	added := slices.Repeat(t.Partitions[:1], n-len(t.Partitions))
	t.Topic = &metadata.Topic{ID: t.ID, Name: t.Name, Partitions: slices.Concat(t.Partitions, added)}
	return t
}

// planLaterTopics plans the topics that were created after the backup. The store has their records
// and their ids, but only a backup would have their names and settings.
func (p *planner) planLaterTopics() error {
	for _, id := range slices.SortedFunc(maps.Keys(p.laterTopics), uuid.UUID.Compare) {
		if _, known := p.Source.MetadataBackup().Image.TopicByID(id); known {
			continue
		}
		name := "recovered-" + id.String()
		if !p.Request.Partial {
			p.warnf("", "The topic with ID %s was created after the backup and is not restored. To restore it as "+
				"topic %s, start the takeover with --partial; adding the flag on resume does not recover it.", id, name)
			continue
		}
		p.warnf(name, "The topic with the id %s was created after the backup, so its name and settings are unknown. "+
			"It is restored as %s.", id, name)
		// It gets as many replicas as the old cluster would have chosen.
		first := metadata.Partition{Replicas: make([]metadata.BrokerID, min(3, len(p.Source.MetadataBackup().Image.Brokers())))}
		t := &metadata.Topic{ID: id, Name: name, Partitions: slices.Repeat([]metadata.Partition{first}, p.laterTopics[id])}
		if err := p.topic(BackupTopic{t, p.Source.MetadataBackup()}, name); err != nil {
			return err
		}
	}
	return nil
}

// enableTieringForLaterUploads enables tiered storage for a topic that began to upload only after
// the backup.
func (p *planner) enableTieringForLaterUploads(t BackupTopic, configs map[string]string, settings config.TopicConfig) (changed bool) {
	_, known := t.Backup.Image.TopicByID(t.ID)
	archived := settings.Archive.Tiered || settings.Archive.Backup || settings.Retention.Compact
	if !p.Request.Partial || p.laterTopics[t.ID] == 0 || metadata.IsKarstInternal(t.Name) || known && archived {
		return false
	}
	maps.Copy(configs, map[string]string{
		"remote.storage.enable": "true", "cleanup.policy": "delete", retentionMs: "-1", "retention.bytes": "-1",
		"local.retention.ms": "86400000",
	})
	p.warnf(t.Name, "Topic %s started uploading records to the object store after the backup. It is restored with "+
		"tiered storage enabled and unlimited retention, so it keeps all records until you set a retention limit.",
		t.Name)
	return true
}

// adoptedPointers returns the pointer that each partition of a topic adopts, and warns about later
// uploads that are not restored. The topic adopts none unless it is tiered or backed up.
func (p *planner) adoptedPointers(t BackupTopic, a config.TopicArchive) []metadata.ArchivePointer {
	pointers, all := make([]metadata.ArchivePointer, len(t.Partitions)), make([]archive.PartitionUploadsAfterBackup, len(t.Partitions))
	transactions := false
	for i := range t.Partitions {
		all[i] = p.LaterUploads.Partitions[metadata.PartitionID{Topic: t.ID, Partition: int32(i)}]
		transactions = transactions || all[i].HasTransactions
	}
	adopts := a.Tiered || a.Backup
	takesLater := adopts && p.Request.Partial || a.Tiered && (!transactions || !t.IsBackedUp())
	var left, beyond bool
	for i, later := range all {
		base := p.Source.RangesOf(t.ID, int32(i)).Base
		if adopts {
			pointers[i] = base.Pointer
		}
		// Without a catalog, the data objects of a compacted log may be only part of an upload of
		// the full log.
		if p.Request.Partial && (a.Tiered || !p.Source.IsTopicCompacted(t.ID)) {
			later.Pointer = later.ExtendedPointer
		}
		if takesLater && later.Pointer.End > base.End {
			pointers[i], beyond = later.Pointer, true
			if later.Pointer.Start > base.Start {
				p.notef(t.Name, "%s-%d starts at offset %d, because earlier records were deleted after the backup.",
					t.Name, i, later.Pointer.Start)
			}
		}
		end := max(base.End, pointers[i].End)
		if later.ExtendedPointer.End > end {
			left = true
			p.notef(t.Name, "%s-%d ends at offset %d. Offsets %v were uploaded later, and are not restored.",
				t.Name, i, end, archive.OffsetRange{Start: end, End: later.ExtendedPointer.End})
		}
		if later.Unreadable {
			p.warnf(t.Name, "Partition %s-%d may be missing records from offset %d onward, because an object that "+
				"was uploaded after the backup cannot be read.", t.Name, i, end)
		}
	}
	p.warnAboutLaterUploads(t.Name, left, beyond, transactions)
	return pointers
}

func (p *planner) warnAboutLaterUploads(topic string, left, beyond, transactions bool) {
	switch {
	case left && !p.Request.Partial:
		p.warnf(topic, "Records of topic %s that were uploaded after the backup are not restored. To restore them, "+
			"start the takeover with --partial; adding the flag on resume does not recover them. With --partial, "+
			"transactions may be restored incompletely.", topic)
	case left:
		p.warnf(topic, "Some records of topic %s that were uploaded after the backup are not restored.", topic)
	}
	switch {
	case beyond && transactions:
		p.warnf(topic, "The restore of topic %s also includes records uploaded after the backup. Transactions that "+
			"ran after the backup may be restored incompletely, and those without a commit marker are aborted.", topic)
	case beyond:
		p.notef(topic, "The restore of %s also includes records uploaded after the backup.", topic)
	}
}
