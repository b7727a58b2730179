package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"sync"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// OpenLogRequest asks for one partition's log.
type OpenLogRequest struct {
	files.TopicPartition
	TopicID uuid.UUID
	Config  commitlog.Config
	New     bool // the partition was just created, so it cannot be in an offline directory
	// MarkIfCreated is added to the log's mark if the log does not exist and has to be created.
	MarkIfCreated incomplete.Causes
}

// Open returns the log of tp. An existing log is opened, and recovered after a crash; if it has a
// different topic id, it is quarantined. A missing log is created, unless it may be in an offline
// directory, in which case Open returns a *files.OfflineError.
func (d *Dirs) Open(tp files.TopicPartition, id uuid.UUID, c commitlog.Config) (*commitlog.Log, error) {
	var log *commitlog.Log
	var err error
	oerr := d.OpenAll(context.Background(), []OpenLogRequest{{TopicPartition: tp, TopicID: id, Config: c}},
		func(_ files.TopicPartition, l *commitlog.Log, e error) { log, err = l, e })
	return log, errors.Join(oerr, err)
}

// openJob is one request in progress.
type openJob struct {
	r          *OpenLogRequest
	slot       *slot // acquired by prepareLogDir, and released by finishOpen
	created    bool
	sharesSync bool           // the log was created without a sync, and relies on syncDisks
	durable    bool           // syncDisks has synced the log's files
	log        *commitlog.Log // may be set before syncDisks has run, but must not be used until then
	err        error
}

// OpenAll opens logs in parallel, and calls the callback each with every log or its error, on the
// caller's goroutine. OpenAll itself fails only if ctx ends, and even then it calls that callback
// for every request.
//
// It works in phases, so that many logs can share their syncs: prepareLogDir makes the directories,
// syncNewDirEntries and syncDisks make them durable, and finishOpen opens or recovers each log.
// Recovery uses RecoveryThreads per directory and leaves one processor free.
func (d *Dirs) OpenAll(ctx context.Context, rs []OpenLogRequest, each func(files.TopicPartition, *commitlog.Log, error)) error {
	jobs := make([]openJob, len(rs))
	seen := make(map[files.TopicPartition]bool, len(rs))
	fresh := 0
	for i, r := range rs {
		jobs[i] = openJob{r: &rs[i]}
		if r.New {
			fresh++
		}
		if seen[r.TopicPartition] {
			jobs[i].err = fmt.Errorf("internal error: the broker tried to open partition %s twice", r.TopicPartition)
		}
		seen[r.TopicPartition] = true
	}
	if fresh > 0 {
		for _, dir := range d.dirs {
			defer dir.queue.BeginClientIO()()
		}
	}
	workers := min(len(rs), max(d.o.SyncWorkers, d.o.RecoveryThreads*len(d.dirs)))
	tasks.RunParallel(workers, len(jobs), func(i int) { d.prepareLogDir(ctx, &jobs[i], fresh >= d.o.SharedSyncThreshold) })
	d.syncNewDirEntries(jobs)
	limits := d.newRecoveryLimits()
	d.syncDisks(ctx, jobs, limits)
	done := make(chan int, len(jobs))
	var wg sync.WaitGroup
	wg.Go(func() {
		tasks.RunParallel(workers, len(jobs), func(i int) {
			d.finishOpen(ctx, &jobs[i], limits)
			done <- i
		})
	})
	for range jobs {
		j := &jobs[<-done]
		each(j.r.TopicPartition, j.log, j.err)
	}
	wg.Wait()
	d.recordOpened(jobs)
	d.syncOpened(jobs)
	return ctx.Err()
}

// prepareLogDir takes exclusive use of the partition's slot, and ensures that the partition's
// directory and partition.metadata exist. If it creates them, they are not durable yet.
func (d *Dirs) prepareLogDir(ctx context.Context, j *openJob, many bool) {
	if j.err = errors.Join(j.err, ctx.Err()); j.err != nil {
		return
	}
	if j.slot, j.err = d.table.acquire(j.r.TopicPartition); j.err != nil {
		return
	}
	s := j.slot
	if stall := s.stall(); stall != nil && (s.log == nil || s.pendingSuffix != "" || s.id != j.r.TopicID) {
		j.err = stall
		return
	}
	if s.pendingSuffix != "" || s.hint.Missing && (j.r.New || s.id != j.r.TopicID) {
		s, j.err = d.takeOutOfService(s, cmp.Or(s.pendingSuffix, files.DirSuffixStray))
		j.slot = s
		if j.err != nil {
			return
		}
	}
	if s.dir != nil && s.log == nil && files.IsCorruptTopicID(s.id, j.r.TopicID) {
		d.o.Logger.Warn("rewriting a corrupt topic id",
			"topic", s.tp.Topic, "partition", s.tp.Partition, "id", s.id, "want", j.r.TopicID)
		d.table.assign(s, s.dir, uuid.UUID{})
	}
	if s.dir != nil && !s.id.IsZero() && !j.r.TopicID.IsZero() && s.id != j.r.TopicID {
		if s, j.err = d.quarantineOldTopic(s, j.r.TopicID); j.err != nil {
			j.slot = s
			return
		}
		j.slot = s
	}
	switch {
	case s.dir == nil:
		j.created = true
		j.err = d.create(j, many)
		if j.sharesSync {
			o := d.logOptions(s, j.r.Config)
			o.NewDir = true
			j.log, j.err = commitlog.Open(o)
		}
	case s.dir.offline() != nil:
		j.err = s.dir.offline()
	case s.hint.Missing:
		j.err = files.MissingDirectoryError(s.path())
	case s.id.IsZero() && !j.r.TopicID.IsZero():
		// The topic id is unknown: Kafka before 2.8 wrote the directory, or its creation was
		// interrupted, or partition.metadata is corrupt.
		if j.err = files.WritePartitionMetadata(s.dir.fs, s.path(), files.PartitionMetadata{TopicID: j.r.TopicID}); j.err == nil {
			d.table.assign(s, s.dir, j.r.TopicID)
		}
	}
}

