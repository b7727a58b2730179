package storage

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
	"github.com/karstlog/karst/storage/inspect"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

const ordersDir = "/d/orders-0"

// batchBytes is the size of a batch that fill appends. With the configuration small, a segment
// holds 23 of them.
const batchBytes = 171

func segmentPath(base int64) string { return join(ordersDir, files.SegmentName(base)+files.SuffixLog) }

func (r *testHost) must(errs ...error) {
	r.t.Helper()
	if err := errors.Join(errs...); err != nil {
		r.t.Fatal(err)
	}
}

// edit changes a file without the broker's knowledge.
func (r *testHost) edit(path string, change func([]byte) []byte) {
	r.t.Helper()
	p, err := files.ReadIfExists(r.disk, path)
	r.must(err, vfs.WriteSynced(r.disk, path, change(p)))
}

func (r *testHost) shorten(path string, by int) {
	r.edit(path, func(p []byte) []byte { return p[:len(p)-by] })
}

func (r *testHost) xor(path string, pos int, mask byte) {
	r.edit(path, func(p []byte) []byte { p[pos] ^= mask; return p })
}

// removeSegments removes all files of some segments.
func (r *testHost) removeSegments(bases ...int64) {
	for _, base := range bases {
		r.removeAllButSnapshot(base)
		r.must(r.disk.RemoveAll(join(ordersDir, files.SegmentName(base)+files.SuffixSnapshot)))
	}
}

func (r *testHost) removeAllButSnapshot(base int64) {
	for _, suffix := range []string{files.SuffixIndex, files.SuffixTimeIndex, files.SuffixLog, files.SuffixTxnIndex} {
		r.must(r.disk.RemoveAll(files.SegmentPath(ordersDir, base, suffix)))
	}
}

// startWithRecords starts a process that has 80 committed records in the segments 0, 23, 46 and 69.
func (r *testHost) startWithRecords() (*Dirs, *commitlog.Log) {
	d := r.start()
	l := r.log(d, orders, 1)
	r.fill(l, 80)
	l.SetHighWatermark(80)
	r.must(l.Sync())
	return d, l
}

// rejoin performs the steps that follow a broker's registration, once its open logs have their
// roles.
func rejoin(d *Dirs) error {
	err := d.ClearSuspectedLosses()
	for _, l := range d.table.logsOf(d.dirs[0]) {
		err = errors.Join(err, l.UpdateIncompleteMark(func(incomplete.Mark) incomplete.Mark { return incomplete.Mark{} }))
	}
	return err
}

// restartIntact starts a process that must open the log without suspecting any loss.
func (r *testHost) restartIntact() (*Dirs, *commitlog.Log) {
	r.t.Helper()
	if report, err := inspect.Verify(r.disk, ordersDir, inspect.VerifyOptions{}); err != nil || report.Corrupt() {
		r.t.Fatalf("verify: %+v, %v", report.Problems, err)
	}
	d := r.start()
	l := r.log(d, orders, 1)
	r.must(l.Load())
	if suspected := d.BrokerRunHistory().SuspectedLosses; len(suspected) > 0 {
		r.t.Fatalf("doubts: %q", suspected)
	}
	return d, l
}

func (r *testHost) expectCorrupt(d *Dirs) {
	r.t.Helper()
	var bad *files.CorruptError
	if _, err := d.Open(orders, r.id(1), small()); !errors.As(err, &bad) || !strings.HasPrefix(bad.Path, ordersDir) {
		r.t.Fatalf("open of a damaged log: %v", err)
	}
	if len(d.BrokerRunHistory().SuspectedLosses) == 0 {
		r.t.Fatal("no doubt")
	}
}

