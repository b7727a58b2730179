package storage

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/journal"
	"github.com/karstlog/karst/storage/wal"
)

// journalFiles lists the paths of the journal's files in /d.
func (r *testHost) journalFiles() (paths []string) {
	entries, err := r.disk.ReadDir("/d")
	r.must(err)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "karst.journal-") {
			paths = append(paths, join("/d", e.Name()))
		}
	}
	return paths
}

// hasJournal reports whether /d contains the journal's file list, which locks out other programs.
func (r *testHost) hasJournal() bool {
	entries, err := r.disk.ReadDir("/d")
	r.must(err)
	return journal.Exists(entries)
}

// journaled starts with n logs whose records, the given number in each, only the journal has
// synced.
func (r *testHost) journaled(n int32, records int) (*Dirs, []*commitlog.Log) {
	r.t.Helper()
	d := r.start()
	logs := r.many(d, n)
	r.must(d.dirs[0].journal.PrepareNextFile())
	for range records {
		for _, l := range logs {
			r.fill(l, 1)
		}
		syncNow(d, logs...)
	}
	for _, l := range logs {
		if l.SyncedEnd() != int64(records) || l.RecoveryPoint() != 0 {
			r.t.Fatalf("synced up to %d, recovery point %d", l.SyncedEnd(), l.RecoveryPoint())
		}
	}
	return d, logs
}

// A thousand slow logs cost two syncs a second, and one for each log in half a minute. No record is
// unsynced for a second, and the journal is gone a minute after the last one.
func TestSlowLogsShareTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n, seconds = 1000, 20
		r := newTestHost(t, 1)
		r.o.MaxOpenFiles = 10_000
		d := r.start()
		logs := r.many(d, n)
		r.must(d.dirs[0].journal.PrepareNextFile(), d.dirs[0].journal.PrepareNextFile())
		d.dirs[0].journal.wakeRetirer <- struct{}{}
		stop := r.run(d)
		defer stop()
		r.f.RecordOps(vfs.OpSync, vfs.OpSyncDisk)
		syncs := func(of string) (count int) {
			for _, op := range r.f.RecordedOps() {
				if strings.Contains(op.String(), of) {
					count++
				}
			}
			return count
		}
		for i := range seconds * 10 {
			for _, l := range logs[i%10*n/10:][:n/10] {
				r.fill(l, 1)
			}
			after(100 * time.Millisecond)
			if d.dirs[0].unsyncedAge() > time.Second {
				t.Fatalf("a record is unsynced for %s", d.dirs[0].unsyncedAge())
			}
		}
		if commits := syncs("karst.journal") - syncs(".retired"); commits > 2*seconds || syncs(".log")+syncs("syncdisk") > 0 {
			t.Errorf("%d commits, %d syncs of segments, %d of the disk", commits, syncs(".log"), syncs("syncdisk"))
		}
		after(journalPeriod - seconds*time.Second + 4*time.Second)
		if got := syncs(".log"); got < n/5 || got > 2*n/3 {
			t.Errorf("%d segments are synced in the first third of a retirement", got)
		}
		after(journalPeriod)
		if r.hasJournal() || len(r.journalFiles()) > 0 || syncs(".log") != n {
			t.Errorf("journal %v, %d syncs of segments", r.journalFiles(), syncs(".log"))
		}
		r.loseUnsynced()
		for _, l := range r.many(r.start(), n) {
			r.expectOffsets(l, 0, seconds)
		}
	})
}

// A sync uses the journal if it is small, and either a client waits for it or many logs need one.
func TestWhichSyncsUseTheJournal(t *testing.T) {
	for name, c := range map[string]struct {
		logs, bytes     int
		requested, want bool
	}{
		"few":              {journalFlushLogs - 1, 100, false, false},
		"many":             {journalFlushLogs, 100, false, true},
		"many, large":      {journalFlushLogs, largeSyncBytes, false, false},
		"requested":        {1, largeSyncBytes / 2, true, true},
		"requested, large": {1, 2 * largeSyncBytes, true, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			const rounds = 4
			fsync := commitlog.DefaultConfig()
			fsync.Fsync = true
			r := newTestHost(t, 1)
			d := r.start()
			logs := r.many(d, int32(c.logs))
			defer r.run(d)()
			for range rounds {
				appendToEach(t, logs, c.bytes)
				if c.requested {
					logs[0].SetConfig(fsync)
					d.RequestSync(logs[0])
				}
				after(time.Second)
			}
			for _, l := range logs {
				if l.SyncedEnd() != rounds || (l.RecoveryPoint() < rounds) != c.want {
					t.Fatalf("%s: synced up to %d, recovery point %d", name, l.SyncedEnd(), l.RecoveryPoint())
				}
			}
		})
	}
}

