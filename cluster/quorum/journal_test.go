package quorum

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/wal"
)

// readyJournal returns a model whose next append goes to the journal.
func readyJournal(t *testing.T) *journalModel {
	t.Helper()
	m := newJournalModel(t, 1)
	m.must(m.append(1))
	m.awaitTask()
	return m
}

func (m *journalModel) appendSmall(n int) {
	m.t.Helper()
	for range n {
		m.must(m.append(100))
	}
}

func TestJournalAppendsWithOneWriteAndOneSync(t *testing.T) {
	m := readyJournal(t)
	before := len(m.disk.RecordedOps())
	m.must(m.append(100, 200))
	ops := m.disk.RecordedOps()[before:]
	if len(ops) != 2 || ops[0].Kind != vfs.OpWrite || ops[1].Kind != vfs.OpSync || ops[1].Path != m.path() {
		t.Errorf("operations: %v", ops)
	}
}

func TestJournalAppendsWhileTheDatabaseIsBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := readyJournal(t)
		const half = modelHalf / wal.BlockSize
		m.appendSmall(half + 1)
		m.awaitTask()
		release := make(chan struct{})
		m.disk.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Path == databaseDir {
				<-release
			}
			return nil
		})
		first, trimmed := m.want[0].Index, make(chan error)
		go func() { trimmed <- m.DeleteRange(first, first) }()
		synctest.Wait()
		m.appendSmall(2*half - 1)
		m.check()
		close(release)
		m.must(m.wrote(m.want[1:], <-trimmed))
		m.finish()
	})
}

// A kill leaves an unsynced append readable, and Raft then reports it as stored.
func TestJournalSyncsWhatItReplays(t *testing.T) {
	m := readyJournal(t)
	logs := []*raft.Log{{Index: m.want[0].Index + 1, Term: 9}}
	at := wal.CommitPosition{ID: m.file.idOf(m.round)}
	m.must(m.writer.Commit(unsynced{m.file.half(m.round)}, at, encodeLogs(logs)))
	m.want = append(m.want, logs...)
	m.restart(m.mem.KillProcess)
	m.restart(m.mem.LoseUnsyncedData)
}

type unsynced struct{ vfs.File }

func (unsynced) Sync() error { return nil }

// A notice that could not be removed makes the next link take effect as soon as it is stored.
func TestJournalIsCreatedSafelyBesideAnOldNotice(t *testing.T) {
	for at, crashed := 1, true; crashed; at++ {
		m := readyJournal(t)
		m.disk.FailNth(1, syscall.ENOSPC, vfs.OpCreate)
		m.close(true)
		m.must(m.mem.SyncDir(m.dir))
		if !m.hasNotice() {
			t.Fatal("the notice was removed")
		}
		m.must(m.open())
		m.disk.CrashAt(at, vfs.MutatingOpKinds()...)
		_ = m.append(1) // the model has recorded a failure
		m.awaitTask()
		crashed = m.disk.Crashed()
		m.restart(m.mem.LoseUnsyncedData)
		m.finish()
	}
}

func TestJournalKeepsNoDeletedEntry(t *testing.T) {
	m := readyJournal(t)
	m.appendSmall(9)
	secrets := slices.Clone(m.want)
	m.must(m.remove(0, len(m.want)))
	m.restart(m.mem.LoseUnsyncedData)
	content, found, err := vfs.ReadFile(m.mem, m.path())
	if err != nil || !found {
		t.Fatal(found, err)
	}
	for _, l := range secrets {
		if bytes.Contains(content, l.Extensions) {
			t.Errorf("entry %d is still in the file", l.Index)
		}
	}
}

func TestJournalOnAFullDisk(t *testing.T) {
	t.Run("is created later", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			m := newJournalModel(t, 1)
			m.mem.SetCapacity(modelHalf)
			for range 5 {
				m.appendSmall(1)
				m.awaitTask()
			}
			if _, err := m.mem.Stat(m.path()); err == nil || m.db.appends != 5 {
				t.Errorf("%d direct appends; the journal's file: %v", m.db.appends, err)
			}
			m.mem.SetCapacity(1 << 30)
			time.Sleep(journalRetry)
			m.appendSmall(1)
			m.awaitTask()
			m.appendSmall(3)
			if m.db.appends != 6 {
				t.Errorf("%d direct appends", m.db.appends)
			}
			m.finish()
		})
	})
	t.Run("keeps its entries until the database takes them", func(t *testing.T) {
		m := readyJournal(t)
		full := func(op vfs.Op) *vfs.Fault {
			if op.Path == databaseDir || op.Kind == vfs.OpCreate {
				return &vfs.Fault{Err: syscall.ENOSPC}
			}
			return nil
		}
		m.disk.SetHook(full)
		m.appendSmall(modelHalf / wal.BlockSize)
		var err error
		for i := 0; err == nil && i <= modelHalf/wal.BlockSize; i++ {
			err = m.append(1)
		}
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("with both halves full: %v", err)
		}
		m.close(true)
		m.must(m.open())
		m.check()
		m.disk.SetHook(nil)
		m.appendSmall(1)
		m.finish()
	})
}

