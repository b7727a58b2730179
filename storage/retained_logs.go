package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// A retained log is a stray log of a deleted topic, which is kept so that the topic can be restored.
// Unlike other stray logs, it indicates no problem and there can be very many. So it has a list of
// its own, which is loaded in the background. This package does not interpret the files that its
// caller stores in the log's directory.

// suffixRetained is a pseudo-suffix that makes a removal name the directory with
// files.RetainedDirName.
const suffixRetained = "retained"

// RetainedLog is the log of a deleted topic's partition. It has no open files.
type RetainedLog struct {
	files.TopicPartition // a very long topic name is truncated
	TopicID              uuid.UUID
	Bytes                int64

	dir           *directory
	path          string
	unlistedAt    uint64       // see deletedDir
	deletedMillis atomic.Int64 // the time of the deletion in ms, or 0 while the clock is not trusted
	removed       atomic.Bool

	mu       sync.Mutex               // held while the files are in use
	verified *commitlog.ShutdownState // see Verify
}

// retainedList holds the retained logs of one log directory.
type retainedList struct {
	found     []string      // paths that startup found, for runRetained to load
	loaded    chan struct{} // closed when those paths have been loaded
	wake      chan struct{} // wakes runRetained
	bytes     atomic.Int64
	mustEvict atomic.Bool // a write has failed although the disk reports free space, as under a quota
	mu        struct {
		sync.Mutex
		byTopic  map[uuid.UUID][]*RetainedLog
		unsynced []*RetainedLog
	}
}

func (l *retainedList) add(r *RetainedLog, unsynced bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.byTopic[r.TopicID] = append(l.mu.byTopic[r.TopicID], r)
	l.bytes.Add(r.Bytes)
	if unsynced {
		if len(l.mu.unsynced) == 0 {
			timeutil.Wake(l.wake)
		}
		l.mu.unsynced = append(l.mu.unsynced, r)
	}
}

// drop removes logs of one topic from the list.
func (l *retainedList) drop(logs []*RetainedLog) {
	l.mu.Lock()
	defer l.mu.Unlock()
	topic := logs[0].TopicID
	left := slices.DeleteFunc(slices.Clone(l.mu.byTopic[topic]), func(r *RetainedLog) bool {
		gone := slices.Contains(logs, r)
		if gone {
			l.bytes.Add(-r.Bytes)
		}
		return gone
	})
	l.mu.byTopic[topic] = left
	if len(left) == 0 {
		delete(l.mu.byTopic, topic)
	}
}

func (l *retainedList) of(topic uuid.UUID) []*RetainedLog {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.mu.byTopic[topic])
}

// topics returns the logs of each topic. The caller must not modify the inner slices.
func (l *retainedList) topics() [][]*RetainedLog {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.mu.byTopic))
}

// DeleteAndRetain is like DeleteLog, but keeps the log for DeleteGrace, and adds a file with the
// given name and content to its directory. After an error the log may still be in service, and the
// caller must delete it.
func (d *Dirs) DeleteAndRetain(tp files.TopicPartition, name string, content []byte) error {
	s, err := d.table.acquire(tp)
	if err != nil {
		return err
	}
	defer func() { d.table.release(s) }()
	if stall := s.stall(); stall != nil {
		return stall
	}
	if s.dir == nil || s.hint.Missing {
		return files.MissingDirectoryError(tp.String())
	}
	if s.log == nil && s.dir.hasKeepFile(s.path()) {
		return fmt.Errorf("it has the file %s, so it becomes a stray log that does not expire", dirstate.KeepStrayLogFile)
	}
	now := strconv.AppendInt(nil, d.o.Wall().UnixMilli(), 10)
	if err := errors.Join(files.WriteUnsynced(s.dir.fs, filepath.Join(s.path(), name), content),
		files.WriteUnsynced(s.dir.fs, filepath.Join(s.path(), strayFile), now)); err != nil {
		return err
	}
	s.rebuildIndex = 0
	s, err = d.takeOutOfService(s, suffixRetained)
	return err
}

func (dir *directory) newRetainedLog(path string, topic uuid.UUID, unlistedAt uint64) *RetainedLog {
	r := &RetainedLog{
		TopicPartition: files.PartitionOfSuffixedDir(path), TopicID: topic, Bytes: dir.sizeOf(path), dir: dir, path: path,
		unlistedAt: unlistedAt,
	}
	r.loadDeletionTime()
	return r
}

func (r *RetainedLog) loadDeletionTime() {
	if at := r.dir.quarantineTime(StrayLog{Path: r.path}); !at.IsZero() {
		r.deletedMillis.Store(at.UnixMilli())
	}
}

