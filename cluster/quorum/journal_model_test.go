package quorum

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/wal"
)

// memDatabase is a fake bbolt database in which each write is atomic and durable. A write counts as
// two disk operations, so that a crash can occur before or after it.
type memDatabase struct {
	*raft.InmemStore // as the raft.StableStore
	disk             *vfs.Faulty

	mu      sync.Mutex
	logs    map[uint64]raft.Log
	appends int
}

const databaseDir = "/database"

func (d *memDatabase) commit(change func()) error {
	if err := d.disk.SyncDir(databaseDir); err != nil {
		return err
	}
	d.mu.Lock()
	change()
	d.mu.Unlock()
	if err := d.disk.SyncDir(databaseDir); errors.Is(err, vfs.ErrCrashed) {
		return err
	}
	return nil
}

func (d *memDatabase) Set(key, value []byte) error {
	return d.commit(func() { _ = d.InmemStore.Set(key, value) })
}

func (d *memDatabase) StoreLogs(logs []*raft.Log) error {
	return d.commit(func() {
		d.appends++
		for _, l := range logs {
			d.logs[l.Index] = *l
		}
	})
}

func (d *memDatabase) DeleteRange(first, last uint64) error {
	return d.commit(func() {
		maps.DeleteFunc(d.logs, func(i uint64, _ raft.Log) bool { return first <= i && i <= last })
	})
}

func (d *memDatabase) GetLog(index uint64, l *raft.Log) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	var ok bool
	if *l, ok = d.logs[index]; !ok {
		return raft.ErrLogNotFound
	}
	return nil
}

func (d *memDatabase) FirstIndex() (uint64, error) { return d.bound(slices.Min), nil }
func (d *memDatabase) LastIndex() (uint64, error)  { return d.bound(slices.Max), nil }

func (d *memDatabase) bound(pick func([]uint64) uint64) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.logs) == 0 {
		return 0
	}
	return pick(slices.Collect(maps.Keys(d.logs)))
}

// journalModel applies the same writes to a journal and to a slice.
type journalModel struct {
	*journal
	t      *testing.T
	random *rand.Rand
	mem    *vfs.Mem
	disk   *vfs.Faulty
	db     *memDatabase
	term   uint64
	want   []*raft.Log
	// possible are the results of the writes that have failed since the last successful one.
	possible [][]*raft.Log
}

const modelHalf = 6 * wal.BlockSize

func newJournalModel(t *testing.T, seed uint64) *journalModel {
	t.Helper()
	m := &journalModel{t: t, random: rand.New(rand.NewPCG(seed, 1)), mem: vfs.NewMem(seed)}
	m.disk = vfs.NewFaulty(m.mem)
	m.db = &memDatabase{InmemStore: raft.NewInmemStore(), disk: m.disk, logs: map[uint64]raft.Log{}}
	m.must(errors.Join(m.mem.MkdirAll("/raft", 0o700), m.mem.MkdirAll(databaseDir, 0o700), m.mem.SyncDir("/"),
		serverIDFile{id: "1-a"}.write(m.mem, "/raft")))
	m.must(m.open())
	return m
}

func (m *journalModel) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *journalModel) open() error {
	watch := &watchdog{timeout: time.Hour, logger: slog.New(slog.DiscardHandler)}
	m.journal = &journal{db: m.db, fs: m.disk, dir: "/raft", halfSize: modelHalf, watch: watch}
	return m.load(false)
}

// wrote records the outcome of a write that should lead to the entries after.
func (m *journalModel) wrote(after []*raft.Log, err error) error {
	if err != nil {
		m.possible = append(m.possible, after)
	} else {
		m.want, m.possible = after, nil
	}
	return err
}

func (m *journalModel) append(sizes ...int) error {
	m.term++ // no two appends are alike
	next := 100 * m.term
	if n := len(m.want); n > 0 {
		next = m.want[n-1].Index + 1
	}
	var logs []*raft.Log
	for i, size := range sizes {
		logs = append(logs, &raft.Log{
			Index: next + uint64(i), Term: m.term, Type: raft.LogType(m.term % 3), AppendedAt: time.Unix(int64(next), 7),
			Data: bytes.Repeat([]byte{byte(m.term)}, size), Extensions: fmt.Append(nil, "term ", m.term, "."),
		})
	}
	return m.wrote(slices.Concat(m.want, logs), m.StoreLogs(logs))
}

// remove deletes want[from:to].
func (m *journalModel) remove(from, to int) error {
	return m.wrote(slices.Concat(m.want[:from], m.want[to:]), m.DeleteRange(m.want[from].Index, m.want[to-1].Index))
}