func TestRequestsForManyLogsWaitForOneSync(t *testing.T) {
	r := newTestHost(t, 1)
	d, logs := r.journaled(100, 1)
	for _, l := range logs {
		r.fill(l, 1)
	}
	before := r.f.OpCount(vfs.OpSync, vfs.OpSyncDir, vfs.OpSyncDisk)
	syncNow(d, logs...)
	if got := r.f.OpCount(vfs.OpSync, vfs.OpSyncDir, vfs.OpSyncDisk) - before; got != 1 {
		t.Errorf("%d syncs", got)
	}
	for _, l := range logs {
		if reported := r.synced[l.TopicPartition()]; reported != 2 {
			t.Fatalf("OnSynced told %d", reported)
		}
	}
}

// After a crash, the journal locks out earlier releases, because they fail to read their clean
// shutdown marker. A startup and a clean shutdown remove all traces of the journal.
func TestJournalLocksOutOtherProgramsUntilItIsReplayed(t *testing.T) {
	r := newTestHost(t, 1)
	r.journaled(3, 2)
	r.loseUnsynced()
	if _, err := files.Read(r.disk, join("/d", dirstate.CleanShutdownFile), 1<<20); !errors.Is(err, syscall.EISDIR) {
		t.Errorf("the marker reads with %v", err)
	}
	if _, err := inspect.Repair(r.disk, "/d/many-0", false); err == nil {
		t.Error("a log is repaired before the replay")
	}
	d := r.start()
	if r.hasJournal() || len(r.journalFiles()) > 0 {
		t.Errorf("%v is left after the start", r.journalFiles())
	}
	logs := r.many(d, 3)
	r.must(d.dirs[0].journal.PrepareNextFile())
	r.fill(logs[0], 1)
	syncNow(d, logs...)
	r.close(d)
	r.loseUnsynced()
	if state, err := dirstate.Read(r.disk, "/d"); err != nil || !state.Shutdown.Clean || len(r.journalFiles()) > 0 {
		t.Fatalf("after a clean stop: %v, journal %v", err, r.journalFiles())
	}
	r.expectOffsets(r.many(r.start(), 3)[0], 0, 3)
}

// After a power loss, both startup and a repair salvage a corrupt journal. They keep the records of
// the intact commits, and do not reuse a lost offset.
func TestCorruptJournalIsReportedAndRepaired(t *testing.T) {
	const second = wal.BlockSize // each commit has one block
	for _, c := range []struct{ unreadable, repair bool }{{}, {true, false}, {false, true}, {true, true}} {
		r := newTestHost(t, 1)
		r.journaled(2, 5)
		r.loseUnsynced()
		path, disk := r.journalFiles()[0], vfs.NewFaulty(r.disk)
		if c.unreadable {
			disk.SetHook(unreadableAt(path, second))
		} else {
			r.xor(path, second+100, 1)
		}
		if c.repair {
			r.must(inspect.ReplayJournal(disk, "/d"))
		}
		d := r.startOn(disk)
		if !r.exists(path+files.SuffixCorrupt) || !slices.Contains(d.BrokerRunHistory().SuspectedLosses, corruptJournalReason) {
			t.Errorf("%+v: kept %v, doubts %v", c, r.journalFiles(), d.BrokerRunHistory().SuspectedLosses)
		}
		if _, err := r.manyOf(d, 2); !files.IsCorrupt(err) {
			t.Errorf("%+v: a log with a gap opens with %v", c, err)
		}
		r.kill()
		for i := range 2 {
			lost, err := inspect.Repair(r.disk, fmt.Sprint("/d/many-", i), false)
			if err != nil || len(lost) != 1 || lost[0].From != 1 || lost[0].To != 2 {
				t.Fatalf("%+v: the repair gives up %+v: %v", c, lost, err)
			}
		}
		for _, l := range r.many(r.start(), 2) {
			r.expectOffsets(l, 0, 5)
		}
	}
}

