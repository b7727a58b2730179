package quorum

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/wal"
)

// journalRetry is how long appends go directly to the database after the journal has failed.
const journalRetry = time.Minute

// database is raft.db.
type database interface {
	raft.LogStore
	raft.StableStore
}

// journal is a raft.LogStore that puts a write-ahead log in front of the bbolt database raft.db.
// Each commit of the database takes two syncs. An append to raft.journal, a pre-written file of
// about 1 MiB, takes one write and one sync. When one half of the file is full, appends continue in
// the other half, and the entries of the first move to the database in the background.
//
// The journal only ever continues the database's entries without a gap. Any other write first moves
// all entries to the database, so a replay can be repeated and never restores a deleted entry.
//
// The first append creates the file in the background. A clean shutdown retires the journal, which
// removes the file. After a crash, the next startup reads both files, and the first write retires
// the journal. If the journal cannot be written, for example on a full disk, a warning is logged
// and the next write retires it. Without a file, appends go directly to the database.
//
// Creation writes the file, the journalLink and the journalNotice, in this order. Retirement moves
// the entries, clears the link, and removes the file and the notice. So if the notice exists, the
// link must exist, and unless the link is cleared, the file must exist too.
type journal struct {
	db       database
	fs       vfs.FS
	dir      string
	halfSize int64
	watch    *watchdog

	// writing serializes writes, and guards the fields below. Reads do not take it.
	writing sync.Mutex
	file    *journalFile // nil unless the journal accepts appends
	round   uint64
	pos     int64 // write position within the current round's half
	writer  wal.Writer
	task    chan taskResult // nil unless a background task has yet to be awaited
	// mustRetire is set if a journal that accepts no more appends may still be linked.
	mustRetire bool
	failedAt   time.Time

	linked  atomic.Bool                 // the database may have a link that is not cleared
	created atomic.Pointer[fs.FileInfo] // the file that this process has created and still needs

	unmoved struct {
		sync.Mutex
		logs []*raft.Log // the entries that a replay would find, with consecutive indexes
	}
}

type taskResult struct {
	created *journalFile
	err     error
}

func (j *journal) path() string { return filepath.Join(j.dir, journalName) }

// load reads the entries that an earlier run has left in the journal. It changes nothing, so that
// it also works on a full disk. They move to the database before the next write.
func (j *journal) load(readOnly bool) error {
	link, err := j.readLink()
	if err != nil || link == (journalLink{}) {
		return err
	}
	j.mustRetire = true
	j.linked.Store(true)
	f, err := j.fs.OpenFile(j.path(), os.O_RDONLY, 0)
	if err != nil {
		return readFailure(j.path(), err)
	}
	defer func() { _ = f.Close() }()
	logs, err := (&journalFile{f, link.id, j.halfSize}).readEntries(link.round)
	if err == nil {
		err = j.checkContinuity(logs)
	}
	if err != nil {
		return readFailure(j.path(), err)
	}
	j.unmoved.logs = logs
	if readOnly {
		return nil
	}
	// The process may have been killed between a write and its sync. Raft will report these entries
	// as stored, so a power loss must no longer remove them.
	return files.Sync(j.fs, j.path())
}

// readLink returns the zero link if there is no journal to replay.
func (j *journal) readLink() (journalLink, error) {
	server, err := readServerID(j.fs, j.dir)
	if !server.journaled {
		if errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		return journalLink{}, err
	}
	b, err := j.db.Get(journalKey)
	link, ok := decodeJournalLink(b)
	if err != nil || !ok {
		err := errors.New("it has no valid reference to the journal that was in use, " + journalName)
		return link, &CorruptionError{Path: filepath.Join(j.dir, boltName), Err: err}
	}
	return link, nil
}

// checkContinuity verifies that the journal's entries continue the database's. They overlap if a
// move was interrupted.
func (j *journal) checkContinuity(logs []*raft.Log) error {
	last, err := j.db.LastIndex()
	if err != nil || len(logs) == 0 {
		return err
	}
	first, end := logs[0].Index, logs[len(logs)-1].Index
	if !consecutive(logs, first) {
		return fmt.Errorf("some of the entries %d to %d are missing", first, end)
	}
	if first > last+1 || end < last {
		return fmt.Errorf("it has the entries %d to %d, but %s ends with entry %d", first, end, boltName, last)
	}
	return nil
}

