package storage

import (
	"context"
	"time"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/journal"
)

const (
	// The size of a journal file varies between these limits, depending on the load.
	journalMinFileBytes = 1 << 20
	journalMaxFileBytes = 32 << 20
	// A journal's files are retired after journalPeriod, or when the sealed files contain
	// journalRetireBytes. This limits how much has to be replayed after a crash.
	journalPeriod      = 30 * time.Second
	journalRetireBytes = 64 << 20
	// journalMaxBytes limits the total size of the files if their retirement falls behind.
	journalMaxBytes = 256 << 20
	// retirementRounds is the number of rounds in which the logs of a retirement are synced.
	// Syncing all of them together would delay the commits that producers wait for. The number is
	// small because each round makes the file system write the inodes of all changed segments.
	retirementRounds = 6
)

// Names in reports of failing background work.
const (
	journalFileWork = "journal file"
	journalWork     = "journal"
)

// runPreparer keeps a file prepared while the journal is in use, until ctx ends.
func (js *journalScheduler) runPreparer(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-js.wakePreparer:
		}
		for wanted := js.wanted.Swap(false); js.needsFile(wanted) && ctx.Err() == nil; wanted = false {
			err := js.PrepareNextFile()
			timeutil.Wake(js.wakeRetirer)
			js.dir.reportCheckpoint(journalFileWork, files.IgnoreDiskFull(err))
			if err != nil {
				timeutil.Sleep(ctx.Done(), time.Second)
				break
			}
		}
	}
}

// needsFile reports whether a file should be prepared now. wanted indicates that a log was
// declined.
func (js *journalScheduler) needsFile(wanted bool) bool {
	f := js.FileStats()
	length := f.TotalSize + js.NextFileSize()
	return (f.HasCurrent || wanted) && !f.HasNext && length <= journalMaxBytes &&
		2*length <= js.dir.watch.space.BytesLeftForProducers() && !js.shortOfSpace()
}

// runRetirer retires the journal's files until ctx ends. Without a journal it sleeps.
func (js *journalScheduler) runRetirer(ctx context.Context) {
	var poll <-chan time.Time
	var since time.Time // time of the last retirement, or of the first file's creation
	for js.dir.offline() == nil {
		select {
		case <-ctx.Done():
			return
		case <-js.wakeRetirer:
		case <-poll:
		case done := <-js.erasures:
			js.retire(ctx, journal.ScopeAllFiles, 0)
			close(done)
		}
		now := js.o.Mono()
		if poll == nil {
			since = now
		}
		if scope, due := js.retirementDue(now.Sub(since)); due {
			js.retire(ctx, scope, min(now.Sub(since), journalPeriod))
			since = now
			timeutil.Wake(js.wakePreparer) // it may have stopped at journalMaxBytes
		}
		poll = nil
		if js.FileStats().TotalSize > 0 {
			poll = time.After(timeutil.UntilTick(js.o.Mono(), time.Second))
		}
	}
}

// erase retires all files now, so that the records of a purged topic leave the disk.
func (js *journalScheduler) erase(ctx context.Context) error {
	js.erasing.Add(1)
	defer js.erasing.Add(-1)
	done := make(chan struct{})
	for requests := js.erasures; ; requests = nil {
		select {
		case requests <- done:
		case <-done:
			return js.dir.offline()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// retirementDue returns the files that should be retired now. age is the time since the last
// retirement.
func (js *journalScheduler) retirementDue(age time.Duration) (scope journal.RemovalScope, due bool) {
	switch {
	case js.shortOfSpace(), age >= journalPeriod && js.Bytes() == 0:
		return journal.ScopeAllFiles, true
	case age >= journalPeriod:
		return journal.ScopeUsedFiles, true
	}
	return journal.ScopeSealedFiles, js.FileStats().SealedBytes >= journalRetireBytes
}

// retire syncs the logs that have records in the files of scope, and then retires those files. It
// spreads this work over about half the time that the files took to fill. It retries after errors
// until ctx ends or the directory goes offline.
func (js *journalScheduler) retire(ctx context.Context, scope journal.RemovalScope, filledIn time.Duration) {
	r, next := js.BeginFileRemoval(scope), js.o.Mono()
	if r == nil {
		return
	}
	perRound := r.NumLogs()/retirementRounds + 1
	for synced := 0; ctx.Err() == nil && js.dir.offline() == nil; {
		n := min(perRound, r.NumLogs()-synced)
		err := tasks.RunParallelUntilError(js.o.SyncWorkers, n, func(i int) error { return r.SyncLog(synced+i, js.syncSegments) })
		if err == nil && synced+n == r.NumLogs() {
			if err = r.Finish(); err == nil {
				js.dir.reportCheckpoint(journalWork, nil)
				return
			}
		}
		if err != nil {
			js.dir.reportCheckpoint(journalWork, err)
			timeutil.Sleep(ctx.Done(), time.Second)
			continue
		}
		synced, next = synced+n, next.Add(filledIn/2/retirementRounds)
		if !js.shortOfSpace() && js.erasing.Load() == 0 {
			timeutil.Sleep(ctx.Done(), next.Sub(js.o.Mono()))
		}
	}
}

func (js *journalScheduler) syncSegments(l *commitlog.Log) error {
	if s := js.table.slotOf(l); s != nil {
		return s.dir.syncs.syncSegments(s, l)
	}
	return l.Sync()
}
