package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/karstlog/karst/internal/util/ratelimit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// NoSuchDirError is returned for a move to a directory that is not listed in log.dirs.
type NoSuchDirError struct{ Path string }

func (e *NoSuchDirError) Error() string { return e.Path + " is not a configured log directory" }

// ErrCordoned is returned for a move to a directory that is listed in cordoned.log.dirs.
var ErrCordoned = errors.New("the log directory is cordoned")

// NoSuchLogError is returned for a move of a partition that has no log on this broker.
type NoSuchLogError struct{ TopicPartition files.TopicPartition }

func (e *NoSuchLogError) Error() string {
	return "this broker has no log for " + e.TopicPartition.String()
}

// mover moves logs between log directories, one at a time.
//
// commitlog.LogDirMove copies the log into a directory with the suffix -future. The copy is then
// renamed to the partition's name, and only after that is the original renamed with the suffix
// -delete. A crash therefore never leaves the partition without a directory. The next startup
// deletes an unfinished copy. If it finds the partition in two log directories, it uses the longer
// log.
type mover struct {
	*env
	logOptions func(*slot, commitlog.Config) commitlog.Options

	mu struct {
		sync.Mutex
		waiting []moveJob
		running *moveJob
		lag     int64  // offsets that the running move has not copied yet
		size    int64  // bytes copied so far
		cancel  func() // cancels the running move
	}
	wake    chan struct{}
	limiter ratelimit.Limiter // see SetMoveRate
}

// minMoveSleep is the shortest sleep of a throttled move. Shorter delays accumulate until they
// reach it.
const minMoveSleep = 10 * time.Millisecond

// SetMoveRate limits the rate of moves between directories, including a running one. A move never completes if its log
// grows faster.
func (d *Dirs) SetMoveRate(bytesPerSecond int64) { d.mover.limiter.SetRate(float64(bytesPerSecond)) }

// throttle waits until the rate limit allows the n bytes that were just copied. It waits the whole
// time that those bytes cost, so that the next move inherits no delay.
func (mv *mover) throttle(ctx context.Context, n int64) error {
	mv.limiter.Take(n, mv.o.Mono())
	return mv.limiter.Wait(ctx, 0)
}

type moveJob struct {
	tp files.TopicPartition
	to *directory
}

// MoveLog queues the move of a log to the log directory at path (KIP-113). The log stays in use,
// and Describe shows the progress. A move to the current directory cancels an earlier request.
// Moves do not survive a restart.
//
// Errors: *NoSuchDirError, *NoSuchLogError, *files.OfflineError, ErrCordoned, ErrClosed.
func (d *Dirs) MoveLog(tp files.TopicPartition, path string) error {
	var to *directory
	for _, dir := range d.dirs {
		if dir.isAt(path) {
			to = dir
		}
	}
	if to == nil {
		return &NoSuchDirError{path}
	}
	if err := to.offline(); err != nil {
		return err
	}
	d.table.mu.RLock()
	s := d.table.mu.slots[tp]
	here := s != nil && s.log != nil
	closed := d.table.mu.closed
	d.table.mu.RUnlock()
	switch {
	case closed:
		return ErrClosed
	case !here:
		return &NoSuchLogError{tp}
	case s.dir != to && d.isCordoned(to):
		return ErrCordoned
	}
	d.mover.drop(tp)
	d.mover.reportMove(tp, nil)
	if s.dir != to {
		d.mover.add(moveJob{tp, to})
	}
	return nil
}

func (mv *mover) add(j moveJob) {
	mv.mu.Lock()
	mv.mu.waiting = append(mv.mu.waiting, j)
	mv.mu.Unlock()
	timeutil.Wake(mv.wake)
}

// drop cancels a queued or running move of tp.
func (mv *mover) drop(tp files.TopicPartition) {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	left := mv.mu.waiting[:0]
	for _, j := range mv.mu.waiting {
		if j.tp != tp {
			left = append(left, j)
		}
	}
	mv.mu.waiting = left
	if mv.mu.running != nil && mv.mu.running.tp == tp {
		mv.mu.cancel()
	}
}

// next takes the first waiting job, and returns it with a context that mover.drop can cancel.
func (mv *mover) next(ctx context.Context) (moveJob, context.Context, bool) {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	if len(mv.mu.waiting) == 0 {
		return moveJob{}, nil, false
	}
	j := mv.mu.waiting[0]
	mv.mu.waiting = mv.mu.waiting[1:]
	ctx, mv.mu.cancel = context.WithCancel(ctx)
	mv.mu.running = &j
	return j, ctx, true
}

func (mv *mover) done() {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	mv.mu.cancel()
	mv.mu.running, mv.mu.lag, mv.mu.size = nil, 0, 0
}

func (mv *mover) setProgress(lag, size int64) {
	mv.mu.Lock()
	mv.mu.lag, mv.mu.size = lag, size
	mv.mu.Unlock()
}

// futureLogs lists the logs that are being moved to a directory, or are queued for it.
func (mv *mover) futureLogs(dir *directory) []LogInfo {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	var out []LogInfo
	if r := mv.mu.running; r != nil && r.to == dir {
		out = append(out, LogInfo{TopicPartition: r.tp, Size: mv.mu.size, Future: true, Lag: mv.mu.lag})
	}
	for _, j := range mv.mu.waiting {
		if l, ok := mv.table.get(j.tp); ok && j.to == dir {
			out = append(out, LogInfo{TopicPartition: j.tp, Future: true, Lag: l.End() - l.LocalStart()})
		}
	}
	return out
}

