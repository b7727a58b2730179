package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// A stray log is a log that was quarantined instead of being deleted, because it may be the last
// copy of its records. That happens, for example, if the cluster does not know its partition. Its
// directory is renamed with the suffix -stray, as in Kafka, and is deleted after StrayTTL. This
// package cannot determine whether the records exist elsewhere. It therefore lists the stray logs
// for its caller, and deletes one early only on request.

// strayFile records when a stray log was quarantined, in ms, so that restarts do not delay its
// expiry.
const strayFile = "karst.stray"

// StrayLog is a log that was quarantined instead of being deleted.
type StrayLog struct {
	files.TopicPartition           // a very long topic name is truncated
	TopicID              uuid.UUID // zero if unknown
	Path                 string
	Bytes                int64
	ExpiresIn            time.Duration // time until the log expires
	HasKeepFile          bool          // the directory holds dirstate.KeepStrayLogFile, so the log does not expire
	ActiveThisRun        bool          // the log was in service, or had its partition's name, earlier in this run
	HighWatermark        int64         // valid only with ActiveThisRun
	RebuildIndex         uint64        // the index passed to QuarantineForRebuild, or 0; a pre-rebuild log does not expire

	quarantinedAt time.Time // see quarantineTime
}

// strayList holds the stray logs of one log directory.
type strayList struct {
	mu struct {
		sync.Mutex
		all   []StrayLog
		bytes int64
	}
}

func (l *strayList) add(s StrayLog) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.all, l.mu.bytes = append(l.mu.all, s), l.mu.bytes+s.Bytes
}

func (l *strayList) drop(path string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.IndexFunc(l.mu.all, func(s StrayLog) bool { return s.Path == path }); i >= 0 {
		l.mu.bytes -= l.mu.all[i].Bytes
		l.mu.all = slices.Delete(l.mu.all, i, i+1)
	}
}

func (l *strayList) update(path string, change func(*StrayLog)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.IndexFunc(l.mu.all, func(s StrayLog) bool { return s.Path == path }); i >= 0 {
		change(&l.mu.all[i])
	}
}

func (l *strayList) has(match func(StrayLog) bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.mu.all, match)
}

func (l *strayList) list() []StrayLog {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.mu.all)
}

func (l *strayList) of(topic uuid.UUID, partition int32) (found []StrayLog) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.mu.all {
		if s.TopicID == topic && s.Partition == partition {
			found = append(found, s)
		}
	}
	return found
}

func (l *strayList) bytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.bytes
}

// addStray adds the stray at path to the directory's list. Fields that cannot be read stay zero.
// from is the slot that the log has had in this run, or nil.
func (dir *directory) addStray(path string, from *slot) {
	s := StrayLog{Path: path, TopicPartition: files.PartitionOfSuffixedDir(path)}
	switch {
	case from == nil:
		dir.readPreRebuildFile(&s)
	case from.rebuildIndex > 0:
		s.TopicPartition, s.RebuildIndex = from.tp, from.rebuildIndex
		dir.writePreRebuildFile(s)
	default:
		s.ActiveThisRun, s.HighWatermark = true, from.lastWatermark
	}
	if m, err := files.ReadPartitionMetadata(dir.fs, path); err == nil {
		s.TopicID = m.TopicID
	}
	s.Bytes, s.quarantinedAt = dir.sizeOf(path), dir.quarantineTime(s)
	dir.strays.add(s)
	timeutil.Wake(dir.deletions.wake)
}