func consecutive(logs []*raft.Log, first uint64) bool {
	for i, l := range logs {
		if l.Index != first+uint64(i) {
			return false
		}
	}
	return true
}

// entries returns the unmoved entries. The caller must not change them.
func (j *journal) entries() []*raft.Log {
	j.unmoved.Lock()
	defer j.unmoved.Unlock()
	return j.unmoved.logs
}

// FirstIndex implements raft.LogStore. The database is never empty while the journal has entries.
func (j *journal) FirstIndex() (uint64, error) { return j.db.FirstIndex() }

// LastIndex implements raft.LogStore.
func (j *journal) LastIndex() (uint64, error) {
	if logs := j.entries(); len(logs) > 0 {
		return logs[len(logs)-1].Index, nil
	}
	return j.db.LastIndex()
}

// GetLog implements raft.LogStore.
func (j *journal) GetLog(index uint64, l *raft.Log) error {
	if logs := j.entries(); len(logs) > 0 && index >= logs[0].Index && index-logs[0].Index < uint64(len(logs)) {
		*l = *logs[index-logs[0].Index]
		return nil
	}
	return j.db.GetLog(index, l)
}

// StoreLog implements raft.LogStore.
func (j *journal) StoreLog(l *raft.Log) error { return j.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. logs must not be empty, and must not change afterwards.
func (j *journal) StoreLogs(logs []*raft.Log) error {
	j.writing.Lock()
	defer j.writing.Unlock()
	if len(j.task) > 0 {
		j.awaitTask()
	}
	if j.tryAppend(logs) {
		return nil
	}
	if err := j.drain(); err != nil {
		return err
	}
	if err := j.db.StoreLogs(logs); err != nil {
		return err
	}
	if j.file == nil && j.task == nil && time.Since(j.failedAt) >= journalRetry {
		j.startTask(j.create)
	}
	return nil
}

// tryAppend reports whether it has made the entries durable in the journal.
func (j *journal) tryAppend(logs []*raft.Log) bool {
	size := wal.CommitSizeOnDisk(encodedSize(logs))
	if last, err := j.LastIndex(); err != nil || last == 0 || !consecutive(logs, last+1) || size > j.halfSize {
		return false
	}
	if j.file != nil && j.pos+size > j.halfSize {
		j.nextRound()
	}
	if j.file == nil {
		return false
	}
	at := wal.CommitPosition{ID: j.file.idOf(j.round), Pos: j.pos, Synced: j.pos}
	if err := j.writer.Commit(j.file.half(j.round), at, encodeLogs(logs)); err != nil {
		j.awaitTask()
		j.abandon(err)
		return false
	}
	j.pos += size
	j.unmoved.Lock()
	defer j.unmoved.Unlock()
	j.unmoved.logs = append(j.unmoved.logs, logs...)
	return true
}

// DeleteRange implements raft.LogStore.
func (j *journal) DeleteRange(first, last uint64) error {
	j.writing.Lock()
	if j.isFollowedInDatabase(last) { // the usual deletion after a snapshot, which appends need not await
		j.writing.Unlock()
		return j.db.DeleteRange(first, last)
	}
	defer j.writing.Unlock()
	if err := j.drain(); err != nil {
		return err
	}
	return j.db.DeleteRange(first, last)
}

// isFollowedInDatabase reports whether the database has a later entry that a replay would not find.
func (j *journal) isFollowedInDatabase(index uint64) bool {
	if logs := j.entries(); len(logs) > 0 {
		return index < logs[0].Index-1
	}
	last, err := j.db.LastIndex()
	return err == nil && index < last
}

// nextRound switches to the other half once that is empty, and starts to empty the current one.
func (j *journal) nextRound() {
	j.awaitTask()
	if j.file == nil {
		return
	}
	file, logs, round, used := j.file, j.entries(), j.round, j.pos
	j.round, j.pos = round+1, 0
	j.startTask(func() taskResult {
		if err := j.move(logs, journalLink{file.id, round + 1}); err != nil {
			return taskResult{err: err}
		}
		// Erase the old entries, because they may hold credentials that must not remain on disk
		// after their deletion from the database.
		return taskResult{err: wal.FillWithZeros(file.half(round), 0, used)}
	})
}

// move stores the oldest unmoved entries in the database, and then a link that excludes them.
func (j *journal) move(logs []*raft.Log, link journalLink) error {
	if len(logs) > 0 {
		if err := j.db.StoreLogs(logs); err != nil {
			return err
		}
	}
	if err := j.db.Set(journalKey, link.encode()); err != nil {
		return err
	}
	j.unmoved.Lock()
	defer j.unmoved.Unlock()
	j.unmoved.logs = slices.Clone(j.unmoved.logs[len(logs):])
	return nil
}

// drain leaves nothing in the journal that a replay would find.
func (j *journal) drain() error {
	if j.file != nil {
		if j.pos > 0 {
			j.nextRound()
		}
		j.awaitTask()
	}
	if j.mustRetire {
		return j.retire()
	}
	return nil
}

// create runs as a task, while appends go directly to the database.
func (j *journal) create() taskResult {
	var id [8]byte
	rand.Read(id[:])
	f := &journalFile{id: wal.FileGeneration(binary.BigEndian.Uint64(id[:])), halfSize: j.halfSize}
	if err := f.create(j.fs, j.path()); err != nil {
		if f.File != nil {
			_ = f.Close()
		}
		_ = j.fs.Remove(j.path()) // free the space now; retire reports a failure
		return taskResult{err: err}
	}
	j.linked.Store(true)
	info, err := j.fs.Stat(j.path())
	if err == nil {
		j.created.Store(&info)
		err = j.db.Set(journalKey, journalLink{f.id, 1}.encode())
	}
	if err == nil {
		err = setJournalNotice(j.fs, j.dir, true)
	}
	return taskResult{f, err}
}

// startTask runs one task in the background. The previous one must have been awaited.
func (j *journal) startTask(task func() taskResult) {
	result := make(chan taskResult, 1)
	j.task = result
	go func() {
		end := j.watch.startWriteTimer(nil)
		r := task()
		end()
		result <- r
	}()
}

func (j *journal) awaitTask() {
	if j.task == nil {
		return
	}
	r := <-j.task
	j.task = nil
	if r.created != nil {
		j.file, j.round, j.pos = r.created, 1, 0
	}
	if r.err != nil {
		j.abandon(r.err)
	}
}

// abandon ends the use of the journal after an error. No task may be running.
func (j *journal) abandon(err error) {
	j.watch.logger.Warn("cannot use the journal of the metadata log; metadata changes and transactions are slower "+
		"until it can be created again", "path", j.path(), "err", err)
	j.failedAt = time.Now()
	j.closeFile()
}

func (j *journal) closeFile() {
	if j.file != nil {
		_ = j.file.Close() // every acknowledged write was synced
	}
	j.file, j.mustRetire = nil, true
}

// retire moves all entries to the database and removes the journal. No task may be running.
func (j *journal) retire() error {
	if j.linked.Load() {
		if err := j.move(j.entries(), journalLink{}); err != nil {
			return err
		}
		j.linked.Store(false)
	}
	j.mustRetire = false
	j.created.Store(nil)
	if err := errors.Join(j.fs.RemoveAll(j.path()), setJournalNotice(j.fs, j.dir, false)); err != nil {
		j.watch.logger.Warn("cannot remove the empty journal of the metadata log", "path", j.path(), "err", err)
	}
	return nil
}

// close waits for the background task, and retires the journal if the shutdown is clean. If that
// fails, as it may on a full disk, the entries stay in the journal for the next startup.
func (j *journal) close(clean bool) {
	j.writing.Lock()
	defer j.writing.Unlock()
	j.awaitTask()
	j.closeFile()
	if !clean {
		return
	}
	if err := j.retire(); err != nil {
		j.watch.logger.Warn("cannot empty the journal of the metadata log; no data is lost, but releases before 0.9.0 "+
			"cannot use this data directory until the next clean shutdown", "path", j.path(), "err", err)
	}
}

// fileReplaced reports whether the journal file was removed or replaced while in use.
func (j *journal) fileReplaced() bool {
	created := j.created.Load()
	if created == nil {
		return false
	}
	now, err := j.fs.Stat(j.path())
	return (errors.Is(err, fs.ErrNotExist) || err == nil && !os.SameFile(*created, now)) && j.created.Load() == created
}