const corruptJournalReason = "the journal of /d was damaged"

func unreadableAt(path string, pos int64) func(vfs.Op) *vfs.Fault {
	return func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpRead && op.Path == path && op.Off <= pos && pos < op.Off+int64(op.Len) {
			return &vfs.Fault{Err: syscall.EIO}
		}
		return nil
	}
}

// A lost last commit leaves no gap, so the stored suspected loss is the only evidence of it. That
// evidence must survive any power loss.
func TestSalvageRecordsTheSuspectedLossFirst(t *testing.T) {
	for _, missing := range []bool{false, true} {
		for n, crashed := 1, true; crashed; n++ {
			r := newTestHost(t, uint64(n))
			r.journaled(2, 5)
			r.loseUnsynced()
			path, disk := r.journalFiles()[0], vfs.NewFaulty(r.disk)
			if missing {
				r.must(r.disk.Remove(path), r.disk.SyncDir("/d"))
			}
			disk.SetHook(unreadableAt(path, 4*wal.BlockSize))
			disk.CrashAt(n, vfs.MutatingOpKinds()...)
			crashed = inspect.ReplayJournal(disk, "/d") != nil
			r.loseUnsynced()
			disk = vfs.NewFaulty(r.disk)
			disk.SetHook(unreadableAt(path, 4*wal.BlockSize))
			if suspected := r.startOn(disk).BrokerRunHistory().SuspectedLosses; !slices.Contains(suspected, corruptJournalReason) {
				t.Fatalf("after a power cut at operation %d the doubts are %v", n, suspected)
			}
		}
	}
}

// After a kill the segments contain all records, so a corrupt journal causes no loss.
func TestCorruptJournalAfterAKillLosesNothing(t *testing.T) {
	for _, wholeDisk := range []bool{true, false} {
		r := newTestHost(t, 1)
		logged := r.captureLogs()
		r.journaled(2, 5)
		r.kill()
		r.xor(r.journalFiles()[0], wal.BlockSize+100, 1)
		var disk vfs.FS = r.disk
		if !wholeDisk {
			disk = fileByFile{r.disk}
		}
		r.o.BootID = func() string { return dirstate.BootID(r.disk) }
		if suspected := r.startOn(disk).BrokerRunHistory().SuspectedLosses; len(suspected) > 0 {
			t.Errorf("doubts %v", suspected)
		}
		r.loseUnsynced()
		for _, l := range r.many(r.start(), 2) {
			r.expectOffsets(l, 0, 5)
		}
		if !strings.Contains(logged.String(), "the journal is corrupt") {
			t.Errorf("logged %s", logged)
		}
	}
}

// fileByFile is a file system that cannot be synced as a whole.
type fileByFile struct{ vfs.FS }

func (fileByFile) OpenDisk(string) (vfs.Disk, error) { return nil, errors.ErrUnsupported }

// Linux reports a failed write-back to the first sync of each file, and of the file system.
func TestSingleRestartClearsOldWriteErrors(t *testing.T) {
	for _, c := range []struct{ journal, noticed bool }{{true, true}, {true, false}, {false, true}} {
		r := newTestHost(t, 1)
		d, logs := r.journaled(5, 3)
		if !c.journal {
			r.must(d.dirs[0].journal.Close())
		}
		for _, l := range logs {
			r.fill(l, 1)
		}
		if c.noticed {
			d.takeOffline(d.dirs[0], syscall.EIO)
		}
		r.kill()
		var reported sync.Map
		disk := vfs.NewFaulty(r.disk)
		disk.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpSyncDisk || op.Kind == vfs.OpSync && strings.HasSuffix(op.Path, files.SuffixLog) {
				if _, again := reported.LoadOrStore(op.Path, true); !again {
					return &vfs.Fault{Err: syscall.EIO}
				}
			}
			return nil
		})
		d = r.startOn(disk)
		if len(d.BrokerRunHistory().SuspectedLosses) == 0 {
			t.Errorf("%+v: the failed writes are forgotten", c)
		}
		logs = r.many(d, 5)
		for _, l := range logs {
			r.fill(l, 1)
			r.must(l.Sync())
		}
		r.loseUnsynced()
		for i, l := range r.many(r.start(), 5) {
			r.expectOffsets(l, 0, max(4, logs[i].End()))
		}
	}
}