// runWithJournal starts a server whose newest entries are only in the journal.
func runWithJournal(t *testing.T) *running {
	t.Helper()
	r := start(t, Options{Dir: t.TempDir()})
	r.create(t, 0, 1)
	r.copyAsKilled(t) // waits for the journal
	for i := 1; i < 4; i++ {
		r.create(t, i, i+1)
	}
	if n := len(r.journal.entries()); n < 3 {
		t.Fatalf("the journal has %d entries", n)
	}
	return r
}

func TestRecoverReadsTheJournal(t *testing.T) {
	dir := runWithJournal(t).copyAsKilled(t)
	path := filepath.Join(dir, journalName)
	for _, dry := range []bool{true, false} {
		if r, err := Recover(dir, RecoverOptions{DryRun: dry}); err != nil || r.Topics != 4 {
			t.Errorf("dry %v: %d topics, %v", dry, r.Topics, err)
		}
		if _, err := os.Stat(path); (err == nil) != dry {
			t.Errorf("dry %v: the journal: %v", dry, err)
		}
	}
}

func TestCorruptJournalIsReported(t *testing.T) {
	r := runWithJournal(t)
	killed, other := r.copyAsKilled(t), runWithJournal(t).copyAsKilled(t)
	wantImageAfterReopen(t, copyDir(t, killed), r.Image())
	const size, firstCommit = wal.BlockSize + 2*journalHalf, wal.BlockSize + journalHalf
	for name, corrupt := range map[string]func(path string) error{
		"deleted":   os.Remove,
		"truncated": func(path string) error { return os.Truncate(path, firstCommit) },
		"zeroed":    func(path string) error { return os.WriteFile(path, make([]byte, size), 0o600) },
		"a bit":     func(path string) error { flip(t, path, firstCommit+100); return nil },
		"of another log": func(path string) error {
			return os.Rename(filepath.Join(copyDir(t, other), journalName), path)
		},
		"beside another raft.db": func(path string) error {
			return os.Rename(filepath.Join(copyDir(t, other), boltName), filepath.Join(filepath.Dir(path), boltName))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := copyDir(t, killed)
			if err := corrupt(filepath.Join(dir, journalName)); err != nil {
				t.Fatal(err)
			}
			if _, err := Recover(dir, RecoverOptions{DryRun: true}); !errors.As(err, new(*CorruptionError)) {
				t.Errorf("the dry run of a recovery: %v", err)
			}
			wantCorruption(t, dir, journalName)
			wantCorruption(t, dir, journalName) // the first attempt has not removed the evidence
		})
	}
}

// A missing end of the older half leaves no trace in that half.
func TestGapInTheJournalIsReported(t *testing.T) {
	for _, lost := range []int64{0, modelHalf - wal.BlockSize} {
		m := readyJournal(t)
		m.appendSmall(modelHalf / wal.BlockSize)
		m.disk.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Path == databaseDir {
				return &vfs.Fault{Err: syscall.ENOSPC}
			}
			return nil
		})
		m.appendSmall(1)
		m.must(wal.FillWithZeros(m.file.half(1), lost, modelHalf))
		m.close(false)
		if err := m.open(); !errors.As(err, new(*CorruptionError)) {
			t.Errorf("zeros from byte %d: %v", lost, err)
		}
	}
}

func TestDeletedJournalStopsTheNodeWithoutDataLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := runWithJournal(t)
		if err := os.Remove(r.journal.path()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * fileCheckInterval)
		if err := r.stop(); !errors.As(err, new(*CorruptionError)) {
			t.Errorf("ended with %v", err)
		}
		wantImageAfterReopen(t, r.o.Dir, r.Image())
	})
}

func FuzzDecodeLogs(f *testing.F) {
	f.Add(encodeLogs([]*raft.Log{{Index: 1, Term: 2, Data: []byte("data"), Extensions: []byte("sum")}, {Index: 2}}))
	f.Add(journalLink{id: 7, round: 3}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		decodeJournalLink(b)
		if logs, err := decodeLogs(b); err == nil && !bytes.Equal(encodeLogs(logs), b) {
			t.Errorf("%x decodes to entries with another encoding", b)
		}
	})
}
