package storage

import (
	"errors"
	"path/filepath"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// A suspected loss is evidence of lost records that cannot be stored in a log's mark yet: an I/O
// error in the last run, a corrupt journal, or a log that failed to open. It is stored before the
// evidence itself is removed, and startup converts it into marks (loss_marks.go). A failed disk may
// accept no more writes, so its failure is recorded as an empty file, the failure marker, both in
// the log directory and in the node's data directory.

// recordPossibleLoss durably stores a reason to suspect that this log directory has lost records.
func (dir *directory) recordPossibleLoss(reason string) error {
	return dir.suspectedLosses.Add(dir.fs, dir.path, reason)
}

// failureMarkerTimeout limits the wait for the failure markers to be written, because the disk may
// hang.
const failureMarkerTimeout = time.Second

// failureMarkerPaths returns the paths of this log directory's failure markers.
func (dir *directory) failureMarkerPaths() []string {
	own := filepath.Join(dir.path, dirstate.IOErrorMarkerName(dir.id))
	if dir.o.DataDir == "" {
		return []string{own}
	}
	return []string{filepath.Join(dir.o.DataDir, dirstate.IOErrorMarkerName(dir.id)), own}
}

// recordFailure writes the failure markers if the log directory has gone offline in this run,
// unless the cause was a stall. It writes them only once.
func (dir *directory) recordFailure() {
	if err := dir.offline(); err == nil || !dir.scanned || errors.As(err, new(*files.StallError)) {
		return
	}
	dir.writeFailureMarkers()
}

func (dir *directory) writeFailureMarkers() {
	dir.failureMarkerOnce.Do(func() {
		done := make(chan struct{})
		go func() { // this goroutine ends when the disk responds
			defer close(done)
			for _, path := range dir.failureMarkerPaths() {
				if err := files.WriteUnsynced(dir.o.FS, path, nil); err != nil {
					dir.o.Logger.Warn("cannot record the log directory's failure on disk; the next startup may not "+
						"detect lost records", "dir", dir.path, "err", err)
				}
			}
		}()
		timeutil.Sleep(done, failureMarkerTimeout)
	})
}

// hasFailureMarkerInDataDir reports whether the node's data directory contains this log directory's
// failure marker.
func (dir *directory) hasFailureMarkerInDataDir() bool {
	if dir.o.DataDir == "" {
		return false
	}
	_, err := dir.o.FS.Stat(filepath.Join(dir.o.DataDir, dirstate.IOErrorMarkerName(dir.id)))
	return err == nil
}

// recordLastRun stores whether the logs may have lost records because of how the last run ended. It
// writes the suspected losses and the manifest, and must run before this run overwrites the
// evidence.
func (dir *directory) recordLastRun(last *dirstate.State) error {
	err := dir.suspectedLosses.Load(dir.fs, dir.path)
	if err == nil && last.HadIOError {
		err = dir.recordPossibleLoss(dir.path + " had an I/O error in the last run")
	}
	if err != nil {
		return err
	}
	if err := dir.checkpoints.writeManifest(); err != nil || !last.HadIOError {
		return files.IgnoreDiskFull(err)
	}
	for _, path := range dir.failureMarkerPaths() {
		err = errors.Join(err, dir.o.FS.RemoveAll(path), dir.fs.SyncDir(filepath.Dir(path)))
	}
	return err
}

// recordLateRecovery marks a log that may have lost unsynced records even though BrokerRunHistory
// reports a clean shutdown or the same boot. That happens if the last run did not recover this log.
func (s *slot) recordLateRecovery() error {
	if run := &s.dir.start; s.hint.SameBoot || run.Previous == nil || run.MayHaveLostUnsynced {
		return nil
	}
	return commitlog.UpdateIncompleteMarkOffline(s.dir.fs, s.path(), incomplete.Mark{Causes: incomplete.CauseSuspectedLoss}.Merge)
}

// recordOpenFailure stores the failure to open a log as a suspected loss. If the reason cannot be
// written to disk, it still applies in this run.
func (s *slot) recordOpenFailure(err error) {
	if s.stall() != nil {
		s.dir.suspectedLosses.AddInMemory(err.Error())
		return
	}
	_ = s.dir.recordPossibleLoss(err.Error())
}
