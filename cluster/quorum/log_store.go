package quorum

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// logStore wraps the store of Raft's entries, and adds three properties:
//
//   - Each write has a deadline. Heartbeats do not need the disk, so a leader whose disk hangs
//     would otherwise remain leader indefinitely. An overdue write fails, which makes Raft step
//     down. If the write completes later, its entries are deleted before anything else is written,
//     because Raft does not know about them.
//   - Each entry carries a checksum in its Extensions, because bbolt's pages have none.
//   - The store is monotonic: after a snapshot from the leader, Raft removes all older entries
//     instead of leaving a gap.
type logStore struct {
	raft.LogStore
	path   string
	watch  watchdog
	stored func(entries int, took time.Duration, err error)
	added  func() // called after entries were written; may be nil
	closer func() error

	writing func() (done func()) // see Options.Writing

	jobs    chan *storeJob // carries writes to the goroutine of runWriter
	done    chan struct{}
	exited  chan struct{}
	working atomic.Bool
	stuck   atomic.Bool // the writing goroutine hangs in a write
	// truncatedAt is the first index removed from the end of the log; 0 after an append.
	truncatedAt atomic.Uint64

	// replay caches the entries after the snapshot, which open has read and checked, until they are
	// applied. Raft reads each of them twice at startup.
	replay  atomic.Pointer[replayCache]
	tail    entryCache
	trimmer trimmer
}

type replayCache struct {
	first uint64
	logs  []raft.Log
}

// storeJob is one write. state decides the race between its completion and its deadline.
type storeJob struct {
	logs  []*raft.Log
	err   error
	done  chan struct{}
	late  chan struct{} // closed when the write is overdue
	retry bool          // the write must not fail, and has no deadline
	state atomic.Int32
}

const (
	jobOpen int32 = iota
	jobDone
	jobAbandoned
)

// IsMonotonic implements raft.MonotonicLogStore.
func (s *logStore) IsMonotonic() bool { return true }

// enableWriter hands all further writes to the goroutine of runWriter. Until then, callers write
// directly.
func (s *logStore) enableWriter() { s.working.Store(true) }

// runWriter performs the queued writes until stop is called.
func (s *logStore) runWriter() {
	defer close(s.exited)
	for {
		select {
		case job := <-s.jobs:
			s.write(job)
		case <-s.done:
			return
		}
	}
}

func (s *logStore) write(job *storeJob) {
	defer close(job.done)
	if job.retry {
		job.err = s.watch.retryWrite(func() error { return s.storeWithChecksums(job.logs) })
	} else {
		defer s.watch.startWriteTimer(job.late)()
		job.err = s.watch.recordWriteResult(s.storeWithChecksums(job.logs))
	}
	if job.state.CompareAndSwap(jobOpen, jobDone) || job.err != nil {
		return
	}
	first, last := job.logs[0].Index, job.logs[len(job.logs)-1].Index
	if err := s.LogStore.DeleteRange(first, last); err != nil {
		s.watch.fatal(fmt.Errorf("failed to delete metadata log entries %d to %d after their write timed out: %w",
			first, last, err))
	}
}

// stop ends the goroutine of runWriter. It does not wait for a write that hangs.
func (s *logStore) stop() {
	close(s.done)
	select {
	case <-s.exited:
		s.working.Store(false)
	case <-time.After(stopTimeout):
		s.markDiskHung()
	}
}

// markDiskHung marks the disk as hung, so that close does not wait for it.
func (s *logStore) markDiskHung() { s.stuck.Store(true) }

func (s *logStore) close() error {
	if s.closer == nil || s.stuck.Load() || s.watch.stalled() {
		return nil
	}
	defer s.watch.startWriteTimer(nil)()
	return s.closer()
}

// StoreLog implements raft.LogStore.
func (s *logStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. Raft calls it from one goroutine.
func (s *logStore) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	if !s.working.Load() {
		return s.storeWithChecksums(logs)
	}
	begin := time.Now()
	err := s.storeWithDeadline(logs)
	s.stored(len(logs), time.Since(begin), err)
	if err == nil {
		s.tail.add(logs)
		s.trimmer.add(logs)
		if s.added != nil {
			s.added()
		}
	}
	return err
}

