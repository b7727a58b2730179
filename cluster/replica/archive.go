package replica

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
)

// The archive of a partition is the copy of its committed records in the object store. The metadata
// image has a pointer (metadata.ArchivePointer) to the offsets that the archive holds. Every replica
// passes that pointer to its log, whose retention and compaction depend on it.
//
// This file also checks each newly elected leader against the pointer. A leader that is missing
// archived records would assign their offsets to new records, so it serves no requests until it has
// caught up. Package replication decides what such a log must do, and archive_catchup.go does it.

// ArchivePointer returns the archive pointer that the replica has applied, or the zero value if the
// partition has no archive.
func (p *Partition) ArchivePointer() metadata.ArchivePointer {
	if pointer := p.pointer.Load(); pointer != nil {
		return *pointer
	}
	return metadata.ArchivePointer{}
}

func partitionID(topic uuid.UUID, index int32) metadata.PartitionID {
	return metadata.PartitionID{Topic: topic, Partition: index}
}

// archivedRange converts the archive pointer to the type that package replication uses. The result
// is zero if there is no pointer, or if the topic is neither tiered nor backed up.
func (p *Partition) archivedRange() replication.ArchivedRange {
	pointer := p.pointer.Load()
	if pointer == nil || !p.Settings().usesObjectStore() {
		return replication.ArchivedRange{}
	}
	return replication.ArchivedRange{
		Start: pointer.Start, End: pointer.End, LastEpoch: pointer.LastEpoch, Tiered: p.Settings().Topic.Archive.Tiered,
	}
}

func (s *Settings) usesObjectStore() bool { return s.Topic.Archive.Tiered || s.Topic.Archive.Backup }

// logConfigFromImage returns the configuration of a partition's log. It combines the topic's
// settings, the state c of any mirror or restore, and its archive pointer in the image.
func (s *Set) logConfigFromImage(im *metadata.Image, settings *Settings, id metadata.PartitionID, c *metadata.Ingest,
) commitlog.Config {
	config, archives := settings.logConfigForIngest(c), metadata.ArchivesOf(im)
	a, pointer := &config.Archive, archives.Pointer(id.Topic, id.Partition)
	if pointer.Exists() && settings.usesObjectStore() {
		a.Exists, a.End, a.LastEpoch, a.Owned = true, pointer.End, int32(pointer.LastEpoch), s.ownsStore
	}
	if config.SuspendCleanup && a.Tiered {
		a.Restoring, config.FileDeleteDelay = true, 0
	}
	if t, ok := im.TopicByID(id.Topic); ok && a.Tiered && a.Exists {
		changed := im.ConfigVersion(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name})
		a.CatalogOutdated = pointer.Catalog.Compare(metadata.ArchiveVersion{Generation: archives.Ownership().Generation, Index: changed}) < 0
	}
	// Dropped lets the log discard the offsets of records that only the archive had. It is set only
	// while the cluster owns the store, because after a recovery from a lost quorum the metadata
	// may be older than the log.
	a.Dropped = archives.Ownership().State == metadata.OwnershipHeld && !(a.Tiered && a.Exists)
	return config
}

// applyArchiveChanges reconfigures the replicas whose archive pointer has changed, or all replicas
// if the cluster's ownership of the object store has changed.
func (s *Set) applyArchiveChanges(im *metadata.Image, delta metadata.Delta) {
	if delta.Ownership {
		for p := range s.partitions {
			s.configureLog(p, im, p.role.Load().meta.Ingest)
		}
		return
	}
	for _, id := range delta.Archives {
		if t, ok := s.byID.get(id.Topic); ok {
			if p := t.partition(id.Partition); p != nil {
				s.configureLog(p, im, p.role.Load().meta.Ingest)
			}
		}
	}
}

// configureLog applies the topic's settings, the archive pointer in im, and the state c of any
// mirror or restore to a replica's log. It raises the log start offset if the archive's start has
// advanced.
func (s *Set) configureLog(p *Partition, im *metadata.Image, c *metadata.Ingest) {
	if p.log == nil {
		return
	}
	id := partitionID(p.TopicID(), p.index)
	config := s.logConfigFromImage(im, p.Settings(), id, c)
	p.log.SetConfig(config)
	start := int64(0)
	if pointer := metadata.ArchivesOf(im).Pointer(id.Topic, id.Partition); pointer.Exists() {
		kept := pointer // a copy, so that only this branch allocates
		p.pointer.Store(&kept)
		if config.Archive.Tiered {
			start = pointer.Start
		}
	} else {
		p.pointer.Store(nil)
	}
	// A disk error is ignored: the next pointer, the leader or the next retention pass raises the
	// log start offset again.
	dropped := config.Archive.Dropped && p.log.LocalStart() > p.log.Start() &&
		p.log.StartState().AdvanceToLocalStart(p.role.Load().leads) == nil
	if dropped || start > p.log.Start() && p.raiseLogStart(start) == nil {
		p.advanceWatermark(-1, 0, nil) // notify the followers
	}
	if w := p.awaitsArchive.Load(); w != nil && !config.Archive.Exists && !(w.unclaimed && config.Archive.Tiered) {
		s.endArchiveWait(w, im)
	}
}