// repaired repairs a log in which Verify must find corruption, and returns it with the number of
// its records.
func (r *testHost) repaired() (l *commitlog.Log, records int) {
	r.t.Helper()
	if report, err := inspect.Verify(r.disk, ordersDir, inspect.VerifyOptions{}); err != nil || !report.Corrupt() {
		r.t.Fatalf("verify finds no damage: %v", err)
	}
	_, err := inspect.Repair(r.disk, ordersDir, false)
	r.must(err)
	d := r.start()
	if len(d.BrokerRunHistory().SuspectedLosses) == 0 {
		r.t.Fatal("a repaired log counts as complete")
	}
	r.log(d, orders, 1)
	r.must(rejoin(d))
	r.kill()
	_, l = r.restartIntact()
	for _, b := range logtest.ReadAll(r.t, l, l.Start()) {
		records += int(b.RecordCount())
	}
	return l, records
}

func TestMissingDataIsReportedAndRepaired(t *testing.T) {
	losses := map[string]struct {
		do   func(*testHost)
		lost int
	}{
		"first segment":        {func(r *testHost) { r.removeSegments(0) }, 23},
		"middle segment":       {func(r *testHost) { r.removeSegments(23) }, 23},
		"middle log file":      {func(r *testHost) { r.must(r.disk.Remove(segmentPath(23))) }, 23},
		"last segment":         {func(r *testHost) { r.removeSegments(69) }, 11},
		"all segments":         {func(r *testHost) { r.removeSegments(0, 23, 46, 69) }, 80},
		"directory":            {func(r *testHost) { r.must(r.disk.RemoveAll(ordersDir)) }, 80},
		"old file in a batch":  {func(r *testHost) { r.shorten(segmentPath(23), 200) }, 2},
		"old file at a batch":  {func(r *testHost) { r.shorten(segmentPath(23), batchBytes) }, 1},
		"last file in a batch": {func(r *testHost) { r.shorten(segmentPath(69), 200) }, 2},
		"last file at a batch": {func(r *testHost) { r.shorten(segmentPath(69), batchBytes) }, 1},
	}
	stops := map[string]func(*testHost, *Dirs){
		"clean stop": (*testHost).close,
		"kill": func(r *testHost, d *Dirs) {
			r.must(d.dirs[0].checkpoints.write(dirstate.CheckpointHighWatermark))
			r.kill()
		},
		"late kill": func(r *testHost, d *Dirs) { r.must(d.checkpointAll()); r.kill() },
		"power cut": func(r *testHost, d *Dirs) { r.must(d.checkpointAll()); r.powerLoss() },
	}
	for name, loss := range losses {
		for how, stop := range stops {
			t.Run(name+"/"+how, func(t *testing.T) {
				r := newTestHost(t, 1)
				d, _ := r.startWithRecords()
				stop(r, d)
				loss.do(r)
				for _, stop := range []func(*testHost, *Dirs){stops["late kill"], stops["clean stop"]} {
					d = r.start()
					r.expectCorrupt(d)
					r.expectCorrupt(d)
					r.must(rejoin(d))
					stop(r, d)
				}
				if l, records := r.repaired(); l.End() != 80 || records != 80-loss.lost {
					t.Errorf("%d records up to offset %d, want %d up to 80", records, l.End(), 80-loss.lost)
				}
			})
		}
		t.Run(name+"/copied anew", func(t *testing.T) {
			r := newTestHost(t, 1)
			d, _ := r.startWithRecords()
			r.close(d)
			loss.do(r)
			d = r.start()
			r.expectCorrupt(d)
			r.must(rejoin(d), d.QuarantineLogs(orders))
			r.fill(r.log(d, orders, 1), 3)
			r.kill()
			_, l := r.restartIntact()
			r.expectOffsets(l, 0, 3)
		})
	}
}

