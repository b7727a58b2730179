package storage

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// lossesFile has one line of JSON for each data loss report that has not been dismissed. It is
// stored in the root of the log directory and not in a partition's directory, because a report must
// remain after the replica has been moved or reassigned.
const lossesFile = "karst.losses"

// LossReport is the stored form of an incomplete.Loss of some partition.
type LossReport struct {
	ID        string    `json:"id"`
	Topic     string    `json:"topic"`
	Partition int32     `json:"partition"`
	From      int64     `json:"from"`
	To        int64     `json:"to"`
	Certain   bool      `json:"certain"`
	Reason    string    `json:"why"`
	At        time.Time `json:"at"`
	StrayName string    `json:"aside,omitempty"` // the name of the stray log that holds the records

	FormerISR   *FormerISR `json:"witnesses,omitempty"`
	PreviousRun string     `json:"run_before,omitempty"` // the registered run that preceded the reporting run
}

// FormerISR lists the replicas that had all committed records before an unclean election: the
// members of the ISR and the ELR. Any of them can later show that the election lost no records.
type FormerISR struct {
	TopicID       string           `json:"topic_id"`
	ElectionEpoch int32            `json:"elected"` // the leader epoch that began with the election
	Incarnations  map[int32]string `json:"runs"`    // the incarnation of each broker at that time
}

// LossDetails is optional information that is stored with a data loss report.
type LossDetails struct {
	StrayPath string     // see ReportLoss
	FormerISR *FormerISR // may be nil
}

// lossReportList holds the data loss reports of one log directory.
type lossReportList struct {
	writing sync.Mutex // held during I/O, which a reader must not wait for
	mu      struct {
		sync.Mutex
		byID map[string]LossReport
	}
}

func (x *lossReportList) list() []LossReport {
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.Collect(maps.Values(x.mu.byID))
}

func (x *lossReportList) change(edit func(map[string]LossReport)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.mu.byID == nil {
		x.mu.byID = map[string]LossReport{}
	}
	edit(x.mu.byID)
}

// loadLosses reads the data loss reports. It skips a torn line, which is safe because the evidence
// of a loss is not removed until its line is synced.
func (dir *directory) loadLosses() error {
	text, err := files.ReadIfExists(dir.fs, filepath.Join(dir.path, lossesFile))
	for line := range bytes.Lines(text) {
		var l LossReport
		if json.Unmarshal(line, &l) == nil {
			dir.losses.change(func(all map[string]LossReport) { all[l.ID] = l })
		} else if len(bytes.TrimSpace(line)) > 0 {
			dir.o.Logger.Warn("ignoring a corrupt line in the data loss report file",
				"dir", dir.path, "file", lossesFile, "line", string(line))
		}
	}
	return err
}

// appendLine appends the report to text. It writes the newline first, to terminate a preceding line
// that was torn.
func (l LossReport) appendLine(text []byte) []byte {
	line, _ := json.Marshal(l) // cannot fail: it has only strings, numbers and a valid time
	return append(append(text, '\n'), line...)
}

// stableID derives an id from an offset range and the log's current state. A step that is repeated
// after a crash gets the same id, and so creates no duplicate report or stray log.
func (s *slot) stableID(l *commitlog.Log, r incomplete.Range) uuid.UUID {
	sum := sha256.Sum256(fmt.Appendln(nil, s.id, s.tp, l.LastEpoch(), l.End(), r))
	return uuid.UUID(sum[:])
}

// ReportLoss stores a data loss report, which remains until DismissLosses removes it. strayPath is
// the path that QuarantineTail returned, or empty. After an error, the report is listed only until
// the broker restarts.
func (d *Dirs) ReportLoss(log *commitlog.Log, lost incomplete.Loss, strayPath string) error {
	return d.ReportLossWithDetails(log, lost, LossDetails{StrayPath: strayPath})
}

