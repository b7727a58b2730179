package journal

import (
	"encoding/binary"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/wal"
)

// Options configure the location and the limits of a journal.
type Options struct {
	FS  vfs.FS
	Dir string    // the log directory
	Run uuid.UUID // the random id of this run of the broker

	// MinFileBytes and MaxFileBytes limit the size of a file, and are powers of two. A commit
	// accepts no more logs once it has reached half of MinFileBytes, and accepts no log whose new
	// bytes exceed a quarter of it.
	MinFileBytes, MaxFileBytes int64
	// MaxLogs is the maximum number of logs that may have records in the journal.
	MaxLogs int
	// OnSealed, unless nil, is called when a file stops accepting commits. It must not block or
	// call the journal.
	OnSealed func()
}

// Journal writes the journal of one log directory. It runs no goroutine, and has no file until the
// caller asks for one: the caller decides when to call PrepareNextFile, Sync and BeginFileRemoval.
// These methods may run concurrently with each other, and so may several calls of Sync.
type Journal struct {
	o      Options
	prefix string       // path prefix of the partitions in the log directory
	bytes  atomic.Int64 // total size of the commits in all files
	ready  atomic.Bool  // see Ready

	listing sync.Mutex // held while files are created or removed; taken before mu

	mu struct { // never held while a file is written or synced
		sync.Mutex
		sealed    []*file // files that accept no more commits, the oldest first
		current   *file   // the file that accepts commits
		next      *file   // prepared to follow current
		spares    []*file // retired files that can be overwritten
		nextID    wal.FileGeneration
		journaled map[string]*journaledLog // by the name of the partition's directory
		last      *commit                  // the newest commit in flight
		failed    bool                     // a commit has failed, and later commits are still in flight
		idle      []*buffers
	}
}

// file is a file of the journal.
type file struct {
	id     fileID
	f      vfs.File // closed when the file is retired
	length int64
	size   int64 // the position of the next commit
	synced int64 // the position below which all commits are synced
	filled bool  // the file was sealed because it had no more room
	// previous is the commit to an earlier file that was in flight at this file's first commit.
	previous *commit
	last     *commit // the file's newest commit
}

// journaledLog is a log that has records in the journal.
type journaledLog struct {
	log         *commitlog.Log
	name        string
	end         int64              // the offset after the log's journaled records
	first, last wal.FileGeneration // the range of files that may contain the log's records
}

// New returns the journal of a log directory that has none on disk; see Unreplayed.
func New(o Options) *Journal {
	j := &Journal{o: o}
	j.prefix, _ = filepath.Split(filepath.Join(o.Dir, "partition"))
	j.mu.nextID = wal.FileGeneration(binary.BigEndian.Uint32(o.Run[:])) << 32
	j.mu.journaled = map[string]*journaledLog{}
	return j
}

// Bytes is the size of the commits that are not retired yet.
func (j *Journal) Bytes() int64 { return j.bytes.Load() }

// Ready reports whether the journal has a file that accepts commits.
func (j *Journal) Ready() bool { return j.ready.Load() }

// FileStats describes the files of a journal that are not retired.
type FileStats struct {
	TotalSize   int64 // the disk space of all files
	SealedBytes int64 // the size of the commits in the sealed files
	HasCurrent  bool  // a file accepts commits
	HasNext     bool  // a file is prepared to follow the current file
}

// FileStats returns the present state of the files.
func (j *Journal) FileStats() FileStats {
	j.mu.Lock()
	defer j.mu.Unlock()
	s := FileStats{HasCurrent: j.mu.current != nil, HasNext: j.mu.next != nil}
	for _, f := range j.mu.sealed {
		s.SealedBytes += f.size
	}
	for _, f := range j.listedLocked() {
		s.TotalSize += f.length
	}
	return s
}

// listedLocked returns the files that are not retired, the oldest first.
func (j *Journal) listedLocked() []*file {
	listed := append([]*file(nil), j.mu.sealed...)
	for _, f := range []*file{j.mu.current, j.mu.next} {
		if f != nil {
			listed = append(listed, f)
		}
	}
	return listed
}

// sealLocked seals the current file, so that it accepts no more commits. The next file, if any,
// replaces it.
func (j *Journal) sealLocked() {
	if j.mu.current != nil {
		j.mu.sealed = append(j.mu.sealed, j.mu.current)
		if j.o.OnSealed != nil {
			j.o.OnSealed()
		}
	}
	j.mu.current, j.mu.next = j.mu.next, nil
	j.ready.Store(j.mu.current != nil)
}

func (j *Journal) path(id fileID) string { return filepath.Join(j.o.Dir, id.name()) }

// Close retires all files. No other call may run or follow.
func (j *Journal) Close() error {
	r := j.BeginFileRemoval(ScopeAllFiles)
	if r == nil {
		return nil
	}
	for i := range r.NumLogs() {
		if err := r.SyncLog(i, (*commitlog.Log).Sync); err != nil {
			return err
		}
	}
	return r.Finish()
}

// CloseKeepingFiles closes the journal's file descriptors, and leaves its files for the next
// startup to replay.
func (j *Journal) CloseKeepingFiles() {
	if !j.mu.TryLock() { // the disk hangs
		return
	}
	defer j.mu.Unlock()
	j.sealLocked()
	j.sealLocked()
	for _, f := range j.mu.sealed {
		f.close()
	}
}
