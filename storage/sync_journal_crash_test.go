package storage

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
	"github.com/karstlog/karst/storage/journal"
)

var slowLogs = flag.Int("slow-logs", 2, "how many slow logs share the journal in the tests of every operation")

// journalScenario is the work of one process with a journal: while slow logs share commits, other
// logs are truncated, compacted, expired, moved, deleted and recreated. It stops at the first
// error.
type journalScenario struct {
	r      *testHost
	d      *Dirs
	fsync  bool
	topics map[string]*trackedLog
	slow   []*trackedLog
	values int
}

// trackedLog is a log, together with the contents that it may have after a crash.
type trackedLog struct {
	tp     files.TopicPartition
	config commitlog.Config
	log    *commitlog.Log
	values []string // by offset
	synced int      // this many must survive
	// undone is the content before a truncation or deletion that has not returned, or is not
	// synced.
	undone []string
	kept   []logtest.Record // what a completed compaction has left
}

func (v *journalScenario) track(topic string, partition int32, change func(*commitlog.Config)) *trackedLog {
	x := &trackedLog{tp: files.TopicPartition{Topic: topic, Partition: partition}, config: small()}
	x.config.SegmentBytes, x.config.FileDeleteDelay, x.config.Fsync = 1024, 0, v.fsync
	if change != nil {
		change(&x.config)
	}
	return x
}

// newJournalScenario opens the logs, in /a. The directory /b is for a move.
func newJournalScenario(t *testing.T, seed uint64) *journalScenario {
	v := &journalScenario{r: newTestHost(t, seed, "/a", "/b"), fsync: seed%2 == 1}
	v.r.o.Cordoned, v.r.o.MaxOpenFiles = []string{"/b"}, 10_000
	v.topics = map[string]*trackedLog{
		"cut": v.track("cut", 0, nil), "emptied": v.track("emptied", 0, nil), "again": v.track("again", 0, nil),
		"moved": v.track("moved", 0, nil), "table": v.track("table", 0, compacting), "short": v.track("short", 0, nil),
		"rolled": v.track("rolled", 0, nil),
	}
	for i := range int32(*slowLogs) {
		v.slow = append(v.slow, v.track("slow", i, nil))
	}
	v.d = v.r.start()
	for _, dir := range v.d.dirs {
		dir.journal.open(16 << 10) // a few commits fill a file
	}
	v.r.must(v.open(v.d, v.all()...))
	return v
}

func (v *journalScenario) all() []*trackedLog {
	all := slices.Clone(v.slow)
	for _, name := range []string{"cut", "emptied", "again", "moved", "table", "short", "rolled"} {
		all = append(all, v.topics[name])
	}
	return all
}

func (v *journalScenario) open(d *Dirs, all ...*trackedLog) (err error) {
	var requests []OpenLogRequest
	of := map[files.TopicPartition]*trackedLog{}
	for _, x := range all {
		requests = append(requests, OpenLogRequest{TopicPartition: x.tp, TopicID: v.r.id(1), Config: x.config})
		of[x.tp] = x
	}
	return cmp.Or(d.OpenAll(v.r.t.Context(), requests, func(tp files.TopicPartition, l *commitlog.Log, e error) {
		of[tp].log, err = l, errors.Join(err, e)
	}), err)
}

// write appends n records to each log, with values of different lengths that occur only once.
func (v *journalScenario) write(n int, all ...*trackedLog) error {
	for _, x := range all {
		for range n {
			v.values++
			value := fmt.Sprint(v.values, strings.Repeat("v", 100+v.values%7*10))
			x.values = append(x.values, value)
			b := fixture.KVBatch{Records: []fixture.KV{{Key: "k", Value: value}}}.Build()
			if _, err := x.log.Append(b, nowIn(0)); err != nil {
				return err
			}
		}
		x.log.SetHighWatermark(x.log.End())
	}
	return nil
}

// commit writes, and syncs as the background work would.
func (v *journalScenario) commit(n int, all ...*trackedLog) error {
	if err := cmp.Or(v.d.dirs[0].journal.PrepareNextFile(), v.write(n, all...)); err != nil {
		return err
	}
	var logs []*commitlog.Log
	for _, x := range all {
		logs = append(logs, x.log)
	}
	syncNow(v.d, logs...)
	for _, x := range all {
		if x.synced = int(x.log.SyncedEnd()); x.synced < len(x.values) {
			return fmt.Errorf("%s is not synced", x.tp)
		}
		x.undone = nil
	}
	return nil
}

