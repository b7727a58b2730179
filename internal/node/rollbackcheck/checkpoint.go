package rollbackcheck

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
	// A changed checkpoint is written within writeInterval, and synced within syncInterval.
	writeInterval = 50 * time.Millisecond
	syncInterval  = time.Second
	// stopTimeout limits the wait for a disk that hangs.
	stopTimeout = time.Second
)

// Checkpoint is the content of the file: these fields in big-endian order, and their CRC-32. It has
// a fixed size and is overwritten in place, so it needs no free space on a full disk.
type Checkpoint struct {
	Run uuid.UUID // the broker incarnation that wrote the checkpoint
	quorum.LogPosition
	// Ahead is the largest amount by which a log's leader epoch exceeded that of its partition at
	// startup.
	Ahead metadata.LeaderEpoch
	// RollbackDetected records that the broker has stopped because of such an epoch. The evidence itself
	// would disappear over time, as the other brokers reuse the same epochs.
	RollbackDetected bool
}

// ReadCheckpoint returns the checkpoint in a directory, or the zero Checkpoint if there is no
// readable one.
func ReadCheckpoint(fsys vfs.FS, dir string) (n Checkpoint) {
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

// readNewest returns the newest checkpoint of the broker's last run, or the zero Checkpoint. If a
// release without these checkpoints has run since, an earlier checkpoint no longer describes the
// logs.
func readNewest(fsys vfs.FS, data string, logDirs []string) (newest Checkpoint) {
	for _, dir := range append([]string{data}, logDirs...) {
		if n := ReadCheckpoint(fsys, dir); n.Compare(newest.LogPosition) > 0 && IsLastIncarnation(fsys, logDirs, n.Run) {
			newest = n
		}
	}
	return newest
}

// IsLastIncarnation reports whether, according to one of the log directories, run is the last
// incarnation that registered or one that started after it.
func IsLastIncarnation(fsys vfs.FS, logDirs []string, run uuid.UUID) bool {
	return slices.ContainsFunc(logDirs, func(dir string) bool {
		r, _ := dirstate.ReadStartupRecord(fsys, dir) // opening the directory reports an error
		return r != nil && (r.Incarnation == run || slices.Contains(r.KnownRuns, run))
	})
}

// RemoveCheckpoint durably deletes the checkpoint in a directory.
func RemoveCheckpoint(fsys vfs.FS, dir string) error {
	err := fsys.Remove(filepath.Join(dir, fileName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, vfs.SyncDirIfPossible(fsys, dir))
}

// Store durably writes the checkpoint to a directory.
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

// checkpointWriter keeps the checkpoint in one directory up to date.
type checkpointWriter struct {
	FS      vfs.FS
	Dir     string
	Current func() Checkpoint
	Changed <-chan struct{}
	Logger  *slog.Logger
}

// Run writes the checkpoint after each change, until ctx ends.
func (k checkpointWriter) Run(ctx context.Context) error {
	done := make(chan struct{})
	go func() { // it ends with ctx, unless the disk hangs
		defer close(done)
		k.writeLoop(ctx)
	}()
	<-ctx.Done()
	timeutil.Sleep(done, stopTimeout)
	return nil
}

func (k checkpointWriter) writeLoop(ctx context.Context) {
	var stored, failing bool
	write := func(sync bool) {
		var err error
		if stored { // do not recreate the file: the volume may have been unmounted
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
