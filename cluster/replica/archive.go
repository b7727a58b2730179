package replica

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/storage/commitlog"
)

// Every replica knows its partition's pointer, and its log deletes and compacts by it. Package
// partition says what a log must do that is behind the archive, and catch_up.go does it.

// PointerOf returns the pointer that a replica has applied; the zero Pointer for none.
func PointerOf(p *Partition) metadata.Pointer {
	if pointer := p.pointer.Load(); pointer != nil {
		return *pointer
	}
	return metadata.Pointer{}
}

func partitionID(topic uuid.UUID, index int32) metadata.PartitionID {
	return metadata.PartitionID{Topic: topic, Partition: index}
}

// archived returns the pointer as the state machines take it.
func (p *Partition) archived() partition.Archived {
	pointer := p.pointer.Load()
	if pointer == nil || !p.Settings().archives() {
		return partition.Archived{}
	}
	return partition.Archived{
		Start: pointer.Start, End: pointer.End, LastEpoch: pointer.LastEpoch, Tiered: p.Settings().Topic.Archive.Tiered,
	}
}

func (s *Settings) archives() bool { return s.Topic.Archive.Tiered || s.Topic.Archive.Backup }

// logConfigAt returns the settings of a partition's log in an image, given those of its topic.
func (s *Set) logConfigAt(im *metadata.Image, settings *Settings, id metadata.PartitionID, c *metadata.Copy,
) commitlog.Config {
	config, archives := settings.logConfigIn(c), metadata.ArchivesOf(im)
	a, pointer := &config.Archive, archives.Pointer(id.Topic, id.Partition)
	if pointer.Exists() && settings.archives() {
		a.Exists, a.End, a.LastEpoch, a.Owned = true, pointer.End, int32(pointer.LastEpoch), s.owned
	}
	// Without the claim the metadata may be that of a recovery, and older than the log.
	a.Dropped = archives.Claim().State == metadata.ClaimHeld && !(a.Tiered && a.Exists)
	return config
}

// followArchives applies the pointers that have changed.
func (s *Set) followArchives(im *metadata.Image, delta metadata.Delta) {
	if delta.Claim {
		for p := range s.partitions {
			s.configure(p, im, p.role.Load().meta.Copying)
		}
		return
	}
	for _, id := range delta.Archives {
		if t, ok := s.byID.get(id.Topic); ok {
			if p := t.partition(id.Partition); p != nil {
				s.configure(p, im, p.role.Load().meta.Copying)
			}
		}
	}
}

// configure gives a replica its topic's settings, its pointer in im, and the copy state c.
func (s *Set) configure(p *Partition, im *metadata.Image, c *metadata.Copy) {
	if p.log == nil {
		return
	}
	id := partitionID(p.TopicID(), p.index)
	config := s.logConfigAt(im, p.Settings(), id, c)
	p.log.SetConfig(config)
	start := int64(0)
	if pointer := metadata.ArchivesOf(im).Pointer(id.Topic, id.Partition); pointer.Exists() {
		kept := pointer // only this one escapes
		p.pointer.Store(&kept)
		if config.Archive.Tiered {
			start = pointer.Start
		}
	} else {
		p.pointer.Store(nil)
	}
	if config.Archive.Dropped {
		start = p.log.LocalStart()
	}
	// If the disk refuses, the next pointer, the leader or the next round of retention raises it.
	if start > p.log.Start() && p.followStart(start) == nil {
		p.advance(-1, 0, nil) // notify the followers
	}
	if w := p.awaitsArchive.Load(); w != nil && !config.Archive.Exists && !(w.unclaimed && config.Archive.Tiered) {
		s.endWait(w, im)
	}
}

// holdsArchive reports whether a replica may lead. atRest avoids loading an idle log.
func (p *Partition) holdsArchive(atRest bool) bool {
	a, log := p.archived(), p.logState()
	epochAt := func(offset int64) metadata.LeaderEpoch {
		if atRest {
			return metadata.LeaderEpoch(commitlog.EpochAtRest(p.log, offset))
		}
		return p.EpochAt(offset)
	}
	return a.HeldBy(log, epochAt) || a.Outlived(log, epochAt)
}

// checkArchive decides whether a replica must catch up with the archive before it leads in m. old
// is its role before this image. It returns the work, which the caller queues after Become.
func (s *Set) checkArchive(p *Partition, im *metadata.Image, old *role, m *metadata.Partition) *catchUp {
	if m.LeaderEpoch < old.meta.LeaderEpoch || m.LeaderEpoch == old.meta.LeaderEpoch && m.Leader == old.meta.Leader {
		return nil
	}
	if w := p.awaitsArchive.Swap(nil); w != nil {
		w.stop()
	}
	claim := metadata.ArchivesOf(im).Claim()
	unclaimed := p.Settings().Topic.Archive.Tiered && claim.State == metadata.ClaimReleased
	if m.Leader != s.self || p.pointer.Load() == nil && !unclaimed || p.role.Load().err != nil {
		return nil
	}
	// First the epoch, so that no earlier leader's truncation follows the check. Become reports
	// errors.
	if p.log.SetEpoch(int32(m.LeaderEpoch)) != nil || !unclaimed && p.holdsArchive(true) {
		return nil
	}
	w := &catchUp{p: p, epoch: m.LeaderEpoch, unclaimed: unclaimed, generation: claim.Generation}
	p.awaitsArchive.Store(w)
	if unclaimed {
		return w
	}
	report := s.logger.Warn
	if m.Copying != nil && m.Copying.Hold { // a take-over begins with empty logs
		report = s.logger.Info
	}
	report("new leader lacks archived records, and serves nobody until it has them", "topic", p.Topic(),
		"partition", p.index, "epoch", m.LeaderEpoch, "end", p.log.End(), "archive_end", PointerOf(p).End)
	return w
}

// endWait lets a leader serve that has waited for the archive. The caller holds applying.
func (s *Set) endWait(w *catchUp, im *metadata.Image) {
	w.stop()
	if w.p.awaitsArchive.CompareAndSwap(w, nil) {
		s.become(w.p, im, w.p.role.Load().meta)
	}
}

// awaitedArchive returns why a leader does not serve yet, or nil.
func (p *Partition) awaitedArchive() *AwaitsArchiveError {
	w := p.awaitsArchive.Load()
	if w == nil || p.role.Load().err != nil {
		return nil
	}
	e := &AwaitsArchiveError{End: p.log.End(), ArchiveEnd: PointerOf(p).End, Unclaimed: w.unclaimed}
	if err := w.failure.Load(); err != nil {
		e.Err = *err
	}
	return e
}

// LacksStore reports whether this broker has replicas of a tiered or backed-up topic, and no store.
// Their retention or compaction then waits for uploads that never come.
func LacksStore(s *Set) bool {
	if s.env.remote == nil && metadata.ArchivesOf(s.Image()).Claim().State != metadata.ClaimNone {
		for t := range s.byID.all() {
			if t.settings.Load().archives() {
				return true
			}
		}
	}
	return false
}
