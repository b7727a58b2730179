package storage

import (
	"slices"

	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// largeManifest is the number of logs above which new ones wait for the next checkpoint to be listed. Creating topics
// one by one would otherwise take quadratic time.
const largeManifest = 1000

// writeManifest writes the manifest of a directory if it has changed.
func (c *checkpointer) writeManifest() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := dirstate.Manifest{Runs: [2]uuid.UUID{c.incarnation}}
	if before := c.dir.start.Previous; before != nil {
		m.Runs[1] = before.Incarnation
	}
	slots := c.table.slotsOf(c.dir)
	m.Logs = make([]dirstate.ManifestEntry, 0, len(slots))
	c.table.mu.RLock()
	for _, s := range slots {
		e := dirstate.ManifestEntry{Partition: s.tp, ID: s.id, Trust: s.hint.Trust}
		switch l := s.log; {
		case s.unlisted.Load():
			continue
		case l == nil && s.hint.Created: // its name may not be durable yet
			continue
		case l != nil && max(s.checkpointed[dirstate.RecoveryPoint], s.checkpointed[dirstate.HighWatermark]) <= l.End():
			e.Trust = dirstate.Trust{Tracked: l.Checkpoint().Tracked, SameBoot: true}
		}
		m.Logs = append(m.Logs, e)
	}
	c.table.mu.RUnlock()
	if c.listed != nil && slices.Equal(c.listed, m.Logs) {
		return nil
	}
	if err := c.dir.writeRoot(dirstate.ManifestFile, m.Encode()); err != nil {
		return err
	}
	c.listed = m.Logs
	return nil
}

// recordOpened brings checkpoints and manifests up to date with logs that were just created or recovered. The checkpointer
// retries what fails.
func (d *Dirs) recordOpened(jobs []openJob) {
	for _, dir := range d.dirs {
		var err error
		d.table.mu.RLock()
		due, large := false, dir.count > largeManifest
		d.table.mu.RUnlock()
		for i := range jobs {
			if j := &jobs[i]; j.log != nil && j.slot.dir == dir && j.slot.stall() == nil && err == nil {
				due, err = due || !j.made || !large, j.slot.dir.checkpoints.beforeTruncate(j.slot, j.log.End())
			}
		}
		if due && err == nil {
			err = dir.checkpoints.writeManifest()
		}
		if err != nil {
			d.o.Logger.Warn("checkpoint not written", "dir", dir.path, "err", err)
		}
	}
}

// unlist takes partitions out of the manifests, with one write for each directory. Where that is not possible now,
// setAside does it for each partition.
func (d *Dirs) unlist(tps []files.TopicPartition) {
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
