package journal

import (
	"cmp"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// Retirement ends the oldest file of a journal, once its logs are synced. It goes one log at a
// time, so that the caller can spread the syncs: all at once would delay the commits that producers
// wait for. A journal has at most one Retirement at a time, but one may be given up at any point.
type Retirement struct {
	j    *Journal
	file *file
	left []Held
}

// Files is the number of files that are not retired yet.
func (j *Journal) Files() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.mu.files)
}

// Retire closes the oldest file for new entries, and returns its Retirement, or nil if the journal
// has no file.
func (j *Journal) Retire() *Retirement {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.mu.files) == 0 {
		return nil
	}
	oldest := j.mu.files[0]
	oldest.seal()
	byName := func(a, b Held) int { return cmp.Compare(a.name, b.name) }
	return &Retirement{j: j, file: oldest, left: slices.SortedFunc(maps.Values(oldest.logs), byName)}
}

// Left is the number of logs that Step has yet to visit.
func (r *Retirement) Left() int { return len(r.left) }

// Step syncs the next log by calling sync, unless it has been synced meanwhile. After an error the
// next Step tries the same log again.
func (r *Retirement) Step(sync func(*commitlog.Log) error) error {
	h := r.left[0]
	if h.Log.RecoveryPoint() < h.end && sync(h.Log) != nil {
		// The log may be closed, deleted or damaged, or lack the space for its epochs. Then its
		// segment is still synced here, if it is there. After a failure of the disk this fails too.
		path := files.SegmentPath(filepath.Join(r.j.o.Dir, h.name), h.base, files.SuffixLog)
		if err := ignoreMissing(files.Sync(r.j.o.FS, path)); err != nil {
			return err
		}
	}
	r.left = r.left[1:]
	return nil
}

// Finish runs the remaining steps. It then deletes the file, or keeps it for the next one to
// overwrite. It can be called again after an error.
func (r *Retirement) Finish(sync func(*commitlog.Log) error) error {
	for r.Left() > 0 {
		if err := r.Step(sync); err != nil {
			return err
		}
	}
	unused, err := r.unlist()
	// Without the lock, because freeing the blocks may take long. The next start removes what is
	// left.
	for _, f := range unused {
		err = errors.Join(err, ignoreMissing(r.j.o.FS.Remove(r.j.path(f.id)+suffixRetired)))
	}
	return err
}

// unlist makes the file unneeded, and returns the files to delete. The journal forgets the file
// only after that is durable, because Release must know of every entry that a crash could bring
// back.
func (r *Retirement) unlist() (unused []*file, err error) {
	j, f := r.j, r.file
	j.mu.Lock()
	defer j.mu.Unlock()
	if !slices.Contains(j.mu.files, f) {
		return nil, nil
	}
	if err := setAside(j.o.FS, j.o.Dir, f.id, suffixRetired); err != nil {
		return nil, err
	}
	if err := unlist(j.o.FS, j.o.Dir, f.id); err != nil {
		return nil, err
	}
	last := len(j.mu.files) == 1
	if last {
		if err := removeList(j.o.FS, j.o.Dir); err != nil {
			return nil, err
		}
		j.mu.commit, j.mu.wire = nil, nil
	}
	j.mu.files = slices.Delete(j.mu.files, 0, 1)
	j.bytes.Add(-f.size)
	if j.mu.spare != nil {
		unused, j.mu.spare = append(unused, j.mu.spare), nil
	}
	if last || !j.trim(f) {
		return append(unused, f), nil
	}
	f.logs, j.mu.spare = nil, f
	return unused, nil
}

// trim cuts a retired file to its own commits, so that no older records stay in it.
func (j *Journal) trim(f *file) (done bool) {
	h, err := j.o.FS.OpenFile(j.path(f.id)+suffixRetired, os.O_RDWR, 0)
	if err != nil {
		return false
	}
	f.length = f.size
	return errors.Join(h.Truncate(f.size), h.Close()) == nil
}

// Close retires all files. No other call may run or follow.
func (j *Journal) Close() error {
	for r := j.Retire(); r != nil; r = j.Retire() {
		if err := r.Finish((*commitlog.Log).Sync); err != nil {
			return err
		}
	}
	return nil
}

// Abandon closes the journal's descriptor and leaves its files for the next start.
func (j *Journal) Abandon() {
	if !j.mu.TryLock() { // the disk hangs
		return
	}
	defer j.mu.Unlock()
	if open := j.openLocked(); open != nil {
		open.seal()
	}
}
