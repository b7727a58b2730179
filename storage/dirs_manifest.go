package storage

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/uuid"
)

// manifestFile lists the partitions of a log directory with their topic ids, which the checkpoints lack.
const manifestFile = "karst.partitions"

// largeManifest is the number of logs above which new ones wait for the next checkpoint to be listed. Creating topics
// one by one would otherwise take quadratic time.
const largeManifest = 1000

// manifest is the content of that file.
type manifest struct {
	// runs are the run that wrote the file and the one before, since it is written ahead of karst.start. If karst.start
	// names neither, a version that ignores the file has run since.
	runs [2]uuid.UUID
	logs []manifestEntry
}

type manifestEntry struct {
	tp TopicPartition
	id uuid.UUID
	logTrust
}

// logTrust says how strictly a log is checked when it is opened.
type logTrust struct {
	tracked  bool // see Options.Tracked
	sameBoot bool // see Options.SameBoot
}

func (m manifest) encode() []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "%s 1\nrun %s\nrun %s\n", manifestFile, m.runs[0], m.runs[1])
	for _, e := range m.logs {
		fmt.Fprintf(&b, "log %s %d %s %t %t\n", e.tp.Topic, e.tp.Partition, e.id, e.tracked, e.sameBoot)
	}
	return seal(b.String())
}

func parseManifest(b []byte) (m manifest, err error) {
	text, err := unseal(b)
	f := sealedFields{rest: text, err: err}
	f.word(manifestFile, func(s string) error { return expect(s, "1") })
	for i := range m.runs {
		f.word("run", func(s string) (err error) { m.runs[i], err = uuid.Parse(s); return err })
	}
	for f.rest != "" && f.err == nil {
		f.word("log", func(line string) error {
			w := strings.Split(line, " ")
			if len(w) != 5 || !validTopic(w[0]) {
				return fmt.Errorf("log line %.60q", line)
			}
			partition, perr := number(w[1], 32)
			id, err := uuid.Parse(w[2])
			m.logs = append(m.logs, manifestEntry{TopicPartition{w[0], int32(partition)}, id, logTrust{w[3] == "true", w[4] == "true"}})
			return errors.Join(perr, err)
		})
	}
	return m, f.err
}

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
			e.logTrust = logTrust{tracked: l.tracked.Load(), sameBoot: true}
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
