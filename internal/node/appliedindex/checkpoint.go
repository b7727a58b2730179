// Package appliedindex keeps a note of the last metadata entry that a broker has applied, in its data
// directory and in each log directory. Raft does not store that, and only such a note proves later
// that the metadata has gone back. Each directory has its own, because each may be a volume that is
// restored to another moment.
//
// A note may trail, or be lost: what it says stays true. So nothing waits for its writes.
package appliedindex

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
)

const (
	fileName = "karst.applied"
	// A note that has changed is written within writeInterval, and synced within syncInterval.
	writeInterval = 50 * time.Millisecond
	syncInterval  = time.Second
	// stopTimeout limits the wait for a disk that hangs.
	stopTimeout = time.Second
)

// Checkpoint is the content of the file: these fields in big-endian order, and their CRC-32. It has a
// fixed size and is overwritten in place, so it needs no room on a full disk.
type Checkpoint struct {
	Run uuid.UUID // the incarnation that wrote it
	quorum.Position
	// Ahead is the most by which a log's leader epoch exceeded that of its partition at the start.
	Ahead metadata.LeaderEpoch
	// RollbackDetected says that the broker has stopped for that. The proof itself would fade, as the other
	// brokers go on to use the same epochs.
	RollbackDetected bool
}

// Read returns the note in a directory, or the zero Note if it has none that can be read.
func Read(fsys vfs.FS, dir string) (n Checkpoint) {
	b, _, _ := vfs.ReadFile(fsys, filepath.Join(dir, fileName))
	if _, err := binary.Decode(b, binary.BigEndian, &n); err != nil || string(n.encode()) != string(b) {
		return Checkpoint{}
	}
	return n
}

func (n Checkpoint) encode() []byte {
	b, _ := binary.Append(nil, binary.BigEndian, n) // all fields have a fixed size
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// ReadNewest returns the newest note of the broker's last run, or the zero Note. If a release without
// notes has run since, an earlier note no longer describes the logs.
func ReadNewest(fsys vfs.FS, data string, logDirs []string) (newest Checkpoint) {
	for _, dir := range append([]string{data}, logDirs...) {
		if n := Read(fsys, dir); n.Compare(newest.Position) > 0 && IsLastRun(fsys, logDirs, n.Run) {
			newest = n
		}
	}
	return newest
}

// IsLastRun reports whether one of the log directories has a run as its last registered one, or as
// one that began later.
func IsLastRun(fsys vfs.FS, logDirs []string, run uuid.UUID) bool {
	return slices.ContainsFunc(logDirs, func(dir string) bool {
		r, _ := dirstate.ReadStart(fsys, dir) // opening the directory reports an error
		return r != nil && (r.Incarnation == run || slices.Contains(r.KnownRuns, run))
	})
}

// Remove durably deletes the note in a directory.
func Remove(fsys vfs.FS, dir string) error {
	err := fsys.Remove(filepath.Join(dir, fileName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, vfs.SyncDirIfPossible(fsys, dir))
}

// Store durably writes the note into a directory.
func (n Checkpoint) Store(fsys vfs.FS, dir string) error {
	if err := n.write(fsys, dir, os.O_CREATE, true); err != nil {
		return err
	}
	return vfs.SyncDirIfPossible(fsys, dir)
}

func (n Checkpoint) write(fsys vfs.FS, dir string, flag int, sync bool) error {
	f, err := fsys.OpenFile(filepath.Join(dir, fileName), os.O_RDWR|flag, 0o600)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(n.encode(), 0); err == nil && sync {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// Writer keeps the note in one directory up to date.
type Writer struct {
	FS      vfs.FS
	Dir     string
	Current func() Checkpoint
	Changed <-chan struct{}
	Logger  *slog.Logger
}

// Run works until ctx ends.
func (k Writer) Run(ctx context.Context) error {
	done := make(chan struct{})
	go func() { // it ends with ctx, unless the disk hangs
		defer close(done)
		k.writeLoop(ctx)
	}()
	<-ctx.Done()
	timeutil.Sleep(done, stopTimeout)
	return nil
}

func (k Writer) writeLoop(ctx context.Context) {
	var stored, failing bool
	write := func(sync bool) {
		var err error
		if stored { // a directory that has lost its file may be a bare mount point by now
			err = k.Current().write(k.FS, k.Dir, 0, sync)
		} else {
			err = k.Current().Store(k.FS, k.Dir)
		}
		if err != nil && !failing {
			k.Logger.Warn("cannot save the position of the last applied metadata log entry, which is used at "+
				"startup to detect a metadata rollback; will retry", "dir", k.Dir, "err", err)
		}
		stored, failing = stored || err == nil, err != nil
	}
	write(true)
	var syncDue <-chan time.Time
	for {
		select {
		case <-k.Changed:
			write(false)
			if syncDue == nil {
				syncDue = time.After(syncInterval)
			}
			timeutil.Sleep(ctx.Done(), writeInterval)
		case <-syncDue:
			write(true)
			syncDue = nil
		case <-ctx.Done():
			write(true)
			return
		}
	}
}
