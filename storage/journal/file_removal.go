package journal

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// RemovalScope selects the files that a FileRemoval covers.
type RemovalScope int

const (
	// ScopeSealedFiles selects the files that accept no more commits. Those that were filled
	// completely are kept for reuse.
	ScopeSealedFiles RemovalScope = iota
	// ScopeUsedFiles also selects the current file. No file is kept for reuse, so that the records
	// are removed from the disk.
	ScopeUsedFiles
	// ScopeAllFiles also selects the prepared file, so that no journal remains.
	ScopeAllFiles
)

// FileRemoval removes the oldest files from a journal once their logs are synced. The caller syncs
// the logs with SyncLog, at any rate that it chooses, and then calls Finish. A journal has at most
// one FileRemoval at a time, but the caller may abandon one at any point.
type FileRemoval struct {
	j      *Journal
	scope  RemovalScope
	files  []*file
	unused []*file
	logs   []journaledLog
}

// BeginFileRemoval seals the files of a scope and returns their FileRemoval, or nil if there are
// none.
func (j *Journal) BeginFileRemoval(scope RemovalScope) *FileRemoval {
	j.mu.Lock()
	defer j.mu.Unlock()
	for range scope {
		j.sealLocked()
	}
	if len(j.mu.sealed) == 0 {
		return nil
	}
	r := &FileRemoval{j: j, scope: scope, files: slices.Clone(j.mu.sealed)}
	for _, h := range j.mu.journaled {
		if h.first <= r.files[len(r.files)-1].id.number {
			r.logs = append(r.logs, *h)
		}
	}
	slices.SortFunc(r.logs, func(a, b journaledLog) int { return cmp.Compare(a.name, b.name) })
	return r
}

// NumLogs is the number of logs that have records in the files.
func (r *FileRemoval) NumLogs() int { return len(r.logs) }

// SyncLog syncs log i by calling sync, unless it has been synced meanwhile. It can be called for
// several logs at a time, and again after an error.
func (r *FileRemoval) SyncLog(i int, sync func(*commitlog.Log) error) error {
	h := r.logs[i]
	if h.log.RecoveryPoint() >= h.end || sync(h.log) == nil {
		return nil
	}
	// The log may be closed, deleted or corrupt, or have no disk space for its leader epochs. Sync
	// its segments directly in that case, if they still exist. After a disk failure, this fails
	// too.
	fsys, dir := r.j.o.FS, filepath.Join(r.j.o.Dir, h.name)
	entries, err := fsys.ReadDir(dir)
	for _, e := range entries {
		if _, suffix, ok := files.ParseSegmentName(e.Name()); ok && suffix == files.SuffixLog && err == nil {
			err = ignoreMissing(files.Sync(fsys, filepath.Join(dir, e.Name())))
		}
	}
	return ignoreMissing(cmp.Or(err, fsys.SyncDir(dir)))
}

// Finish retires the files, after SyncLog has succeeded for every log. It can be called again after
// an error.
func (r *FileRemoval) Finish() error {
	for ; len(r.files) > 0; r.files = r.files[1:] {
		if err := r.unlist(r.files[0]); err != nil {
			return err
		}
	}
	var err error
	for _, f := range r.unused { // without a lock, because freeing the blocks may take long
		err = errors.Join(err, r.j.remove(f))
	}
	r.unused = nil
	return err
}

// unlist removes the oldest file from the list of files that recovery needs. The journal forgets
// the file only after that change is durable, because InvalidateLog must know about every entry
// that could be replayed after a crash.
func (r *FileRemoval) unlist(f *file) error {
	j := r.j
	_ = f.last.wait()
	j.listing.Lock()
	defer j.listing.Unlock()
	j.mu.Lock()
	listed := j.listedLocked()
	j.mu.Unlock()
	if !slices.Contains(listed, f) { // a later FileRemoval has already retired it
		return nil
	}
	f.close()
	if err := renameWithSuffix(j.o.FS, j.o.Dir, f.id, suffixRetired); err != nil {
		return err
	}
	if err := unlist(j.o.FS, j.o.Dir, f.id); err != nil {
		return err
	}
	if len(listed) == 1 {
		if err := removeList(j.o.FS, j.o.Dir); err != nil {
			return err
		}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.sealed = slices.Delete(j.mu.sealed, 0, 1)
	j.bytes.Add(-f.size)
	for name, h := range j.mu.journaled {
		if h.first = max(h.first, f.id.number+1); h.first > h.last {
			delete(j.mu.journaled, name)
		}
	}
	if r.scope == ScopeSealedFiles && f.filled && len(listed) > 1 {
		j.mu.spares = append(j.mu.spares, f)
		return nil
	}
	r.unused = append(append(r.unused, f), j.mu.spares...)
	j.mu.spares, j.mu.idle = nil, nil
	return nil
}
