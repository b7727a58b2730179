package storage

import (
	"errors"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
	"github.com/karstlog/karst/storage/inspect"
)

func TestMarkSurvivesRegistrationAndPowerLoss(t *testing.T) {
	storedReason := func(line string) func(*testHost) {
		return func(r *testHost) { r.must(vfs.WriteAtomic(r.disk, "/d/karst.doubts", []byte(line+"\n"))) }
	}
	for name, c := range map[string]struct {
		harm func(*testHost)
		want incomplete.Mark
	}{
		"nothing":            {func(*testHost) {}, incomplete.Mark{}},
		"an old copy":        {func(r *testHost) { r.o.RegisteredRun = r.id(9) }, incomplete.Mark{Causes: incomplete.CauseOlderDisk}},
		"a stored suspicion": {storedReason("/d had an I/O error in the last run"), incomplete.Mark{Causes: incomplete.CauseSuspectedLoss}},
		"a stored repair":    {storedReason("log/orders-0/ was repaired"), incomplete.Mark{Causes: incomplete.CauseRepaired}},
		"a stored salvage":   {storedReason("the journal of /d was damaged"), incomplete.Mark{Causes: incomplete.CauseJournalSalvaged}},
		"a repair": {func(r *testHost) {
			r.xor(segmentPath(23), 2*batchBytes-1, 1)
			_, err := inspect.Repair(r.disk, ordersDir, false)
			r.must(err)
		}, incomplete.Mark{Causes: incomplete.CauseRepaired, Holes: incomplete.Range{From: 24, To: 25}}},
	} {
		r := newTestHost(t, 1)
		d, _ := r.startWithRecords()
		r.o.RegisteredRun = d.BrokerRunHistory().Incarnation
		r.close(d)
		c.harm(r)
		for range 2 {
			d = r.start()
			if got := r.log(d, orders, 1).IncompleteMark(); got != c.want {
				t.Errorf("after %s the mark is %+v", name, got)
			}
			r.o.RegisteredRun = d.BrokerRunHistory().Incarnation
			r.must(d.ClearSuspectedLosses())
			r.powerLoss()
		}
	}
}

func TestDirectoryThatWasOfflineIsNotMarkedAsOutdated(t *testing.T) {
	r := newTestHost(t, 1)
	r.o.Paths, r.o.DataDir = []string{"/d", "/e"}, "/"
	d, _ := r.startWithRecords()
	r.o.HasRunBefore = true
	for _, names := range [][2]string{{"/d", "/unmounted"}, {"/unmounted", "/d"}} {
		r.o.RegisteredRun = d.BrokerRunHistory().Incarnation
		r.must(d.ClearSuspectedLosses())
		r.close(d)
		r.must(r.disk.RemoveAll(names[1]), r.disk.Rename(names[0], names[1]))
		d = r.start()
	}
	if l := r.log(d, orders, 1); l.End() != 80 || l.IncompleteMark().Causes.IndicatesLoss() {
		t.Errorf("the log ends at %d, with the mark %+v", l.End(), l.IncompleteMark())
	}
}

func TestQuarantineTailCanBeInterruptedAtAnyOperation(t *testing.T) {
	keep := func(r *testHost, d *Dirs, l *commitlog.Log) error {
		path, err := d.QuarantineTail(t.Context(), l, 30)
		if err != nil {
			return err
		}
		return errors.Join(d.ProtectStrayLogs(r.id(1), 0), d.ReportLoss(l, incomplete.Loss{From: 30, To: 80}, path))
	}
	for n, crashed := 1, true; crashed; n++ {
		r := newTestHost(t, uint64(n))
		d, l := r.startWithRecords()
		r.f.CrashAt(n, vfs.MutatingOpKinds()...)
		_ = keep(r, d, l)
		if crashed = r.f.Crashed(); crashed {
			r.powerLoss()
			d = r.start()
			r.must(keep(r, d, r.log(d, orders, 1)))
		}
		r.powerLoss()
		d = r.start()
		strays, losses := d.StrayLogs(), d.LossReports()
		if len(strays) != 1 || !strays[0].HasKeepFile || len(losses) != 1 {
			t.Fatalf("cut at %d: %+v, %+v", n, strays, losses)
		}
		end, err := d.StrayLogEnd(strays[0])
		if first := files.SegmentPath(strays[0].Path, 30, files.SuffixLog); err != nil || end.End != 80 ||
			!r.exists(first) || strays[0].Bytes/batchBytes != 50 {
			t.Fatalf("cut at %d: %+v ends at %v, %v", n, strays[0], end, err)
		}
		r.must(d.DismissLosses([]string{losses[0].ID}))
		r.powerLoss()
		if d = r.start(); len(d.LossReports()) != 0 || len(d.StrayLogs()) != 1 {
			t.Fatalf("after the dismissal: %+v, %+v", d.LossReports(), d.StrayLogs())
		}
	}
}

func TestQuarantineTailRequiresFreeSpace(t *testing.T) {
	d, l := newTestHost(t, 1).startWithRecords()
	d.dirs[0].watch.space.SetMeasurement(1<<30, 49*batchBytes, 0)
	if _, err := d.QuarantineTail(t.Context(), l, 30); !errors.As(err, new(*files.FullError)) || len(d.StrayLogs()) > 0 {
		t.Errorf("%v, %+v", err, d.StrayLogs())
	}
}