// After a kill, a corrupt byte is never mistaken for a torn tail, even without a checkpoint, and
// the repair loses only one batch.
func TestCorruptByteIsNotTruncatedAfterAKill(t *testing.T) {
	testkit.Slow(t)
	for _, at := range []struct{ base, batch int }{{0, 0}, {23, 5}, {23, 22}, {69, 10}} {
		for pos := range batch.HeaderSize + 2 {
			if at.base == 69 && pos >= 12 && pos < 16 {
				continue // see TestCorruptLeaderEpochInABatchIsRepaired
			}
			t.Run(fmt.Sprint(at, pos), func(t *testing.T) {
				r := newTestHost(t, 1)
				r.startWithRecords()
				r.kill()
				r.xor(segmentPath(int64(at.base)), at.batch*batchBytes+pos, 0x55)
				r.expectCorrupt(r.start())
				r.kill()
				if _, records := r.repaired(); records != 79 {
					t.Errorf("%d records are left", records)
				}
			})
		}
	}
}

func TestCorruptLeaderEpochInABatchIsRepaired(t *testing.T) {
	for _, clean := range []bool{false, true} {
		r := newTestHost(t, 1)
		d, _ := r.startWithRecords()
		if clean {
			r.close(d)
		}
		r.kill()
		r.xor(segmentPath(69), 10*batchBytes+15, 0x55)
		l := r.log(r.start(), orders, 1)
		var err error
		if l.SetEpoch(1) != nil {
			err = l.ReportUnassignedEpoch(1)
		} else {
			err = fill(l, 1)
		}
		var bad *files.CorruptError
		if !errors.As(err, &bad) || bad.Path != segmentPath(69) || bad.Pos != 10*batchBytes {
			t.Fatalf("clean %v: %v", clean, err)
		}
		r.kill()
		if l, records := r.repaired(); records != 79 || l.LastEpoch() != 0 {
			t.Errorf("clean %v: %d records, epoch %d", clean, records, l.LastEpoch())
		}
	}
}

// No checkpoint has been written yet, so these losses can only be suspected.
func TestSuspectedLossPersistsAfterRegistration(t *testing.T) {
	for name, lose := range map[string]func(*testHost){
		"file cut":       func(r *testHost) { r.shorten(segmentPath(69), 200) },
		"snapshot alone": func(r *testHost) { r.removeAllButSnapshot(69) },
		"no segment":     func(r *testHost) { r.removeSegments(0, 23, 46, 69) },
	} {
		for n, crashed := 1, true; crashed; n++ { // the first recovery is killed at every operation
			r := newTestHost(t, 1)
			r.startWithRecords()
			r.kill()
			lose(r)
			d := r.start()
			r.f.CrashAt(n, vfs.MutatingOpKinds()...)
			_, _ = d.Open(orders, r.id(1), small())
			crashed = r.f.Crashed()
			r.kill()
			d = r.start()
			r.log(d, orders, 1)
			r.must(d.ClearSuspectedLosses())
			r.close(d)
			d = r.start()
			if r.log(d, orders, 1).IncompleteMark().Causes != incomplete.CauseSuspectedLoss || len(d.BrokerRunHistory().SuspectedLosses) == 0 {
				t.Fatalf("%s, killed at %d: no doubt", name, n)
			}
			r.must(rejoin(d))
			r.kill()
			r.restartIntact()
		}
	}
}