// run moves logs, one after the other, until ctx ends.
func (mv *mover) run(ctx context.Context) {
	for {
		j, jctx, ok := mv.next(ctx)
		if !ok {
			select {
			case <-ctx.Done():
				return
			case <-mv.wake:
			}
			continue
		}
		err := mv.moveOne(jctx, j)
		mv.done()
		switch {
		case err == nil:
			mv.o.Logger.Info("log has moved", "topic", j.tp.Topic, "partition", j.tp.Partition, "dir", j.to.path)
		case !errors.Is(err, context.Canceled):
			mv.o.Logger.Warn("cannot move the log to another log directory",
				"topic", j.tp.Topic, "partition", j.tp.Partition, "dir", j.to.path, "err", err)
			mv.reportMove(j.tp, fmt.Errorf("the move to log directory %s was abandoned: %w", j.to.path, err))
		}
	}
}

// reportMove records a move that has failed. It is not retried, so the failure stays until the next
// request to move that log.
func (mv *mover) reportMove(tp files.TopicPartition, err error) {
	if l, ok := mv.table.get(tp); ok {
		mv.env.report(taskhealth.KindReplicaMoves, l, err)
	}
}

func (mv *mover) moveOne(ctx context.Context, j moveJob) error {
	l, ok := mv.table.get(j.tp)
	if !ok {
		return &NoSuchLogError{j.tp}
	}
	if err := l.Load(); err != nil {
		return err
	}
	if room := j.to.watch.space.BytesLeftForProducers(); room < l.Size() {
		return &files.FullError{Dir: j.to.path, Err: fmt.Errorf(
			"the log needs %d bytes, but only %d bytes are free, excluding karst.disk.reserve", l.Size(), room)}
	}
	unique, err := uuid.New(mv.o.Rand)
	if err != nil {
		return err
	}
	tmp := filepath.Join(j.to.path, files.SuffixedDirName(j.tp, unique, files.DirSuffixFuture))
	if err := j.to.fs.MkdirAll(tmp, 0o755); err != nil {
		return err
	}
	m := l.StartLogDirMove(j.to.fs, tmp)
	defer m.Close()
	err = m.Copy(ctx, commitlog.LogDirMoveHooks{
		Throttle:  func(n int64) error { return mv.throttle(ctx, n) },
		Throttled: mv.limiter.IsLimited,
		Progress:  mv.setProgress,
		Queue:     j.to.queue,
	})
	if err == nil {
		err = mv.complete(ctx, j, l, m, tmp)
	}
	if err != nil {
		j.to.deletions.add(deletedDir{path: tmp, due: mv.o.Mono()})
	}
	return err
}

// complete makes the copy the partition's log. It holds the partition's slot meanwhile, so that no
// other goroutine opens or deletes the partition.
func (mv *mover) complete(ctx context.Context, j moveJob, l *commitlog.Log, m *commitlog.LogDirMove, tmp string) error {
	s, err := mv.table.acquire(j.tp)
	if err != nil {
		return err
	}
	if s.log != l || s.dir == j.to {
		mv.table.release(s)
		return commitlog.ErrSegmentReplaced
	}
	n := newSlot(j.tp)
	n.dir, n.id, n.log, n.hint, n.duplicates, n.busy = j.to, s.id, l, s.hint, s.duplicates, s.busy
	n.hint.Ends = nil
	if err := j.to.reuseName(j.tp); err != nil {
		mv.table.release(s)
		return err
	}
	err = m.Complete(ctx, mv.logOptions(n, l.Config()), func() error { return mv.renameDirectories(s, n, tmp) })
	if err != nil {
		mv.table.release(s)
		return err
	}
	mv.table.replaceMoved(s, n)
	s.dir.checkpoints.markStale(s)
	// Add the log to the new directory's checkpoints before the old directory's checkpoints drop it.
	for kind := range dirstate.NumCheckpointKinds {
		err = errors.Join(err, j.to.checkpoints.write(kind))
	}
	if err = errors.Join(err, j.to.checkpoints.writeManifest(), s.dir.checkpoints.writeManifest()); err != nil {
		mv.o.Logger.Warn("failed to write a checkpoint file", "dir", j.to.path, "err", err)
	}
	n.markDirty()
	n.requestSync() // a request for a sync may still be queued in the old directory
	mv.table.release(n)
	return nil
}

// renameDirectories gives the copy the partition's name, and then renames the old directory for
// deletion, both durably. Between the two steps, both directories have the same records. s is the
// old slot and n the new one.
func (mv *mover) renameDirectories(s, n *slot, tmp string) error {
	unique, err := uuid.New(mv.o.Rand)
	if err != nil {
		return err
	}
	if err := n.dir.fs.Rename(tmp, n.path()); err != nil {
		return err
	}
	if err := n.dir.fs.SyncDir(n.dir.path); err != nil {
		return errors.Join(err, n.dir.fs.Rename(n.path(), tmp))
	}
	old := filepath.Join(s.dir.path, files.SuffixedDirName(s.tp, unique, files.DirSuffixDelete))
	err = s.dir.fs.Rename(s.path(), old)
	if errors.Is(err, syscall.EXDEV) {
		err = moveFiles(s.dir.fs, s.path(), old)
	}
	if err == nil {
		err = s.dir.fs.SyncDir(s.dir.path)
		// The copy may be deleted only after the old directory's name has been durably restored.
		if err != nil && (s.dir.fs.Rename(old, s.path()) != nil || s.dir.fs.SyncDir(s.dir.path) != nil) {
			s.dir.watch.fail(err) // the next startup finds the copy
			return err
		}
	}
	if err != nil {
		return errors.Join(err, n.dir.fs.Rename(n.path(), tmp), n.dir.fs.SyncDir(n.dir.path))
	}
	s.dir.deletions.add(deletedDir{path: old, due: mv.o.Mono().Add(time.Minute)})
	return nil
}