// DeletedAt returns when the broker took the log out of service.
func (r *RetainedLog) DeletedAt() time.Time {
	if ms := r.deletedMillis.Load(); ms != 0 {
		return time.UnixMilli(ms)
	}
	return r.dir.o.Wall()
}

// ExpiresIn returns the time until the log expires. As for other stray logs, cluster downtime does
// not count.
func (r *RetainedLog) ExpiresIn(grace time.Duration) time.Duration {
	if r.deletedMillis.Load() == 0 || grace == 0 {
		return grace
	}
	return min(grace, timeutil.TimeUntilExpiry(r.DeletedAt(), grace, r.dir.o.Cutoff))
}

// ReadFile returns a file in the log's directory, or nil if it does not exist.
func (r *RetainedLog) ReadFile(name string) ([]byte, error) {
	return files.ReadIfExists(r.dir.fs, filepath.Join(r.path, name))
}

// WriteFile durably replaces a file in the log's directory.
func (r *RetainedLog) WriteFile(name string, content []byte) error {
	return vfs.WriteAtomic(r.dir.fs, filepath.Join(r.path, name), content)
}

// RetainedLogs returns the retained logs of a topic, or those of all topics for the zero id. It omits
// the directories that are offline or stalled. Run must have been called.
func (d *Dirs) RetainedLogs(ctx context.Context, topic uuid.UUID) (logs []*RetainedLog, _ error) {
	for _, dir := range d.dirs {
		if dir.offline() != nil || dir.watch.stalled.Load() != nil {
			continue
		}
		select {
		case <-dir.retained.loaded:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if topic.IsZero() {
			logs = append(logs, slices.Concat(dir.retained.topics()...)...)
		} else {
			logs = append(logs, dir.retained.of(topic)...)
		}
	}
	return logs, nil
}

// DeleteRetainedLogs unlinks the retained logs of a topic.
func (d *Dirs) DeleteRetainedLogs(ctx context.Context, topic uuid.UUID, reason string) error {
	if _, err := d.RetainedLogs(ctx, topic); err != nil {
		return err
	}
	var errs []error
	for _, dir := range d.dirs {
		if logs := dir.retained.of(topic); len(logs) > 0 {
			errs = append(errs, dir.deleteRetained(logs, reason))
		}
	}
	return errors.Join(errs...)
}

// PurgeTopics removes all remaining data of deleted topics from the directories: retained logs,
// other stray logs, logs that are waiting to be unlinked, and records in the journal.
func (d *Dirs) PurgeTopics(ctx context.Context, topics []uuid.UUID) error {
	const reason = "the topic was purged"
	var errs []error
	for _, topic := range topics {
		errs = append(errs, d.DeleteRetainedLogs(ctx, topic, reason))
	}
	for _, s := range d.StrayLogs() {
		if slices.Contains(topics, s.TopicID) {
			errs = append(errs, d.DeleteStrayLog(s, reason))
		}
	}
	for _, dir := range d.dirs {
		if stall := dir.watch.stalled.Load(); stall != nil {
			errs = append(errs, stall)
		} else if err := dir.offline(); err != nil {
			errs = append(errs, err)
		} else {
			dir.deletions.skipDelays()
			errs = append(errs, dir.journal.erase(ctx), dir.fs.SyncDir(dir.path))
		}
	}
	return errors.Join(errs...)
}

// deleteRetained unlinks logs of one topic. A log that cannot be unlinked stays in the list.
func (dir *directory) deleteRetained(logs []*RetainedLog, reason string) (err error) {
	var deleted []deletedDir
	var bytes int64
	for _, r := range logs {
		r.removed.Store(true) // interrupts a running Verify, which holds the lock
		deleted, bytes = append(deleted, deletedDir{unlistedAt: r.unlistedAt}), bytes+r.Bytes
	}
	_ = dir.checkpoints.beforeUnlink(deleted) // as in runDeletions
	for _, r := range logs {
		r.mu.Lock()
		failed := dir.fs.RemoveAll(r.path)
		r.mu.Unlock()
		dir.reportUnlink(r.path, failed)
		err = errors.Join(err, failed)
	}
	if err != nil {
		return fmt.Errorf("cannot remove the files of the deleted topic %s: %w", logs[0].Topic, err)
	}
	dir.retained.drop(logs)
	dir.o.Logger.Info("removed the retained logs of a deleted topic",
		"topic", logs[0].Topic, "dir", dir.path, "bytes", bytes, "reason", reason)
	return nil
}