func TestIntentionalRemovalIsNotCorruption(t *testing.T) {
	testkit.Slow(t)
	for name, remove := range map[string]func(*Dirs, *commitlog.Log) error{
		"truncate":      func(_ *Dirs, l *commitlog.Log) error { return l.TruncateTo(fixture.AnyEpoch, 30) },
		"begin later":   func(_ *Dirs, l *commitlog.Log) error { return l.TruncateFully(fixture.AnyEpoch, 500) },
		"begin earlier": func(_ *Dirs, l *commitlog.Log) error { return l.TruncateFully(fixture.AnyEpoch, 10) },
		"trim": func(_ *Dirs, l *commitlog.Log) error {
			return errors.Join(l.AdvanceStartOffset(80), l.ApplyRetention(fixture.BaseTime))
		},
		"roll": func(_ *Dirs, l *commitlog.Log) error { return fill(l, 14) },
		"copy gaps": func(_ *Dirs, l *commitlog.Log) error {
			_, err := l.AppendAsFollower(fixture.AnyEpoch, append(fixture.BatchSpec{At: 90}.Build(), fixture.BatchSpec{At: 1 << 33}.Build()...))
			return err
		},
		"compact": func(_ *Dirs, l *commitlog.Log) error { // it is opened again as a log that is not compacted
			_, err := l.Compactor().Run(t.Context(), commitlog.CompactOptions{Now: fixture.BaseTime, MaxBytes: 1 << 20, LoadFactor: 0.9})
			return err
		},
		"delete":    func(d *Dirs, _ *commitlog.Log) error { return d.DeleteLog(orders) },
		"set aside": func(d *Dirs, _ *commitlog.Log) error { return d.QuarantineLogs(orders) },
	} {
		for how, end := range map[string]func(*testHost){"kill": (*testHost).kill, "power cut": (*testHost).powerLoss} {
			t.Run(name+"/"+how, func(t *testing.T) {
				for n, crashed := 1, true; crashed; n++ {
					r := newTestHost(t, uint64(n))
					d, l := r.startWithRecords()
					r.must(d.checkpointAll())
					r.f.CrashAt(n, vfs.MutatingOpKinds()...)
					err := remove(d, l)
					if crashed = r.f.Crashed(); !crashed {
						r.must(err)
					}
					end(r)
					d = r.start()
					if _, err := d.Open(orders, r.id(1), small()); err != nil || !crashed && len(d.BrokerRunHistory().SuspectedLosses) > 0 {
						t.Fatalf("crash at %d: %v, doubts %q", n, err, d.BrokerRunHistory().SuspectedLosses)
					}
					r.must(rejoin(d), d.checkpointAll())
					r.kill()
					r.restartIntact()
				}
			})
		}
	}
}

// If a run ends before it has recovered a log, the next run must not report the effects of an
// earlier power loss as corruption.
func TestPowerLossIsRememberedUntilTheLogIsRecovered(t *testing.T) {
	r := newTestHost(t, 1)
	d, l := r.startWithRecords()
	r.fill(l, 5)
	l.SetHighWatermark(85)
	r.must(d.checkpointAll())
	r.disk.LoseUnsyncedData()
	r.must(r.start().ClearSuspectedLosses())
	r.kill()
	d = r.start()
	r.expectOffsets(r.log(d, orders, 1), 0, 80)
	if len(d.BrokerRunHistory().SuspectedLosses) == 0 {
		t.Error("the same boot counts as proof")
	}
	r.must(rejoin(d))
	r.kill()
	r.restartIntact()
}