// quarantineOldTopic quarantines the log of an earlier topic with the same name, and returns the
// slot for the new topic. If another log directory has a log of this partition with the right topic
// id, the slot uses that log.
func (d *Dirs) quarantineOldTopic(s *slot, id uuid.UUID) (*slot, error) {
	d.o.Logger.Warn("found a log of an earlier topic with the same name; keeping it as a stray log",
		"topic", s.tp.Topic, "partition", s.tp.Partition, "dir", s.dir.path, "id", s.id, "want", id)
	n, err := d.takeOutOfService(s, files.DirSuffixStray)
	if err != nil {
		return n, err
	}
	for _, duplicate := range s.duplicates {
		if duplicate.id == id && duplicate.dir.offline() == nil {
			n.hint, n.checkpointed = duplicate.hint, duplicate.checkpointed
			d.table.assign(n, duplicate.dir, id)
			break
		}
	}
	return n, nil
}

// recoveryLimits are semaphores that limit how many logs are recovered at a time: one for each
// directory, and under the key nil one for all directories together.
type recoveryLimits map[*directory]chan struct{}

func (d *Dirs) newRecoveryLimits() recoveryLimits {
	limits := recoveryLimits{nil: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)-1))}
	for _, dir := range d.dirs {
		limits[dir] = make(chan struct{}, d.o.RecoveryThreads)
	}
	return limits
}

// finishOpen opens the log of a prepared job and releases its slot.
func (d *Dirs) finishOpen(ctx context.Context, j *openJob, limits recoveryLimits) {
	if j.slot == nil {
		return
	}
	defer d.table.release(j.slot)
	defer func() {
		if j.err != nil && j.slot.dir != nil && ctx.Err() == nil && !d.confirmed.Load() {
			j.slot.recordOpenFailure(j.err)
		}
	}()
	s := j.slot
	switch j.err = errors.Join(j.err, ctx.Err()); {
	case j.err != nil:
	case s.log != nil:
		j.log = s.log
		return
	case j.log == nil:
		j.log, j.err = d.openLog(j, limits)
	}
	d.markIfCreated(j)
	if j.err != nil {
		if j.log != nil {
			j.log.CloseWithoutSync()
			j.log = nil
		}
		return
	}
	d.table.mu.Lock()
	s.log = j.log
	d.table.mu.Unlock()
}

// openLog opens or recovers the log of a job.
func (d *Dirs) openLog(j *openJob, limits recoveryLimits) (*commitlog.Log, error) {
	s := j.slot
	if err := s.recordLateRecovery(); err != nil {
		return nil, err
	}
	if h := &s.hint; !h.Clean && !h.Tracked && !j.durable && !s.id.IsZero() {
		// The log may have been created in bulk without a sync, by a process that was killed before
		// the shared sync.
		if err := files.Sync(s.dir.fs, filepath.Join(s.path(), files.PartitionMetadataFile)); err != nil {
			return nil, err
		}
	}
	o := d.logOptions(s, j.r.Config)
	o.DirEntryDurable, o.AlreadySynced = j.created, j.durable
	return limits.open(s.dir, o)
}

// open opens a log. A log that needs recovery first waits for the semaphores, unless it is small
// and its file system is synced as a whole.
func (g recoveryLimits) open(dir *directory, o commitlog.Options) (*commitlog.Log, error) {
	var held []chan struct{}
	defer func() {
		for _, semaphore := range held {
			<-semaphore
		}
	}()
	acquire := func() {
		held = []chan struct{}{g[dir], g[nil]}
		for _, semaphore := range held {
			semaphore <- struct{}{}
		}
	}
	if o.AlreadySynced {
		o.BeforeLongRecovery = acquire
	} else if !o.CleanShutdown {
		acquire()
	}
	return commitlog.Open(o)
}

// logOptions returns the options with which a partition's log is opened.
func (d *Dirs) logOptions(s *slot, c commitlog.Config) commitlog.Options {
	dir := s.dir
	return s.hint.ApplyToLogOptions(commitlog.Options{
		FS: watchedFS{inner: dir.fs.inner, w: dir.watch, slot: s}, Dir: s.path(),
		Topic: s.tp.Topic, Partition: s.tp.Partition, TopicID: s.id, Config: c,
		Cache: d.cache, Configs: &d.configs, Queue: dir.queue, Space: &dir.watch.space, Stalled: &dir.watch.stalled,
		Wall: d.o.Wall, ExpiryCutoff: d.o.Cutoff, Logger: d.o.Logger,
		OnSynced:       d.o.OnSynced,
		BeforeTruncate: func(_ *commitlog.Log, to int64) error { return s.dir.checkpoints.beforeTruncate(s, to) },
		LeaveJournal:   dir.hooks.leaveJournal,
		OnOffline:      dir.hooks.offline,
		OnRetentionDue: dir.hooks.trimmed, OnCorruption: dir.hooks.corrupt,
	})
}
