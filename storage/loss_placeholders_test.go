package storage

import (
	"testing"

	"github.com/karstlog/karst/storage/incomplete"
)

func TestReturningDiskClearsLossReportOfAnEmptyPlaceholder(t *testing.T) {
	for name, c := range map[string]struct {
		written                          int
		hidden, crash, older, wantMarked bool
	}{
		"beside the stand-in":   {crash: true},
		"in its place":          {hidden: true},
		"that after a crash":    {hidden: true, crash: true, wantMarked: true},
		"after a write":         {written: 5, wantMarked: true},
		"an older copy instead": {older: true, wantMarked: true},
	} {
		r := newTestHost(t, 1)
		r.o.DataDir = "/"
		d, _ := r.startWithRecords()
		r.close(d)
		r.o.Paths, r.o.RegisteredRun = []string{"/e"}, d.BrokerRunHistory().Incarnation
		if c.older {
			r.o.RegisteredRun = r.id(9)
		}
		d = r.start()
		l := r.log(d, orders, 1)
		r.must(d.ReportLoss(l, incomplete.Loss{To: incomplete.UnknownOffset, Reason: incomplete.CauseNewDisk.String()}, ""))
		r.fill(l, c.written)
		if c.crash {
			r.must(r.disk.SyncDir("/e"))
			r.powerLoss()
		} else {
			r.close(d)
		}
		r.o.Paths, r.o.RegisteredRun = []string{"/d", "/e"}, d.BrokerRunHistory().Incarnation
		if c.hidden {
			r.o.Paths = r.o.Paths[:1]
		}
		d = r.start()
		causes := r.log(d, orders, 1).IncompleteMark().Causes
		if causes.IndicatesLoss() != c.wantMarked || len(d.LossReports()) > 0 != (c.wantMarked && !c.hidden) {
			t.Errorf("%s: marked %q, with the losses %+v", name, causes, d.LossReports())
		}
	}
}