// Kafka and earlier releases delete and truncate without recording gaps and without lowering the
// high watermark.
func TestChangesByKafkaOrOlderVersionsAreNotCorruption(t *testing.T) {
	for name, run := range map[string]func(*testHost, dirstate.StartupRecord){
		"earlier version": func(r *testHost, s dirstate.StartupRecord) {
			s.Incarnation = r.id(9)
			r.must(s.Write(r.disk, "/d"))
		},
		"Kafka": func(r *testHost, _ dirstate.StartupRecord) {
			r.must(vfs.WriteAtomic(r.disk, "/d/"+files.HighWatermarkFile, []byte("0\n1\norders 0 80\n")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTestHost(t, 1)
			d, _ := r.startWithRecords()
			r.must(d.checkpointAll())
			r.kill()
			run(r, d.dirs[0].start)
			r.removeSegments(0, 69)
			r.shorten(segmentPath(23), batchBytes) // as compaction does
			r.start()
			r.kill()
			d = r.start()
			if l := r.log(d, orders, 1); l.Start() != 23 || l.End() != 69 || len(d.BrokerRunHistory().SuspectedLosses) == 0 {
				t.Fatalf("log is %d-%d, doubts %q", l.Start(), l.End(), d.BrokerRunHistory().SuspectedLosses)
			}
			r.must(rejoin(d))
			r.kill()
			r.restartIntact()
			r.kill()
			r.removeSegments(23)
			r.expectCorrupt(r.start())
		})
	}
}

func TestMissingDirectoryOfAnEarlierTopicIsNotCorruption(t *testing.T) {
	r := newTestHost(t, 1)
	d, _ := r.startWithRecords()
	r.close(d)
	r.must(r.disk.RemoveAll(ordersDir))
	r.expectOffsets(r.log(r.start(), orders, 2), 0, 0)
}

func TestMissingSegmentOfACompactedLogIsReported(t *testing.T) {
	r := newTestHost(t, 1)
	d, l := r.startWithRecords()
	r.must(makeCompactable(l))
	_, err := l.Compactor().Run(t.Context(), commitlog.CompactOptions{Now: fixture.BaseTime, MaxBytes: 1 << 20})
	r.must(err)
	r.log(d, clicks, 2)
	r.close(d)
	r.removeSegments(23)
	r.must(r.disk.RemoveAll("/d/clicks-3"))
	_, err = inspect.Repair(r.disk, "/d/clicks-3", false) // the repair of another log must leave the evidence
	r.must(err)
	d = r.start()
	r.expectCorrupt(d)
	r.close(d)
	r.repaired()
}

// After a failed sync the page cache shows records that the disk never got.
func TestRestartAfterAFailedSyncReadsTheDisk(t *testing.T) {
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC, syscall.EDQUOT} {
		for _, many := range []int{1, 200} {
			r := newTestHost(t, 1)
			r.o.DataDir, r.o.SharedSyncThreshold = "/", many
			d, l := r.startWithRecords()
			r.fill(l, 5)
			l.SetHighWatermark(85)
			r.must(d.checkpointAll())
			r.f.SetHook(func(op vfs.Op) *vfs.Fault {
				if strings.HasPrefix(op.Path, "/d/") && (op.Kind == vfs.OpSync || op.Kind == vfs.OpCreate) {
					return &vfs.Fault{Err: cause}
				}
				return nil
			})
			if err := l.Sync(); err == nil || d.Problems()[0].Kind != DirProblemOffline {
				t.Fatalf("%v: %v, %v", cause, err, d.Problems())
			}
			r.kill()
			d = r.start()
			l = r.log(d, orders, 1)
			r.expectOffsets(l, 0, 80)
			if len(d.BrokerRunHistory().SuspectedLosses) == 0 {
				t.Error("no doubt after an I/O error")
			}
			r.fill(l, 30)
			r.must(l.Sync(), rejoin(d))
			r.powerLoss()
			_, l = r.restartIntact()
			r.expectOffsets(l, 0, 110)
		}
	}
}

// A repair that is killed can be run again, and keeps aborted transactions and leader epochs.
func TestRepairKeepsTransactionsAndEpochs(t *testing.T) {
	for n, crashed := 1, true; crashed; n++ {
		r := newTestHost(t, 1)
		d := r.start()
		l := r.log(d, orders, 1)
		r.fill(l, 3)
		mustAppend(t, l, fixture.TransactionalSpec(fixture.BatchSpec{Idempotent: true, PID: 1, Leader: 1}))
		_, err := l.Append(fixture.EndTxnMarker(1, 0, false, 1), commitlog.AppendOptions{Epoch: 1, Now: fixture.BaseTime, Marker: true})
		r.must(err, d.Close())
		r.xor(segmentPath(0), batchBytes+100, 0x55)
		r.f.CrashAt(n, vfs.MutatingOpKinds()...)
		_, _ = inspect.Repair(r.f, ordersDir, false)
		crashed = r.f.Crashed()
		_, err = inspect.Repair(r.disk, ordersDir, false)
		r.must(err)
		l = r.log(r.start(), orders, 1)
		r.expectOffsets(l, 0, 5)
		if aborted, err := l.AbortedTxns(0, 5); err != nil || len(aborted) != 1 {
			t.Fatalf("killed at %d: aborted %v", n, aborted)
		}
	}
}