// A salvage does not undo a truncation whose release entry was in the corrupt commit.
func TestSalvageOverwritesNoRecords(t *testing.T) {
	r := newTestHost(t, 1)
	_, logs := r.journaled(1, 3)
	r.must(logs[0].TruncateTo(0, 1))
	mustAppend(t, logs[0], fixture.BatchSpec{Size: 300})
	r.must(logs[0].Sync())
	r.loseUnsynced()
	segment := files.SegmentPath("/d/many-0", 0, files.SuffixLog)
	before := fixture.ReadFile(t, r.disk, segment)
	r.xor(r.journalFiles()[0], 3*wal.BlockSize+30, 1)
	r.must(inspect.ReplayJournal(r.disk, "/d"))
	if fixture.ReadFile(t, r.disk, segment) != before {
		t.Error("the segment has changed")
	}
}

// The journal's entries show that a segment had the bytes that precede them, even if no checkpoint
// records that.
func TestSegmentThatLostSyncedBytesIsCorrupt(t *testing.T) {
	segment := files.SegmentPath("/d/many-0", 0, files.SuffixLog)
	for name, harm := range map[string]func(*testHost){
		"shortened": func(r *testHost) { r.edit(segment, func([]byte) []byte { return nil }) },
		"removed":   func(r *testHost) { r.must(r.disk.Remove(segment)) },
		// Every batch header survives, so only a checksum shows the loss.
		"shortened inside the last batch": func(r *testHost) { r.shorten(segment, 2) },
	} {
		r := newTestHost(t, 1)
		d, logs := r.journaled(2, 5)
		r.must(d.dirs[0].journal.Close(), d.dirs[0].journal.PrepareNextFile())
		r.fill(logs[0], 1)
		syncNow(d, logs...)
		r.loseUnsynced()
		harm(r)
		d = r.start()
		if _, err := d.Open(logs[0].TopicPartition(), r.id(1), small()); !files.IsCorrupt(err) {
			t.Errorf("%s: %v", name, err)
		}
		r.expectOffsets(r.log(d, logs[1].TopicPartition(), 1), 0, 5)
		r.kill()
		if lost, err := inspect.Repair(r.disk, "/d/many-0", false); err != nil || len(lost) != 1 || lost[0].To != 5 {
			t.Errorf("%s: the repair gives up %+v, and not only what the journal lacks: %v", name, lost, err)
		}
	}
}

// A page that the kernel could not write and has dropped is not copied into the journal.
func TestDroppedPageIsNotCopiedIntoTheJournal(t *testing.T) {
	r := newTestHost(t, 1)
	d, logs := r.journaled(1, 1)
	r.fill(logs[0], 1)
	segment := files.SegmentPath("/d/many-0", 0, files.SuffixLog)
	r.edit(segment, func(p []byte) []byte { clear(p[len(p)/2:]); return p })
	r.f.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpSync && op.Path == segment {
			return &vfs.Fault{Err: syscall.EIO}
		}
		return nil
	})
	syncNow(d, logs...)
	if logs[0].SyncedEnd() != 1 || d.dirs[0].offline() == nil {
		t.Errorf("synced up to %d, offline: %v", logs[0].SyncedEnd(), d.dirs[0].offline())
	}
}

// If there is no space for the journal, the logs' segments are synced instead, and the journal's
// files are deleted.
func TestFullDiskRetiresTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d, logs := r.journaled(3, 2)
		defer r.run(d)()
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpWrite && strings.Contains(op.Path, "karst.journal") {
				return &vfs.Fault{Err: syscall.EDQUOT}
			}
			return nil
		})
		for range 10 {
			r.fill(logs[0], 1)
			d.RequestSync(logs[0])
			synctest.Wait()
		}
		if logs[0].SyncedEnd() != 12 || len(r.journalFiles()) > 2 {
			t.Errorf("synced up to %d, journal %v", logs[0].SyncedEnd(), r.journalFiles())
		}
		if err := logs[1].TruncateTo(0, 1); !errors.As(err, new(*files.FullError)) || logs[1].End() != 2 {
			t.Errorf("a truncation without its release ends at %d: %v", logs[1].End(), err)
		}
		r.disk.SetCapacity(1)
		after(5 * time.Second)
		r.disk.SetCapacity(1 << 30)
		if r.hasJournal() {
			t.Errorf("%v is left on a full disk", r.journalFiles())
		}
		after(3 * time.Second)
		r.must(logs[1].TruncateTo(0, 1))
	})
}