// syncNow requests syncs of the logs, and does the work of the goroutines that would run them.
func syncNow(d *Dirs, logs ...*commitlog.Log) {
	for _, l := range logs {
		d.RequestSync(l)
	}
	for _, dir := range d.dirs {
		dir.journal.commitWaiting(new(journalCommit))
		for _, q := range []*syncQueue{&dir.syncs.queue, &dir.syncs.backlogs} {
			for s := q.pop(1 << 20); s != nil; s = q.pop(1 << 20) {
				dir.syncs.syncOne(s)
			}
		}
	}
}

// finish completes a retirement of the first directory's journal.
func finish(d *Dirs, r *journal.FileRemoval) error {
	if r == nil {
		return errors.New("the journal has no file to retire")
	}
	for i := range r.NumLogs() {
		if err := r.SyncLog(i, d.dirs[0].journal.syncSegments); err != nil {
			return err
		}
	}
	return r.Finish()
}

// commitOnly is commit without the syncs of segments that would follow a roll.
func (v *journalScenario) commitOnly(n int, x *trackedLog) error {
	if err := cmp.Or(v.d.dirs[0].journal.PrepareNextFile(), v.write(n, x)); err != nil {
		return err
	}
	err := v.d.dirs[0].journal.Sync([]journal.SyncRequest{{Log: x.log}})
	x.synced = int(x.log.SyncedEnd())
	return err
}

// shorten runs a change that leaves only the first keep records of the log.
func (x *trackedLog) shorten(keep int, change func() error) error {
	x.undone, x.values, x.synced = x.values, slices.Clone(x.values[:keep]), min(x.synced, keep)
	return change()
}

func (v *journalScenario) run() error {
	cut, emptied, again := v.topics["cut"], v.topics["emptied"], v.topics["again"]
	moved, table, short, rolled := v.topics["moved"], v.topics["table"], v.topics["short"], v.topics["rolled"]
	ctx, js := v.r.t.Context(), &v.d.dirs[0].journal
	var retirement *journal.FileRemoval
	for _, step := range []func() error{
		v.d.dirs[1].journal.PrepareNextFile,
		func() error { return v.commit(1, v.all()...) },
		func() error { return v.commit(2, v.all()...) },
		func() error { return cut.shorten(1, func() error { return cut.log.TruncateTo(0, 1) }) },
		func() error { cut.undone = nil; return v.write(1, cut) },
		func() error { return emptied.shorten(0, func() error { return emptied.log.TruncateFully(0, 0) }) },
		func() error {
			emptied.undone = nil
			return again.shorten(0, func() error { return v.d.DeleteLog(again.tp) })
		},
		func() error { return v.open(v.d, again) },
		func() error { return v.commit(1, again) },
		func() error { return v.d.mover.moveOne(ctx, moveJob{moved.tp, v.d.dirs[1]}) },
		func() error { return moved.shorten(1, func() error { return moved.log.TruncateTo(0, 1) }) },
		func() error { return v.commit(1, moved) },
		func() error { return v.d.mover.moveOne(ctx, moveJob{moved.tp, v.d.dirs[0]}) },
		func() error { return v.commitOnly(4, rolled) }, // into a segment whose name is not durable
		func() error { return v.commitOnly(4, rolled) },
		func() error { return v.commit(4, table, short) }, // they roll
		func() error { return v.commit(1, table, short) },
		func() error {
			_, err := table.log.Compactor().Run(ctx, commitlog.CompactOptions{Now: fixture.BaseTime, MaxBytes: 1 << 12})
			if err == nil {
				table.kept, err = logtest.Consume(table.log, 0)
			}
			return err
		},
		func() error {
			return errors.Join(short.log.AdvanceStartOffset(6), short.log.ApplyRetention(time.Now()))
		},
		func() error { return finish(v.d, js.BeginFileRemoval(journal.ScopeSealedFiles)) }, // a later file overwrites one of these
		js.PrepareNextFile,
		func() error { // the next commit goes to another file
			retirement = js.BeginFileRemoval(journal.ScopeUsedFiles)
			return v.commit(1, v.all()...)
		},
		func() error { return cut.shorten(2, func() error { return cut.log.TruncateTo(0, 2) }) },
		func() error { cut.undone = nil; return finish(v.d, retirement) },
		func() error { return v.commit(1, v.all()...) },
		func() error { // the release needs a new file
			js.BeginFileRemoval(journal.ScopeAllFiles)
			return cut.shorten(1, func() error { return cut.log.TruncateTo(0, 1) })
		},
		func() error { cut.undone = nil; return v.commit(1, v.slow...) },
		func() error { return v.write(1, cut, table) },
		v.d.Close,
	} {
		if err := cmp.Or(step(), v.d.dirs[0].offline(), v.d.dirs[1].offline()); err != nil {
			return err
		}
	}
	return nil
}

