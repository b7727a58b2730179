package storage

import (
	"encoding/json"
	"errors"
	"math"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// maxRecordedRuns limits how many runs of the broker karst.start lists. It keeps the last run that the
// cluster registered, and the newest runs.
const maxRecordedRuns = 32

// BrokerRunHistory summarizes what the log directories record about this run of the broker and
// earlier runs.
//
// The broker needs it to report to the cluster whether its logs are complete. The logs alone cannot
// show that: a directory that was restored from a disk snapshot, or that lost its unsynced records
// in a power loss, looks intact. Each run of the process therefore has a random id, its
// incarnation, which it writes into every directory before it opens a log. A run is confirmed once
// the cluster has registered it (ClearSuspectedLosses). Until then, the information about earlier
// runs is carried over.
type BrokerRunHistory struct {
	// Incarnation is the random id of this run. It was written into every directory before any log
	// was opened.
	Incarnation uuid.UUID
	// KnownRuns lists the runs that all directories record: the last confirmed run and all later
	// ones, including this one. If the cluster has registered any other run, these directories are
	// an old copy, new or incomplete.
	KnownRuns []uuid.UUID
	// Clean indicates that the previous run shut down cleanly. SameBoot indicates that the machine
	// has not rebooted since that run, so unsynced writes have survived. Both cover all directories
	// and are true for new ones. Both are false if any run since the last registered one began
	// after a crash with a reboot, because the records that were lost then are still missing.
	Clean, SameBoot bool
	// SuspectedLosses lists the reasons why the logs may be incomplete despite Clean or SameBoot.
	// It includes at most one marked log per directory, and is complete only after OpenAll.
	SuspectedLosses []string
	// IntactSince is the metadata index that SaveBrokerRegistration last stored.
	IntactSince uint64
}

// BrokerRunHistory returns what the log directories record about this run of the process and
// earlier runs.
func (d *Dirs) BrokerRunHistory() BrokerRunHistory {
	s := BrokerRunHistory{Incarnation: d.incarnation, Clean: true, SameBoot: true}
	first := true
	for _, dir := range d.dirs {
		s.SuspectedLosses = append(s.SuspectedLosses, dir.suspectedLosses.Reasons()...)
		s.IntactSince = max(s.IntactSince, dir.registered.IntactSince)
		for _, l := range d.table.logsOf(dir) {
			if causes := l.IncompleteMark().Causes; causes != 0 {
				s.SuspectedLosses = append(s.SuspectedLosses, l.Dir()+": "+causes.String())
				break
			}
		}
		if err := dir.offline(); err != nil {
			s.SuspectedLosses = append(s.SuspectedLosses, err.Error())
		}
		if dir.start.Incarnation.IsZero() {
			s.Clean, s.SameBoot = false, false // the directory was offline at start, so its state is unknown
			continue
		}
		if dir.start.Previous == nil {
			continue // a new directory has no history
		}
		s.Clean = s.Clean && dir.clean && !dir.start.MayHaveLostUnsynced
		s.SameBoot = s.SameBoot && dir.start.SameBoot() && !dir.start.MayHaveLostUnsynced
		if first {
			s.KnownRuns, first = slices.Clone(dir.start.KnownRuns), false
			continue
		}
		s.KnownRuns = slices.DeleteFunc(s.KnownRuns, func(id uuid.UUID) bool { return !slices.Contains(dir.start.KnownRuns, id) })
	}
	s.KnownRuns = append(s.KnownRuns, s.Incarnation)
	return s
}

// ClearSuspectedLosses clears the broker's earlier runs and the suspected losses, but leaves the
// logs' marks. Call it once the cluster has registered this run.
func (d *Dirs) ClearSuspectedLosses() error {
	d.confirmed.Store(true)
	var errs []error
	for _, dir := range d.dirs {
		errs = append(errs, files.IgnoreDiskFull(dir.updateOfflineMarker()))
		if dir.offline() != nil || len(dir.start.KnownRuns)+len(dir.suspectedLosses.Reasons()) == 0 {
			continue
		}
		dir.start.KnownRuns = nil
		errs = append(errs, dir.suspectedLosses.Clear(dir.fs, dir.path), dir.start.Write(dir.fs, dir.path))
	}
	return errors.Join(errs...)
}

// registeredFile holds registrations, as JSON.
const registeredFile = "karst.registered"

// registrations is a log directory's record of the runs that the cluster has registered.
type registrations struct {
	IntactSince uint64 `json:"intact_since"`
	// Runs are the most recently registered runs. If the metadata names one of them other than the
	// last, then the metadata is out of date rather than the directory, for example after a quorum
	// recovery.
	Runs []string `json:"runs"`
}

// SaveBrokerRegistration records that the cluster has registered this run. intactSince is the
// metadata log index since which the logs have lost no unsynced record. It must be called before
// ClearSuspectedLosses, which erases the evidence of a power loss.
func (d *Dirs) SaveBrokerRegistration(intactSince uint64) (err error) {
	for _, dir := range d.dirs {
		if dir.offline() == nil {
			runs := slices.Concat(dir.registered.Runs, []string{d.incarnation.String()})
			text, bad := json.Marshal(registrations{intactSince, runs[max(0, len(runs)-maxRecordedRuns):]})
			err = errors.Join(err, bad, dir.writeRootFile(registeredFile, text))
		}
	}
	return err
}

func (dir *directory) loadRegistrations() error {
	text, err := files.ReadIfExists(dir.fs, filepath.Join(dir.path, registeredFile))
	if text != nil && json.Unmarshal(text, &dir.registered) != nil {
		dir.registered.IntactSince = math.MaxUint64 // the file is corrupt, so no index is known to be safe
	}
	return err
}

// earlierRuns returns the ids of the broker's earlier runs that the next karst.start must list.
// last is the current content of that file.
func earlierRuns(last *dirstate.StartupRecord) []uuid.UUID {
	if last == nil {
		return nil
	}
	known := append(slices.Clone(last.KnownRuns), last.Incarnation)
	if n := len(known); n > maxRecordedRuns {
		// Keep the oldest run, which may be the run that the cluster has registered.
		known = slices.Delete(known, 1, n-maxRecordedRuns+1)
	}
	return known
}