// On a file system that ignores case, a topic does not get the records of a deleted one.
func TestJournalDistinguishesNamesByCase(t *testing.T) {
	r := newTestHost(t, 1)
	r.disk.IgnoreCase()
	d, logs := r.journaled(1, 2)
	r.must(d.DeleteLog(logs[0].TopicPartition()))
	other := files.TopicPartition{Topic: "MANY"}
	r.log(d, other, 2)
	r.loseUnsynced()
	r.expectOffsets(r.log(r.start(), other, 2), 0, 0)
}

// More journaled logs than the file cache holds would each need a sync before an append.
func TestJournalHoldsNoMoreLogsThanTheFileCache(t *testing.T) {
	r := newTestHost(t, 1)
	r.o.MaxOpenFiles = 20
	d := r.start()
	r.must(d.dirs[0].journal.PrepareNextFile())
	logs := r.many(d, 15)
	for _, l := range logs {
		r.fill(l, 1)
	}
	syncNow(d, logs...)
	journaled := slices.DeleteFunc(slices.Clone(logs), func(l *commitlog.Log) bool { return l.RecoveryPoint() == 1 })
	if len(journaled) != 10 || logs[14].SyncedEnd() != 1 {
		t.Errorf("%d logs are journaled", len(journaled))
	}
}

// The power may fail again after the replay, before any log is recovered.
func TestReplayIsDurableBeforeTheJournalIsDeleted(t *testing.T) {
	for name, replay := range map[string]func(*testHost){
		"start":  func(r *testHost) { r.start() },
		"repair": func(r *testHost) { r.must(inspect.ReplayJournal(r.disk, "/d")) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newTestHost(t, 1)
			r.journaled(2, 3)
			r.loseUnsynced()
			replay(r)
			r.loseUnsynced()
			for _, l := range r.many(r.start(), 2) {
				r.expectOffsets(l, 0, 3)
			}
		})
	}
}

// A write that fails in its padding leaves a complete commit, which a truncation must invalidate
// too.
func TestFailedCommitOfTheJournalUndoesNoTruncation(t *testing.T) {
	r := newTestHost(t, 1)
	d := r.start()
	r.must(d.dirs[0].journal.PrepareNextFile())
	l := r.log(d, orders, 1)
	r.fill(l, 3)
	r.f.FailNth(1, syscall.ENOSPC, vfs.OpWrite)
	syncNow(d, l)
	r.must(l.TruncateTo(0, 1))
	r.kill()
	r.expectOffsets(r.log(r.start(), orders, 1), 0, 1)
}

// An operator may delete the directory that an earlier release complains about, and then run that
// release.
func TestJournalWithoutItsListIsNotDiscarded(t *testing.T) {
	list := join("/d", dirstate.CleanShutdownFile)
	for name, harm := range map[string]func(r *testHost, file string){
		"list":  func(r *testHost, _ string) { r.must(r.disk.RemoveAll(list)) },
		"entry": func(r *testHost, file string) { r.must(r.disk.Remove(join(list, filepath.Base(file)))) },
		"another run": func(r *testHost, file string) {
			r.must(r.disk.RemoveAll(list), r.disk.Rename(file, "/unseen"))
			d := r.start()
			r.expectOffsets(r.many(d, 2)[0], 0, 0)
			r.must(d.Close(), r.disk.Rename("/unseen", file), r.disk.SyncDir("/d"))
			r.loseUnsynced()
		},
	} {
		r := newTestHost(t, 1)
		r.journaled(2, 3)
		r.loseUnsynced()
		harm(r, r.journalFiles()[0])
		d := r.start()
		if suspected := d.BrokerRunHistory().SuspectedLosses; !slices.Contains(suspected, corruptJournalReason) {
			t.Fatalf("%s: doubts %v", name, suspected)
		}
		for _, l := range r.many(d, 2) {
			r.expectOffsets(l, 0, 3)
		}
	}
}
