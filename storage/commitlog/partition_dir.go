package commitlog

import (
	"errors"
	"os"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/iosched"
)

// partitionDir is the directory that holds a log's files, with the callbacks and flags of the log
// directory that contains it. It is immutable: a move to another log directory replaces it.
type partitionDir struct {
	fs    vfs.FS
	path  string
	cache *FileCache
	log   *Log
	space *DiskSpace

	// These fields are copied from Options, and each may be nil.
	queue          *iosched.Queue
	stalled        *atomic.Pointer[files.StallError]
	beforeTruncate func(l *Log, to int64) error
	leaveJournal   func(*Log) error
	retentionDue   func(*Log)
	offline        func(error)
}

func newPartitionDir(l *Log, o *Options) *partitionDir {
	d := &partitionDir{
		fs: o.FS, cache: o.Cache, log: l,
		queue: o.Queue, space: o.Space, stalled: o.Stalled,
		beforeTruncate: o.BeforeTruncate, leaveJournal: o.LeaveJournal, retentionDue: o.OnRetentionDue, offline: o.OnOffline,
	}
	if d.space == nil {
		d.space = new(DiskSpace)
	}
	if before := l.dir(); before != nil { // the log is moving to another directory, and keeps its file cache
		d.cache = before.cache
	}
	d.path = d.cache.paths.store(o.Dir)
	return d
}

// fail takes the log offline, unless it has moved to another directory meanwhile.
func (d *partitionDir) fail(err error) {
	if d.log.dir() == d {
		_ = d.log.health.fail(err)
	}
}

func (d *partitionDir) stallError() error {
	if d.stalled != nil {
		if err := d.stalled.Load(); err != nil {
			return err
		}
	}
	return nil
}

// fullError returns a *files.FullError if the disk has no space for an append of n bytes with
// purpose p.
func (d *partitionDir) fullError(p writePurpose, n int) error {
	if !d.space.admits(p, n) {
		return &files.FullError{Dir: d.path}
	}
	return nil
}

func (d *partitionDir) names() ([]string, error) {
	entries, err := d.fs.ReadDir(d.path)
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, err
}

// sync makes the directory's entries durable. If descriptors have run out, it closes idle files and retries.
func (d *partitionDir) sync() error {
	err := d.fs.SyncDir(d.path)
	for range 16 {
		if err == nil || !files.IsOutOfDescriptors(err) || !d.cache.closeOneIdle() {
			break
		}
		err = d.fs.SyncDir(d.path)
	}
	return err
}

// removeFiles removes all files of the segment at base except its snapshot. The index files are
// removed first, because recovery treats an index without its .log file as a sign of corruption.
func removeFiles(fsys vfs.FS, dir string, base int64) error {
	for _, suffix := range []string{files.SuffixIndex, files.SuffixTimeIndex, files.SuffixLog, files.SuffixTxnIndex} {
		if rerr := fsys.Remove(files.SegmentPath(dir, base, suffix)); rerr != nil && !errors.Is(rerr, os.ErrNotExist) {
			return rerr
		}
	}
	return nil
}