// sizeOf returns the size of the files in a log's directory, as far as they can be read.
func (dir *directory) sizeOf(path string) (bytes int64) {
	entries, _ := dir.fs.ReadDir(path)
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// quarantineTime returns when a stray log was quarantined, according to its strayFile. If that file
// is missing, or its time is in the future, it stores the current time. It returns zero for a log
// with a keep file and for a pre-rebuild log. It also returns zero instead of storing a time while
// the clock is not trusted, as is the case early in startup.
func (dir *directory) quarantineTime(s StrayLog) time.Time {
	now, note := dir.o.Wall(), filepath.Join(s.Path, strayFile)
	if s.RebuildIndex > 0 || dir.hasKeepFile(s.Path) {
		return time.Time{}
	}
	b, err := files.Read(dir.fs, note, files.MaxIdentityFileBytes)
	if ms, perr := files.ParseNumber(string(b), 64); err == nil && perr == nil && ms <= now.UnixMilli() {
		return time.UnixMilli(ms)
	}
	if now.Sub(dir.o.ExpiryClock()) > time.Hour {
		return time.Time{}
	}
	if err := vfs.WriteAtomic(dir.fs, note, strconv.AppendInt(nil, now.UnixMilli(), 10)); err != nil {
		dir.o.Logger.Warn("failed to save the creation time of a stray log", "dir", s.Path, "err", err)
	}
	return now
}

// timeLeft returns the time until a stray log expires. The log is kept to give an operator time to
// act, so cluster downtime does not count.
func (dir *directory) timeLeft(s StrayLog) time.Duration {
	if s.quarantinedAt.IsZero() {
		return dir.o.StrayTTL
	}
	return timeutil.TimeUntilExpiry(s.quarantinedAt.Round(0), dir.o.StrayTTL, dir.o.Cutoff)
}

// hasKeepFile reports whether the stray at path holds dirstate.KeepStrayLogFile. It checks the disk
// each time, because an operator may add the file while the broker runs. If the check fails, the
// stray is kept.
func (dir *directory) hasKeepFile(path string) bool {
	_, err := dir.fs.Stat(filepath.Join(path, dirstate.KeepStrayLogFile))
	return !errors.Is(err, fs.ErrNotExist)
}

// expireStrays deletes the stray logs that have expired, and returns the time until the next one
// expires.
func (dir *directory) expireStrays(ctx context.Context) time.Duration {
	wait := time.Hour
	for _, s := range dir.strays.list() {
		if s.quarantinedAt.IsZero() || s.quarantinedAt.After(dir.o.Wall()) {
			s.quarantinedAt = dir.quarantineTime(s)
			dir.strays.update(s.Path, func(listed *StrayLog) { listed.quarantinedAt = s.quarantinedAt })
		}
		if left := dir.timeLeft(s); left > 0 {
			wait = min(wait, max(left, time.Second), time.Minute) // the clock may stall, or catch up
		} else if ctx.Err() == nil && !dir.hasKeepFile(s.Path) {
			if err := dir.deleteStray(s, "became a stray log "+dir.o.StrayTTL.String()+" ago"); err != nil {
				dir.reportUnlink(s.Path, err)
				dir.o.Logger.Warn("cannot remove the files of a deleted log", "dir", s.Path, "err", err)
				wait = min(wait, time.Minute)
			}
		}
	}
	return wait
}

func (dir *directory) deleteStray(s StrayLog, reason string) error {
	if err := dir.fs.RemoveAll(s.Path); err != nil {
		return err
	}
	dir.removeStrayFromList(s)
	dir.o.Logger.Info("log deleted", "dir", s.Path, "bytes", s.Bytes, "reason", reason)
	return nil // no sync: if a power loss restores the stray log, it is just listed again
}

// removeStrayFromList drops a stray that is no longer on the disk from the list, and clears any reported
// failure to delete it.
func (dir *directory) removeStrayFromList(s StrayLog) {
	dir.strays.drop(s.Path)
	dir.reportUnlink(s.Path, nil)
}

// StrayLogs lists the stray logs in the directories that are neither offline nor stalled. It reads
// the disk, and drops the entries of stray logs that were deleted externally.
func (d *Dirs) StrayLogs() (all []StrayLog) {
	for _, dir := range d.dirs {
		if dir.offline() != nil || dir.watch.stalled.Load() != nil {
			continue
		}
		for _, s := range dir.strays.list() {
			if _, err := dir.fs.Stat(s.Path); errors.Is(err, fs.ErrNotExist) {
				dir.removeStrayFromList(s)
				continue
			}
			s.HasKeepFile, s.ExpiresIn = dir.hasKeepFile(s.Path), min(dir.timeLeft(s), d.o.StrayTTL)
			all = append(all, s)
		}
	}
	return all
}

// HasStrayLogOfTopic reports whether some stray belongs to a topic. It does not read the disk.
func (d *Dirs) HasStrayLogOfTopic(topic uuid.UUID) bool {
	return d.hasStray(func(s StrayLog) bool { return s.TopicID == topic })
}

func (d *Dirs) hasStray(match func(StrayLog) bool) bool {
	return slices.ContainsFunc(d.dirs, func(dir *directory) bool { return dir.strays.has(match) })
}

// StrayLogEnd returns a stray's end offset and last leader epoch; see
// commitlog.ReadEndOffsetOffline.
func (d *Dirs) StrayLogEnd(s StrayLog) (commitlog.EpochEnd, error) {
	return commitlog.ReadEndOffsetOffline(d.o.FS, s.Path)
}

// StrayLogCommittedEnd is like StrayLogEnd, but considers only the records below the stray log's
// high watermark. last is the result of StrayLogEnd. It returns false if there are no such records,
// or if their leader epoch is unknown.
func (d *Dirs) StrayLogCommittedEnd(s StrayLog, last commitlog.EpochEnd) (commitlog.EpochEnd, bool) {
	if s.HighWatermark >= last.End {
		return last, true
	}
	starts, _ := files.ReadEpochFile(d.o.FS, filepath.Join(s.Path, files.EpochFile)) // empty after an error
	i := slices.IndexFunc(starts, func(e files.EpochStart) bool { return e.Start >= s.HighWatermark })
	if i < 0 && len(starts) > 0 && starts[len(starts)-1].Epoch == last.Epoch { // the file is complete
		i = len(starts)
	}
	if i <= 0 {
		return commitlog.EpochEnd{}, false
	}
	return commitlog.EpochEnd{Epoch: starts[i-1].Epoch, End: s.HighWatermark}, true
}

// DeleteStrayLog unlinks a stray log that StrayLogs has listed, and logs the reason. It fails if
// dirstate.KeepStrayLogFile has been added to the stray log since it was listed.
func (d *Dirs) DeleteStrayLog(s StrayLog, reason string) error {
	dir, err := d.dirOfStray(s)
	if err != nil {
		return err
	}
	if !s.HasKeepFile && dir.hasKeepFile(s.Path) {
		return fmt.Errorf("stray log %s is protected from deletion by its %s file", s.Path, dirstate.KeepStrayLogFile)
	}
	return dir.deleteStray(s, reason)
}

func (d *Dirs) dirOfStray(s StrayLog) (*directory, error) {
	for _, dir := range d.dirs {
		if filepath.Clean(dir.path) == filepath.Dir(s.Path) {
			return dir, nil
		}
	}
	return nil, fmt.Errorf("stray log %s is not directly inside a directory listed in log.dirs", s.Path)
}