// storeWithDeadline hands the write to runWriter and waits until it completes or is overdue.
//
// The append that follows a truncation has no deadline. Raft corrects its last index only if that
// append succeeds, and would otherwise reject the leader's entries indefinitely (hashicorp/raft
// issue 163).
func (s *logStore) storeWithDeadline(logs []*raft.Log) error {
	job := &storeJob{logs: logs, done: make(chan struct{}), late: make(chan struct{})}
	job.retry = s.truncatedAt.Swap(0) == logs[0].Index
	stall := &StallError{Path: s.path, After: s.watch.timeout}
	var busy <-chan time.Time
	if !job.retry && s.watch.stalled() {
		busy = time.After(s.watch.timeout)
	}
	select {
	case s.jobs <- job:
	case <-busy:
		return stall
	case <-s.done:
		return &StoppedError{}
	}
	select {
	case <-job.done:
	case <-job.late:
	}
	if job.state.CompareAndSwap(jobOpen, jobAbandoned) {
		return stall
	}
	<-job.done
	return job.err
}

// storeWithChecksums writes the entries with a checksum added. It copies them first, because Raft
// shares them with goroutines that read them.
func (s *logStore) storeWithChecksums(logs []*raft.Log) error {
	out := make([]*raft.Log, len(logs))
	for i, l := range logs {
		c := *l
		c.Extensions = checksum(l)
		out[i] = &c
	}
	if s.writing != nil {
		defer s.writing()()
	}
	return s.LogStore.StoreLogs(out)
}

// GetLog implements raft.LogStore. An entry that fails its checksum gives a *CorruptionError. A missing
// entry does not.
func (s *logStore) GetLog(index uint64, l *raft.Log) error {
	if r := s.replay.Load(); r != nil && index >= r.first && index-r.first < uint64(len(r.logs)) {
		*l = r.logs[index-r.first]
		return nil
	}
	if s.tail.get(index, l) {
		return nil
	}
	if err := s.LogStore.GetLog(index, l); err != nil {
		return err
	}
	if l.Index != index || string(l.Extensions) != string(checksum(l)) {
		return &CorruptionError{Path: s.path, Err: fmt.Errorf("entry %d does not match its checksum", index)}
	}
	return nil
}

// DeleteRange implements raft.LogStore.
func (s *logStore) DeleteRange(first, last uint64) error {
	if first == 0 { // the log is empty, and a store in memory would set its last index to -1
		return nil
	}
	s.replay.Store(nil)
	s.tail.remove(last)
	if !s.working.Load() {
		return s.LogStore.DeleteRange(first, last)
	}
	if end, err := s.LastIndex(); err != nil || last >= end {
		s.truncatedAt.Store(first)
	}
	return s.watch.write(func() error { return s.LogStore.DeleteRange(first, last) })
}

// releaseReplayCache frees the replay cache once Raft has applied all of it.
func (s *logStore) releaseReplayCache(index uint64) {
	if r := s.replay.Load(); r != nil && index >= r.first+uint64(len(r.logs))-1 {
		s.replay.Store(nil)
	}
}

// checksum returns a CRC-32C of the entry's significant fields.
func checksum(l *raft.Log) []byte {
	var head [17]byte
	binary.BigEndian.PutUint64(head[:], l.Index)
	binary.BigEndian.PutUint64(head[8:], l.Term)
	head[16] = byte(l.Type)
	table := crc32.MakeTable(crc32.Castagnoli)
	sum := crc32.Update(crc32.Checksum(head[:], table), table, l.Data)
	return binary.BigEndian.AppendUint32(nil, sum)
}

// verifyEntries reads the entries after the snapshot, as Raft will, and fails if one is missing or
// corrupt.
func (s *logStore) verifyEntries(snapshot uint64) error {
	first, err := s.FirstIndex()
	if err != nil {
		return err
	}
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	if last > 0 && first > snapshot+1 {
		return fmt.Errorf("metadata log entries %d to %d are missing", snapshot+1, first-1)
	}
	r := &replayCache{first: snapshot + 1}
	for i := r.first; i <= last; i++ {
		var l raft.Log
		if err := s.GetLog(i, &l); errors.Is(err, raft.ErrLogNotFound) {
			return fmt.Errorf("metadata log entry %d is missing (the last entry is %d)", i, last)
		} else if err != nil {
			return err
		}
		r.logs = append(r.logs, l)
	}
	if len(r.logs) > 0 {
		s.replay.Store(r)
	}
	return nil
}
