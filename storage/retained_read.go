package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// ErrNotRetained means that a retained log has expired, or was evicted or purged.
var ErrNotRetained = errors.New("the log is no longer retained")

// interruptibleFS aborts a long recovery when it opens its next file.
type interruptibleFS struct {
	vfs.FS
	check func() error
}

func (f interruptibleFS) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	if err := f.check(); err != nil {
		return nil, err
	}
	return f.FS.OpenFile(name, flag, perm)
}

// open opens the log, which the caller has locked. start is its log start offset.
func (r *RetainedLog) open(ctx context.Context, start int64) (*commitlog.Log, error) {
	check := func() error {
		if r.removed.Load() {
			return ErrNotRetained
		}
		return ctx.Err()
	}
	if _, err := r.dir.fs.Stat(r.path); errors.Is(err, fs.ErrNotExist) { // Open would create it
		return nil, ErrNotRetained
	}
	// With SameBoot and Tracked, recovery reports missing records instead of truncating the log.
	return commitlog.Open(commitlog.Options{
		FS: interruptibleFS{r.dir.fs, check}, Dir: r.path, DirEntryDurable: true, Topic: r.Topic, Partition: r.Partition,
		TopicID: r.TopicID, Config: commitlog.DefaultConfig(), LogStart: start, SameBoot: true, GapsTracked: true,
		CleanShutdown: r.verified != nil, AtShutdown: r.verified, Wall: r.dir.o.Wall,
	})
}

// Verify recovers the log as after a crash, which checks every batch, and returns its offsets and
// its first local offset. start is the log start offset at the deletion. Only the first successful
// call reads the batches.
func (r *RetainedLog) Verify(ctx context.Context, start int64) (_ commitlog.ShutdownState, localStart int64, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	agreed, _ := commitlog.ReadAgreedStartOffline(r.dir.fs, r.path) // open reports the error
	log, err := r.open(ctx, max(start, agreed))
	if err == nil {
		err = log.Load()
		localStart = log.LocalStart()
		err = errors.Join(err, log.Close())
	}
	if err != nil {
		r.verified = nil
		return commitlog.ShutdownState{}, 0, err
	}
	r.verified = new(log.ShutdownState())
	return *r.verified, localStart, nil
}

// Read returns about maxBytes of whole batches, starting at the offset from and ending below the
// offset before. It returns nothing if from has reached before. Verify must have succeeded.
func (r *RetainedLog) Read(ctx context.Context, from, before int64, maxBytes int) (batches []byte, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.verified == nil || r.verified.End < before {
		return nil, fmt.Errorf("the retained log %s no longer reaches offset %d", r.path, before)
	}
	log, err := r.open(ctx, r.verified.Start)
	if err != nil {
		return nil, err
	}
	defer log.CloseWithoutSync()
	for whole := 0; from < before && len(batches) < maxBytes/2; batches = batches[:whole] {
		s, err := log.Read(commitlog.ReadOptions{From: from, Before: before, MaxBytes: maxBytes, WholeFirst: true})
		if err == nil {
			batches, err = s.Append(batches)
			s.Release()
		}
		if err != nil {
			r.verified = nil
			return nil, err
		}
		if len(batches) == whole { // compaction has removed the last records
			break
		}
		for b, rest, cut := batch.SplitFirst(batches[whole:]); cut == nil; b, rest, cut = batch.SplitFirst(rest) {
			from, whole = b.NextOffset(), whole+len(b)
		}
	}
	return batches, nil
}
