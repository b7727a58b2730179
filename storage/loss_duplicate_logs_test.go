package storage

import (
	"path/filepath"
	"testing"

	"github.com/karstlog/karst/storage/incomplete"
)

func TestDivergedDuplicateLogIsQuarantinedAndReported(t *testing.T) {
	for _, written := range []int64{5, 100} {
		r := newTestHost(t, 1)
		d, _ := r.startWithRecords()
		r.close(d)
		r.o.Paths = []string{"/e"}
		d = r.start()
		l := r.log(d, orders, 1)
		r.must(l.UpdateIncompleteMark(incomplete.Mark{LossPoint: incomplete.LossPoint{Epoch: 1}}.Merge))
		r.fill(l, int(written))
		r.close(d)
		r.o.Paths = []string{"/d", "/e"}
		for range 2 {
			d = r.start()
			r.expectOffsets(r.log(d, orders, 1), 0, max(80, written))
			losses, strays := d.LossReports(), d.StrayLogs()
			if len(losses) != 1 || len(strays) != 1 || !strays[0].HasKeepFile ||
				losses[0].StrayName != filepath.Base(strays[0].Path) || losses[0].To != min(80, written) {
				t.Fatalf("the losses %+v, and the strays %+v", losses, strays)
			}
			r.powerLoss()
		}
	}
}
