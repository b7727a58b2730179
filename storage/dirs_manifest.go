package storage

import (
	"slices"

	"github.com/karstlog/karst/internal/uuid"
)

// largeManifest is the number of logs above which new ones wait for the next checkpoint to be listed. Creating topics
// one by one would otherwise take quadratic time.
const largeManifest = 1000

// keepManifest writes the manifest of a directory if it has changed.
func (d *Dirs) keepManifest(dir *directory) error {
	dir.keeping.Lock()
	defer dir.keeping.Unlock()
	m := manifest{runs: [2]uuid.UUID{d.incarnation}}
	if before := dir.start.before; before != nil {
		m.runs[1] = before.incarnation
	}
	slots := d.slotsOf(dir)
	m.logs = make([]manifestEntry, 0, len(slots))
	d.mu.RLock()
	for _, s := range slots {
		e := manifestEntry{s.tp, s.id, s.hint.logTrust}
		switch l := s.log; {
		case s.unlisted.Load():
			continue
		case l == nil && s.hint.created: // its name may not be durable yet
			continue
		case l != nil && max(s.kept[recoveryPoint], s.kept[highWatermark]) <= l.End():
			e.logTrust = logTrust{tracked: l.Checkpoint().Tracked, sameBoot: true}
		}
		m.logs = append(m.logs, e)
	}
	d.mu.RUnlock()
	if dir.listed != nil && slices.Equal(dir.listed, m.logs) {
		return nil
	}
	if err := d.writeRoot(dir, manifestFile, m.encode()); err != nil {
		return err
	}
	dir.listed = m.logs
	return nil
}

// recordOpened brings checkpoints and manifests up to date with logs that were just created or recovered. The keeper
// retries what fails.
func (d *Dirs) recordOpened(jobs []openJob) {
	for _, dir := range d.dirs {
		var err error
		d.mu.RLock()
		due, large := false, dir.count > largeManifest
		d.mu.RUnlock()
		for i := range jobs {
			if j := &jobs[i]; j.log != nil && j.slot.dir == dir && j.slot.stall() == nil && err == nil {
				due, err = due || !j.made || !large, d.beforeCut(j.slot, j.log.End())
			}
		}
		if due && err == nil {
			err = d.keepManifest(dir)
		}
		if err != nil {
			d.o.Logger.Warn("checkpoint not written", "dir", dir.path, "err", err)
		}
	}
}

// unlist takes partitions out of the manifests, with one write for each directory. Where that is not possible now,
// setAside does it for each partition.
func (d *Dirs) unlist(tps []TopicPartition) {
	slots := map[*directory][]*slot{}
	d.mu.RLock()
	for _, tp := range tps {
		if s := d.mu.slots[tp]; !d.mu.closed && s != nil && s.dir != nil && s.stall() == nil {
			s.unlisted.Store(true)
			slots[s.dir] = append(slots[s.dir], s)
		}
	}
	d.mu.RUnlock()
	for _, dir := range d.dirs {
		if len(slots[dir]) > 0 && d.keepManifest(dir) != nil {
			for _, s := range slots[dir] {
				s.unlisted.Store(false)
			}
		}
	}
}
