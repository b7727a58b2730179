package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// When startup finds evidence that a whole log directory may have lost records, it marks each of
// the directory's logs before any of them is opened. The evidence is kept until
// ClearSuspectedLosses, so the logs are marked again if startup is interrupted.

// markLogs marks the logs that were found in the directory.
func (dir *directory) markLogs(placeholders map[string]LossReport) error {
	var all incomplete.Causes
	if dir.missedRegisteredRun() {
		all = incomplete.CauseOlderDisk
	} else if len(dir.suspectedLosses.Reasons()) == 0 {
		return nil
	}
	slots, disproved := dir.table.slotsOf(dir), dir.disprovedLosses(placeholders)
	errs := make([]error, len(slots))
	tasks.RunParallel(dir.o.SyncWorkers, len(slots), func(i int) {
		s := slots[i]
		m := incomplete.Mark{Causes: dir.suspectedLosses.CausesFor(s.tp)}
		if _, whole := disproved[s.tp.String()]; !whole {
			m.Causes |= all
		}
		if !s.hint.Missing {
			errs[i] = commitlog.UpdateIncompleteMarkOffline(dir.fs, s.path(), m.Merge)
		} else if !m.Causes.PreservesLogEnd() {
			s.hint.Ends = nil // see LogEndAtCleanShutdown
		}
	})
	return errors.Join(errs...)
}

// missedRegisteredRun reports whether the last registered run of the broker wrote its logs
// somewhere else, which means that this directory is out of date.
func (dir *directory) missedRegisteredRun() bool {
	if dir.o.RegisteredRun.IsZero() || slices.Contains(earlierRuns(dir.start.Previous), dir.o.RegisteredRun) ||
		slices.Contains(dir.registered.Runs, dir.o.RegisteredRun.String()) {
		return false
	}
	_, err := dir.o.FS.Stat(dir.offlineMarkerPath())
	return err != nil
}

// offlineMarkerPath returns the path of an empty file in the data directory. That file records that
// the broker ran while this log directory was offline, so none of its logs was written in that run.
func (dir *directory) offlineMarkerPath() string {
	return filepath.Join(dir.o.DataDir, fmt.Sprintf("karst.offline-%08x", files.Checksum([]byte(dir.key))))
}

// updateOfflineMarker creates the offline marker if the log directory was offline at this startup,
// and removes it otherwise.
func (dir *directory) updateOfflineMarker() (err error) {
	switch {
	case dir.o.DataDir == "":
		return nil
	case dir.scanned:
		err = dir.o.FS.Remove(dir.offlineMarkerPath())
	default:
		err = files.WriteUnsynced(dir.o.FS, dir.offlineMarkerPath(), nil)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, dir.o.FS.SyncDir(dir.o.DataDir))
}

// pendingMarks remembers OpenLogRequest.MarkIfCreated until the log is open, which may take several
// attempts.
type pendingMarks struct {
	sync.Mutex
	byReplica map[replicaID]incomplete.Causes
}

type replicaID struct {
	topic     uuid.UUID
	partition int32
}

// markIfCreated gives a new log the mark that this request or an earlier one has asked for.
func (d *Dirs) markIfCreated(j *openJob) {
	id, pending := replicaID{j.r.TopicID, j.r.Partition}, &d.pendingMarks
	pending.Lock()
	causes := j.r.MarkIfCreated | pending.byReplica[id]
	delete(pending.byReplica, id)
	pending.Unlock()
	if d.unaccounted[j.r.TopicPartition] && !j.r.New {
		causes |= incomplete.CauseSuspectedLoss
	}
	if j.err == nil && j.slot.hint.Created {
		j.err = j.log.UpdateIncompleteMark(incomplete.Mark{Causes: causes}.Merge)
	}
	if j.err != nil && causes != 0 {
		pending.Lock()
		defer pending.Unlock()
		pending.byReplica[id] = causes
	}
}

// LogEndAtCleanShutdown returns the end that a log had when it was last intact, for a log that
// cannot be opened now. It returns false unless a clean shutdown recorded that end.
func (d *Dirs) LogEndAtCleanShutdown(tp files.TopicPartition) (commitlog.EpochEnd, bool) {
	s, err := d.table.acquire(tp)
	if err != nil {
		return commitlog.EpochEnd{}, false
	}
	defer d.table.release(s)
	if s.log != nil || s.hint.Ends == nil || s.stall() != nil {
		return commitlog.EpochEnd{}, false
	}
	m, err := commitlog.ReadIncompleteMarkOffline(s.dir.fs, s.path())
	return commitlog.EpochEnd{Epoch: s.hint.Ends.Epoch, End: s.hint.Ends.End},
		s.hint.Missing || err == nil && m.Causes.PreservesLogEnd()
}