// check starts on a healthy disk. Each log must contain its synced records, and no record of
// another log.
func (v *journalScenario) check() error {
	d, err := v.r.tryStart()
	if err != nil {
		return err
	}
	if err := cmp.Or(d.dirs[0].offline(), d.dirs[1].offline(), v.open(d, v.all()...)); err != nil {
		return err
	}
	for _, x := range v.all() {
		x.log.SetHighWatermark(x.log.End())
		records, err := logtest.Consume(x.log, x.log.Start())
		if err != nil {
			return fmt.Errorf("%s: %w", x.tp, err)
		}
		within := func(values []string) bool {
			return !slices.ContainsFunc(records, func(r logtest.Record) bool {
				return int(r.Offset) >= len(values) || values[r.Offset] != r.Value
			})
		}
		whole := int64(len(records)) == x.log.End()-x.log.Start()
		if x.config.Compact {
			whole = slices.Equal(records[:min(len(records), len(x.kept))], x.kept)
		}
		if !whole || int(x.log.End()) < x.synced || !within(x.values) && !within(x.undone) {
			return fmt.Errorf("%s has %d-%d: %.8q; %d of %.8q were synced",
				x.tp, x.log.Start(), x.log.End(), records, x.synced, x.values)
		}
	}
	return nil
}

// failAt calls fail instead of the nth change to the disk, and returns a function that reports
// whether that change was reached. The slow logs all behave the same, so only the operations of the
// first and the last one are counted.
func (v *journalScenario) failAt(n int, fail func() error) (reached func() bool) {
	first, last := "/"+v.slow[0].tp.String()+"/", "/"+v.slow[len(v.slow)-1].tp.String()+"/"
	var left atomic.Int64
	left.Store(int64(n))
	v.r.f.SetHook(func(op vfs.Op) *vfs.Fault {
		path := op.Path + "/"
		alike := strings.Contains(path, "/slow-") && !strings.Contains(path, first) && !strings.Contains(path, last)
		if alike || !slices.Contains(vfs.MutatingOpKinds(), op.Kind) || left.Add(-1) != 0 {
			return nil
		}
		return &vfs.Fault{Err: fail()}
	})
	return func() bool { return left.Load() <= 0 }
}

// The process may crash at any operation, through a kill or a power loss, and so may the following
// startup. Records that the journal has synced are present, and no truncated or deleted record
// reappears.
func TestJournalSurvivesACrashAtEveryOperation(t *testing.T) {
	testkit.Slow(t)
	for name, end := range map[string]func(*testHost){
		"kill": (*testHost).kill, "power cut": (*testHost).powerLoss, "all unsynced lost": (*testHost).loseUnsynced,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for n, hit := 1, true; hit; n++ {
				v := newJournalScenario(t, uint64(n))
				f := v.r.f
				reached := v.failAt(n, func() error { f.Crash(); return vfs.ErrCrashed })
				err := v.run()
				if hit = reached(); !hit {
					v.r.must(err)
					t.Logf("%d operations", n-1)
				}
				end(v.r)
				v.r.f = vfs.NewFaulty(v.r.disk)
				v.r.o.FS = v.r.f
				v.r.f.CrashAt(1+n%24, vfs.MutatingOpKinds()...)
				_, _ = OpenDirs(v.r.o) // mostly interrupted in the replay
				for range 2 {
					end(v.r)
					if err := v.check(); err != nil {
						t.Fatalf("crash at %d: %v", n, err)
					}
				}
			}
		})
	}
}

// Any operation may fail once. After a restart without a reboot, followed by a power loss, all
// synced records are present.
func TestJournalSurvivesAFailureOfEveryOperation(t *testing.T) {
	testkit.Slow(t)
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
		t.Run(cause.Error(), func(t *testing.T) {
			t.Parallel()
			for n, hit := 1, true; hit; n++ {
				v := newJournalScenario(t, uint64(n))
				reached := v.failAt(n, func() error { return cause })
				failure := v.run()
				hit = reached()
				v.r.f.SetHook(nil)
				v.d.dirs[0].recordFailure()
				v.d.dirs[1].recordFailure()
				for _, end := range []func(*testHost){(*testHost).kill, (*testHost).loseUnsynced}[n%2:] {
					end(v.r)
					if err := v.check(); err != nil {
						t.Fatalf("operation %d fails (%v): %v", n, failure, err)
					}
				}
			}
		})
	}
}

func (r *testHost) loseUnsynced() {
	r.f.Crash()
	r.disk.LoseUnsyncedData()
}
