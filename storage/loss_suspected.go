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

// A doubt is a sign of lost records that cannot be written into a log's mark yet: an I/O error in
// the last run, a damaged journal, or a log that failed to open. It is stored before its evidence
// is removed, and a start turns it into marks (loss_marks.go). A disk that has failed may accept no more
// writes, so its failure is recorded as an empty file, the failure mark, also in the node's data
// directory.

// recordPossibleLoss durably stores a reason to suspect that this log directory has lost records.
func (dir *directory) recordPossibleLoss(reason string) error {
	return dir.suspectedLosses.Add(dir.fs, dir.path, reason)
}

// failureMarkerTimeout limits the wait for the file that marks a log directory as failed to be written,
// because its disk may hang.
const failureMarkerTimeout = time.Second

// failureMarkerPaths returns the paths of the empty files that mark this log directory as failed.
func (dir *directory) failureMarkerPaths() []string {
	own := filepath.Join(dir.path, dirstate.FailureMarkerName(dir.id))
	if dir.o.DataDir == "" {
		return []string{own}
	}
	return []string{filepath.Join(dir.o.DataDir, dirstate.FailureMarkerName(dir.id)), own}
}

// recordFailure writes the empty files that mark this log directory as failed in this run. It does so
// only once.
func (dir *directory) recordFailure() {
	if err := dir.offline(); err == nil || !dir.scanned || errors.As(err, new(*files.StallError)) {
		return
	}
	dir.writeFailureMarkers()
}

func (dir *directory) writeFailureMarkers() {
	dir.failureMarkerOnce.Do(func() {
		done := make(chan struct{})
		go func() { // this goroutine ends when the disk answers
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

// hasFailureMarkerInDataDir reports whether the node's data directory holds the file that marks this
// log directory as failed.
func (dir *directory) hasFailureMarkerInDataDir() bool {
	if dir.o.DataDir == "" {
		return false
	}
	_, err := dir.o.FS.Stat(filepath.Join(dir.o.DataDir, dirstate.FailureMarkerName(dir.id)))
	return err == nil
}

// recordLastRun stores whether the logs may have lost records because of how the last run ended, in
// karst.doubts and in the manifest. It must run before this run overwrites the evidence.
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

// recordLateRecovery marks a log that may have lost unsynced records, although Start would report a
// clean shutdown or the same boot. That happens if the last run did not recover this log.
func (s *slot) recordLateRecovery() error {
	if run := &s.dir.start; s.hint.SameBoot || run.Previous == nil || run.MayHaveLostUnsynced {
		return nil
	}
	return commitlog.ChangeMarkOffline(s.dir.fs, s.path(), incomplete.Mark{Causes: incomplete.Suspect}.Merge)
}

// recordOpenFailure stores the failure to open a log as a reason to suspect lost records. If the
// reason cannot be written, it still counts in this run.
func (s *slot) recordOpenFailure(err error) {
	if s.stall() != nil {
		s.dir.suspectedLosses.AddInMemory(err.Error())
		return
	}
	_ = s.dir.recordPossibleLoss(err.Error())
}
