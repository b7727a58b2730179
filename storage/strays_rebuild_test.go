package storage

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/storage/incomplete"
)

func TestPreRebuildLogIsKeptUntilTheRebuildEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.StrayTTL = time.Hour
		d := r.start()
		for i, causes := range []incomplete.Causes{0, incomplete.CauseRebuilding, 0} { // the second log is an unfinished rebuild
			l := r.log(d, orders, 1)
			if l.End() != 0 {
				t.Fatalf("the new log ends at %d", l.End())
			}
			r.fill(l, 10)
			r.must(l.UpdateIncompleteMark(incomplete.Mark{Causes: causes}.Merge))
			r.must(d.QuarantineForRebuild(orders, uint64(7+i)))
		}
		r.close(d)
		d = r.start()
		stop := r.run(d)
		after(2 * time.Hour)
		all := d.StrayLogs()
		if len(all) != 2 || all[0].RebuildIndex+all[1].RebuildIndex != 7+9 ||
			d.DescribeSpace()[0].StrayBytes != all[0].Bytes+all[1].Bytes {
			t.Fatalf("the strays are %+v", all)
		}
		r.must(d.ReleasePreRebuildLog(all[0]))
		for _, want := range []int{2, 1} {
			after(40 * time.Minute)
			if got := d.StrayLogs(); len(got) != want {
				t.Errorf("the strays are %+v, want %d", got, want)
			}
		}
		stop()
		r.close(d)
	})
}