// hasArchivedRecords reports whether the log has all archived records, or is allowed to differ from
// its backup (replication.ArchivedRange.SupersededByLog). The replica may then lead. If atRest is
// set, an idle log is not loaded for the check.
func (p *Partition) hasArchivedRecords(atRest bool) bool {
	a, log := p.archivedRange(), p.logState()
	epochAt := func(offset int64) metadata.LeaderEpoch {
		if atRest {
			return metadata.LeaderEpoch(p.log.CheckpointedEpochAt(offset))
		}
		return p.EpochAt(offset)
	}
	return a.MatchesLog(log, epochAt) || a.SupersededByLog(log, epochAt)
}

// archiveCatchUpIfNeeded decides whether a replica must catch up with the archive before it leads
// in the new state m. The parameter old is the replica's previous role. The result is the catch-up
// job, which the caller queues after ApplyRole, or nil if no job is needed.
func (s *Set) archiveCatchUpIfNeeded(p *Partition, im *metadata.Image, old *role, m *metadata.Partition,
) *archiveCatchUp {
	if m.LeaderEpoch < old.meta.LeaderEpoch || m.LeaderEpoch == old.meta.LeaderEpoch && m.Leader == old.meta.Leader {
		return nil
	}
	if w := p.awaitsArchive.Swap(nil); w != nil {
		w.stop()
	}
	claim := metadata.ArchivesOf(im).Ownership()
	unclaimed := p.Settings().Topic.Archive.Tiered && claim.State == metadata.OwnershipReleased
	if m.Leader != s.self || p.pointer.Load() == nil && !unclaimed || p.role.Load().err != nil {
		return nil
	}
	// Set the epoch first, so that a fetcher of an earlier epoch cannot truncate the log after the
	// check. If that fails, ApplyRole reports the error.
	if p.log.SetEpoch(int32(m.LeaderEpoch)) != nil || !unclaimed && p.hasArchivedRecords(true) {
		return nil
	}
	w := &archiveCatchUp{p: p, epoch: m.LeaderEpoch, unclaimed: unclaimed, generation: claim.Generation}
	p.awaitsArchive.Store(w)
	if unclaimed {
		return w
	}
	report := s.logger.Warn
	if m.Ingest != nil && m.Ingest.HoldRetention { // expected: restoring a whole cluster begins with empty logs
		report = s.logger.Info
	}
	report("new leader is missing records that are in the object store; the partition is unavailable until the "+
		"leader has downloaded them", "topic", p.Topic(),
		"partition", p.index, "epoch", m.LeaderEpoch, "end", p.log.End(), "archive_end", p.ArchivePointer().End)
	return w
}

// endArchiveWait ends a leader's wait for the archive and lets it serve requests. The caller holds
// s.applying.
func (s *Set) endArchiveWait(w *archiveCatchUp, im *metadata.Image) {
	w.stop()
	if w.p.awaitsArchive.CompareAndSwap(w, nil) {
		s.assignRole(w.p, im, w.p.role.Load().meta)
	}
}

// archiveWaitError returns an error that describes the wait if this leader is still catching up
// with the archive, and otherwise nil.
func (p *Partition) archiveWaitError() *ArchiveCatchUpError {
	w := p.awaitsArchive.Load()
	if w == nil || p.role.Load().err != nil {
		return nil
	}
	e := &ArchiveCatchUpError{End: p.log.End(), ArchiveEnd: p.ArchivePointer().End, Unclaimed: w.unclaimed}
	if err := w.failure.Load(); err != nil {
		e.Err = *err
	}
	return e
}

// PartitionsAwaitingArchive lists the partitions that this broker leads, but does not serve until
// it has caught up with their archives.
func PartitionsAwaitingArchive(s *Set) (waiting []metadata.PartitionID) {
	for p := range s.partitions {
		if p.archiveWaitError() != nil {
			waiting = append(waiting, partitionID(p.TopicID(), p.index))
		}
	}
	return waiting
}

// IsMissingObjectStore reports whether this broker has replicas of a tiered or backed-up topic although it
// has no object store configured. Their retention or compaction then waits for uploads that never
// happen.
func IsMissingObjectStore(s *Set) bool {
	if s.env.remote == nil && metadata.ArchivesOf(s.Image()).Ownership().State != metadata.OwnershipNone {
		for t := range s.byID.all() {
			if t.settings.Load().usesObjectStore() {
				return true
			}
		}
	}
	return false
}
