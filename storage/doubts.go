package storage

import (
	"errors"
	"path/filepath"
	"time"

	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// A doubt is a sign, short of proof, that a log directory has lost records: an I/O error in the
// last run, a log that failed to open, or something suspicious that recovery found. The logs are
// still served, but Start reports the doubts, so that the broker does not tell the cluster that its
// logs are complete.
//
// A doubt is stored before its evidence is removed, and stays until ConfirmStart. Otherwise a
// second restart would find a clean directory and forget the loss. A disk that has failed may
// accept no more writes, so its failure is recorded as an empty file, the failure mark, also in the
// node's data directory.

// recordPossibleLoss stores a doubt about this directory, durably.
func (dir *directory) recordPossibleLoss(reason string) error {
	return dir.doubts.Add(dir.fs, dir.path, reason)
}

// markTimeout limits the wait for a failure mark to be written, because its disk may hang.
const markTimeout = time.Second

// failureMarkPaths returns the paths at which a directory's failure mark is written.
func (dir *directory) failureMarkPaths() []string {
	own := filepath.Join(dir.path, dirstate.FailureMark(dir.id))
	if dir.o.DataDir == "" {
		return []string{own}
	}
	return []string{filepath.Join(dir.o.DataDir, dirstate.FailureMark(dir.id)), own}
}

// markFailed writes the failure mark of a directory that failed in this run, once.
func (dir *directory) markFailed() {
	if err := dir.offline(); err == nil || !dir.scanned || errors.As(err, new(*files.StallError)) {
		return
	}
	dir.markOnce.Do(func() {
		done := make(chan struct{})
		go func() { // ends when the disk answers
			defer close(done)
			for _, path := range dir.failureMarkPaths() {
				if err := files.WriteUnsynced(dir.o.FS, path, nil); err != nil {
					dir.o.Logger.Warn("cannot mark the log directory as failed", "dir", dir.path, "err", err)
				}
			}
		}()
		tick.Sleep(done, markTimeout)
	})
}

// hasFailureMarkInDataDir reports whether the data directory holds the failure mark of a log directory.
func (dir *directory) hasFailureMarkInDataDir() bool {
	if dir.o.DataDir == "" {
		return false
	}
	_, err := dir.o.FS.Stat(filepath.Join(dir.o.DataDir, dirstate.FailureMark(dir.id)))
	return err == nil
}

// recordLastRun stores how far the logs can be trusted after the way the last run ended: as a
// doubt, and in the manifest. It must run before this run overwrites the evidence.
func (dir *directory) recordLastRun(last *dirstate.State) error {
	err := dir.doubts.Load(dir.fs, dir.path)
	if err == nil && last.Failed {
		err = dir.recordPossibleLoss(dir.path + " had an I/O error in the last run")
	}
	if err != nil {
		return err
	}
	if err := dir.checkpoints.writeManifest(); err != nil || !last.Failed {
		return files.IgnoreDiskFull(err)
	}
	for _, path := range dir.failureMarkPaths() {
		err = errors.Join(err, dir.o.FS.RemoveAll(path), dir.fs.SyncDir(filepath.Dir(path)))
	}
	return err
}

// recordLateRecovery records a doubt if a log may have lost unsynced records, although Start would
// report a clean shutdown or the same boot. That happens if the last run did not recover this log.
func (s *slot) recordLateRecovery() error {
	if run := &s.dir.start; s.hint.SameBoot || run.Previous == nil || run.Broken || len(s.dir.doubts.List()) > 0 {
		return nil
	}
	return s.dir.recordPossibleLoss(s.path() + " may not have been recovered since a power cut or an I/O error")
}

// recordOpenFailure records a doubt because a log failed to open. A doubt that cannot be stored
// still counts in this run.
func (s *slot) recordOpenFailure(err error) {
	if s.stall() != nil {
		s.dir.doubts.AddInMemory(err.Error())
		return
	}
	_ = s.dir.recordPossibleLoss(err.Error())
}