// step makes one random write.
func (m *journalModel) step() error {
	if m.random.IntN(2) == 0 {
		m.awaitTask()
	}
	switch n, choice := len(m.want), m.random.IntN(30); {
	case n > 0 && choice < 2: // a conflict with the leader
		return m.remove(max(0, n-1-m.random.IntN(8)), n)
	case n > 0 && choice < 4: // a snapshot
		return m.remove(0, 1+m.random.IntN(n))
	case choice == 4:
		return m.append(modelHalf)
	case choice < 12:
		return m.append(m.random.IntN(6000), 0, m.random.IntN(6000))
	default:
		return m.append(m.random.IntN(200))
	}
}

func holds(s raft.LogStore, want []*raft.Log) bool {
	first, _ := s.FirstIndex()
	last, _ := s.LastIndex()
	if len(want) == 0 {
		return first == 0 && last == 0
	}
	return first == want[0].Index && last == want[len(want)-1].Index && !slices.ContainsFunc(want, func(w *raft.Log) bool {
		var l raft.Log
		return s.GetLog(w.Index, &l) != nil || l.Index != w.Index || l.Term != w.Term || l.Type != w.Type ||
			!l.AppendedAt.Equal(w.AppendedAt) || !bytes.Equal(l.Data, w.Data) || !bytes.Equal(l.Extensions, w.Extensions)
	})
}

func (m *journalModel) check() {
	m.t.Helper()
	if !holds(m.journal, m.want) {
		m.t.Fatal("the log differs from what was acknowledged")
	}
}

// restart ends the process, applies failure to the disk, and opens the journal again. It must hold
// all acknowledged writes, and a failed one completely or not at all.
func (m *journalModel) restart(failure func()) {
	m.t.Helper()
	m.disk.Crash()
	m.close(false)
	failure()
	m.disk.ClearFaults()
	m.must(m.open())
	for _, logs := range m.possible {
		if holds(m.journal, logs) {
			m.want = logs
		}
	}
	m.possible = nil
	m.check()
	if !m.hasNotice() && !holds(m.db, m.want) {
		m.t.Fatal("an older release would start without the journal's entries")
	}
}

func (m *journalModel) hasNotice() bool {
	m.t.Helper()
	server, err := readServerID(m.mem, "/raft")
	m.must(err)
	return server.journaled
}

// finish shuts down cleanly, which must leave nothing of the journal even after a power loss.
func (m *journalModel) finish() {
	m.t.Helper()
	m.close(true)
	m.restart(m.mem.LoseUnsyncedData)
	if _, err := m.mem.Stat(m.path()); err == nil || m.hasNotice() {
		m.t.Fatal("the journal or its notice remains after a clean shutdown")
	}
}

// TestJournalSurvivesACrashAtEveryOperation crashes during creation, appends, moves, deletions, a
// replay and a clean shutdown.
func TestJournalSurvivesACrashAtEveryOperation(t *testing.T) {
	for seed := range uint64(8) {
		for at, crashed := 1, true; crashed; at++ {
			m := newJournalModel(t, uint64(at)<<8|seed)
			m.random = rand.New(rand.NewPCG(seed, 1)) // the same writes, but other pages survive
			m.disk.CrashAt(at, vfs.MutatingOpKinds()...)
			for i := 0; i < 40 && m.step() == nil; i++ {
				if i == 25 { // the following writes replay the journal
					m.close(false)
					if m.open() != nil {
						break
					}
				}
			}
			m.close(true)
			crashed = m.disk.Crashed()
			if seed%2 == 0 {
				m.restart(m.mem.KillProcess)
			}
			m.restart(m.mem.PowerLoss)
			m.must(m.append(1))
			m.finish()
		}
	}
}

func TestJournalMatchesTheModel(t *testing.T) {
	for seed := range uint64(40) {
		m := newJournalModel(t, seed)
		for range 300 {
			switch m.random.IntN(40) {
			case 0:
				m.disk.CrashAt(1+m.random.IntN(20), vfs.MutatingOpKinds()...)
			case 1:
				m.disk.FailNth(1+m.random.IntN(20), syscall.ENOSPC, vfs.OpCreate, vfs.OpWrite, vfs.OpSyncDir)
			case 2:
				m.failedAt = time.Time{}
			}
			_ = m.step() // the model has recorded a failure
			if !m.disk.Crashed() {
				m.check()
				continue
			}
			m.restart([]func(){m.mem.KillProcess, m.mem.PowerLoss, m.mem.LoseUnsyncedData}[m.random.IntN(3)])
		}
		m.restart(m.mem.PowerLoss)
		m.finish()
	}
}
