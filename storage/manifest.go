package storage

import (
	"hash/maphash"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// largeManifest is the number of logs in a directory above which a new log is added to the manifest
// with the next checkpoint instead of immediately. Creating topics one by one would otherwise take
// quadratic time.
const largeManifest = 1000

// largeUnlinkDelay is the minimum delay before a deleted log is unlinked in a directory with more
// than largeManifest logs. One write of the manifest, usually the periodic one, then covers many
// deletions.
const largeUnlinkDelay = 5 * time.Second

func (dir *directory) hasLargeManifest() bool {
	dir.table.mu.RLock()
	defer dir.table.mu.RUnlock()
	return dir.count > largeManifest
}

// writeManifest writes the manifest of a directory if it has changed.
func (c *checkpointer) writeManifest() (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer func() {
		if err == nil {
			c.manifestUpdates.Add(1)
		}
		c.dir.reportCheckpoint(dirstate.ManifestFile, err)
	}()
	if c.manifestHash == c.eachManifestEntry(func(dirstate.ManifestEntry) {}) {
		return nil
	}
	m := dirstate.PartitionManifest{Runs: [2]uuid.UUID{c.incarnation}}
	if before := c.dir.start.Previous; before != nil {
		m.Runs[1] = before.Incarnation
	}
	m.Logs = make([]dirstate.ManifestEntry, 0, len(c.table.slotsOf(c.dir)))
	hash := c.eachManifestEntry(func(e dirstate.ManifestEntry) { m.Logs = append(m.Logs, e) })
	if err := c.dir.writeRootFile(dirstate.ManifestFile, m.Encode()); err != nil {
		return err
	}
	c.manifestHash = hash
	return nil
}

// beforeUnlink ensures that the manifest no longer lists the directories, and that their new names
// survive a power loss.
func (c *checkpointer) beforeUnlink(dirs []deletedDir) error {
	for _, x := range dirs {
		if x.unlistedAt == 0 || c.manifestUpdates.Load() < x.unlistedAt {
			return c.writeManifest()
		}
	}
	return c.dir.fs.SyncDir(c.dir.path)
}

// eachManifestEntry visits the entries that the manifest should have, and returns a hash of those
// entries, which is never 0.
func (c *checkpointer) eachManifestEntry(visit func(dirstate.ManifestEntry)) uint64 {
	var h maphash.Hash
	h.SetSeed(c.seed)
	slots := c.table.slotsOf(c.dir)
	c.table.mu.RLock()
	defer c.table.mu.RUnlock()
	for _, s := range slots {
		e := dirstate.ManifestEntry{Partition: s.tp, ID: s.id, RecoveryFlags: s.hint.RecoveryFlags}
		switch l := s.log; {
		case s.unlisted.Load():
			continue
		case l == nil && s.hint.Created: // a new directory's name may not be durable yet
			continue
		case l != nil && max(s.checkpointed[dirstate.CheckpointRecoveryPoint], s.checkpointed[dirstate.CheckpointHighWatermark]) <= l.End():
			e.RecoveryFlags = dirstate.RecoveryFlags{Tracked: l.CheckpointOffsets().GapsTracked, SameBoot: true}
		}
		maphash.WriteComparable(&h, e)
		visit(e)
	}
	return max(1, h.Sum64())
}

// recordOpened brings checkpoints and manifests up to date with logs that were just created or recovered. The checkpointer
// retries what fails.
func (d *Dirs) recordOpened(jobs []openJob) {
	for _, dir := range d.dirs {
		var err error
		due, large := false, dir.hasLargeManifest()
		for i := range jobs {
			if j := &jobs[i]; j.log != nil && j.slot.dir == dir && j.slot.stall() == nil && err == nil {
				due, err = due || !j.created || !large, j.slot.dir.checkpoints.beforeTruncate(j.slot, j.log.End())
			}
		}
		if due && err == nil {
			err = dir.checkpoints.writeManifest()
		}
		if err != nil {
			d.o.Logger.Warn("failed to write a checkpoint file", "dir", dir.path, "err", err)
		}
	}
}

// removeFromManifests removes partitions from the manifests, with one write per log directory. If a
// manifest cannot be written now, takeOutOfService later removes each partition individually.
func (d *Dirs) removeFromManifests(tps []files.TopicPartition) {
	slots := map[*directory][]*slot{}
	d.table.mu.RLock()
	for _, tp := range tps {
		if s := d.table.mu.slots[tp]; !d.table.mu.closed && s != nil && s.dir != nil && s.stall() == nil {
			s.unlisted.Store(true)
			slots[s.dir] = append(slots[s.dir], s)
		}
	}
	d.table.mu.RUnlock()
	for _, dir := range d.dirs {
		if len(slots[dir]) > 0 && dir.checkpoints.writeManifest() != nil {
			for _, s := range slots[dir] {
				s.unlisted.Store(false)
			}
		}
	}
}
