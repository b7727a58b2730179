package storage

import (
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// A broker that starts without its disk creates empty placeholder logs for the partitions of which
// it had the only replica, leads them, and reports a data loss. When the disk is mounted again, it
// may hide the placeholders, and nothing on it shows whether they have received writes. A clean
// shutdown therefore records in the data directory which placeholders are still empty. For those
// partitions the returning disk has missed no writes, so nothing is lost.

// placeholdersFile holds emptyPlaceholders, as JSON.
const placeholdersFile = "karst.stand-ins"

type emptyPlaceholders struct {
	Run    string                `json:"run"`    // the list is valid only while this run is the registered one
	Losses map[string]LossReport `json:"losses"` // by the name of the partition
}

// saveEmptyPlaceholders writes placeholdersFile. It must be called after all appends have stopped.
func (d *Dirs) saveEmptyPlaceholders() {
	note := emptyPlaceholders{d.incarnation.String(), map[string]LossReport{}}
	for _, dir := range d.dirs {
		reported := map[string]LossReport{}
		for _, l := range dir.losses.list() {
			reported[l.ID] = l
		}
		if len(reported) == 0 {
			continue
		}
		for _, log := range d.table.logsOf(dir) {
			s := d.table.slotOf(log)
			if s == nil || log.End() > 0 {
				continue
			}
			if l := reported[s.stableID(log,
				incomplete.Range{To: incomplete.UnknownOffset}).String()]; l.Reason == incomplete.CauseNewDisk.String() {
				note.Losses[s.tp.String()] = l
			}
		}
	}
	if d.o.DataDir == "" || len(note.Losses) == 0 {
		return
	}
	text, _ := json.Marshal(note) // see Loss.appendLine
	if err := vfs.WriteAtomic(d.o.FS, filepath.Join(d.o.DataDir, placeholdersFile), text); err != nil {
		d.o.Logger.Warn("failed to save the list of partitions that have received no writes since their disk went "+
			"missing; if the disk returns, data loss may be falsely reported for these partitions", "err", err)
	}
}

// findEmptyPlaceholders returns the data loss reports of the placeholder logs that the registered
// run left empty. It finds them in placeholdersFile and in the log directories that the registered
// run used. The second source also works after a crash.
func (st *startup) findEmptyPlaceholders(states []*dirstate.State) map[string]LossReport {
	found := map[string]LossReport{}
	var note emptyPlaceholders
	if st.o.DataDir != "" {
		text, err := files.ReadIfExists(st.o.FS, filepath.Join(st.o.DataDir, placeholdersFile))
		if err == nil && json.Unmarshal(text, &note) == nil && note.Run == st.o.RegisteredRun.String() {
			maps.Copy(found, note.Losses)
		}
	}
	for i, dir := range st.dirs {
		if states[i] == nil || states[i].Start == nil || states[i].Start.Incarnation != st.o.RegisteredRun {
			continue
		}
		for _, l := range dir.losses.list() {
			s := slot{tp: files.TopicPartition{Topic: l.Topic, Partition: l.Partition}, dir: dir}
			if l.Reason != incomplete.CauseNewDisk.String() {
				continue
			}
			if base, size := s.lastSegment(); base <= 0 && size == 0 && dir.has(s.tp.String()) {
				found[s.tp.String()] = l
			}
		}
	}
	return found
}

func (dir *directory) has(name string) bool {
	_, err := dir.fs.Stat(filepath.Join(dir.path, name))
	return err == nil
}

// disprovedLosses returns the reports of those placeholders whose original, complete log is in this
// directory.
func (dir *directory) disprovedLosses(placeholders map[string]LossReport) map[string]LossReport {
	if len(placeholders) == 0 || !dir.missedRegisteredRun() {
		return nil
	}
	disproved := map[string]LossReport{}
	for name, l := range placeholders {
		wasLast := func(run uuid.UUID) bool { return run.String() == l.PreviousRun }
		if dir.has(name) && slices.ContainsFunc(earlierRuns(dir.start.Previous), wasLast) {
			disproved[name] = l
		}
	}
	return disproved
}

// dismissDisprovedLosses removes the disproved reports from the directories of the placeholder
// logs, if those directories are still in use.
func (st *startup) dismissDisprovedLosses() {
	ids := map[string]bool{}
	for _, dir := range st.dirs {
		for _, l := range dir.disprovedLosses(st.placeholders) {
			ids[l.ID] = dir.scanned
		}
	}
	for _, dir := range st.dirs {
		if err := dir.dismissLosses(ids); err != nil {
			st.o.Logger.Warn("failed to clear false-positive data loss reports", "dir", dir.path, "err", err)
		}
	}
}