// ReportLossWithDetails is like ReportLoss, but can also store the former ISR.
func (d *Dirs) ReportLossWithDetails(log *commitlog.Log, lost incomplete.Loss, note LossDetails) error {
	s := d.table.slotOf(log)
	if s == nil {
		return commitlog.ErrSegmentReplaced
	}
	return s.dir.reportLoss(s.stableID(log, lost.Range).String(), s.tp, lost, note)
}

// ReportLossInStrayLog is like ReportLoss, for records in a stray log whose replica is no longer on
// this broker.
func (d *Dirs) ReportLossInStrayLog(s StrayLog, lost incomplete.Loss) error {
	dir, err := d.dirOfStray(s)
	if err != nil {
		return err
	}
	return dir.reportLoss(filepath.Base(s.Path), s.TopicPartition, lost, LossDetails{StrayPath: s.Path})
}

// ReportNonPartitionLoss is like ReportLoss, for data that has no log in these directories, such as
// the metadata. It replaces any earlier report with the same name.
func (d *Dirs) ReportNonPartitionLoss(name, why string) (err error) {
	lost := incomplete.Loss{From: incomplete.UnknownOffset, To: incomplete.UnknownOffset, Reason: why}
	for _, dir := range d.dirs {
		if err = dir.offline(); err == nil {
			return dir.reportLoss(name, files.TopicPartition{Topic: name}, lost, LossDetails{})
		}
	}
	return err
}

func (dir *directory) reportLoss(id string, tp files.TopicPartition, lost incomplete.Loss, note LossDetails) error {
	l := LossReport{
		ID: id, Topic: tp.Topic, Partition: tp.Partition,
		From: lost.From, To: lost.To, Certain: lost.Certain, Reason: lost.Reason, At: dir.o.Wall().UTC(),
		FormerISR: note.FormerISR, PreviousRun: dir.o.RegisteredRun.String(),
	}
	_, l.StrayName = filepath.Split(note.StrayPath)
	add := func(all map[string]LossReport) { all[l.ID] = l }
	if stall := dir.watch.stalled.Load(); stall != nil {
		dir.losses.change(add)
		return stall
	}
	dir.losses.writing.Lock()
	defer dir.losses.writing.Unlock()
	dir.losses.change(add)
	f, err := dir.fs.OpenFile(filepath.Join(dir.path, lossesFile), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	size, err := f.Size()
	if err == nil {
		_, err = f.WriteAt(l.appendLine(nil), size)
	}
	return errors.Join(err, f.Sync(), f.Close(), dir.fs.SyncDir(dir.path))
}

// LossReports lists the data loss reports that have not been dismissed, in no particular order. It
// never waits for a disk.
func (d *Dirs) LossReports() (all []LossReport) {
	for _, dir := range d.dirs {
		all = append(all, dir.losses.list()...)
	}
	return all
}

// DismissLosses durably removes the data loss reports with the given ids. It deletes no records.
func (d *Dirs) DismissLosses(ids []string) (err error) {
	chosen := map[string]bool{}
	for _, id := range ids {
		chosen[id] = true
	}
	for _, dir := range d.dirs {
		err = errors.Join(err, dir.dismissLosses(chosen))
	}
	return err
}

func (dir *directory) dismissLosses(chosen map[string]bool) error {
	if !slices.ContainsFunc(dir.losses.list(), func(l LossReport) bool { return chosen[l.ID] }) {
		return nil
	}
	if stall := dir.watch.stalled.Load(); stall != nil {
		return stall
	}
	dir.losses.writing.Lock()
	defer dir.losses.writing.Unlock()
	var text []byte
	for _, l := range dir.losses.list() {
		if !chosen[l.ID] {
			text = l.appendLine(text)
		}
	}
	if err := dir.writeRootFile(lossesFile, text); err != nil {
		return err
	}
	dir.losses.change(func(all map[string]LossReport) {
		maps.DeleteFunc(all, func(id string, _ LossReport) bool { return chosen[id] })
	})
	return nil
}
