package storage

import (
	"testing"

	"github.com/karstlog/karst/storage/mark"
)

func TestDiskThatReturnsDisprovesTheLossOfAnEmptyStandIn(t *testing.T) {
	for name, c := range map[string]struct {
		written                       int
		hidden, crash, older, doubted bool
	}{
		"beside the stand-in":   {crash: true},
		"in its place":          {hidden: true},
		"that after a crash":    {hidden: true, crash: true, doubted: true},
		"after a write":         {written: 5, doubted: true},
		"an older copy instead": {older: true, doubted: true},
	} {
		r := newRig(t, 1)
		r.o.DataDir = "/"
		d, _ := r.written()
		r.close(d)
		r.o.Paths, r.o.Registered = []string{"/e"}, d.Start().Incarnation
		if c.older {
			r.o.Registered = r.id(9)
		}
		d = r.start()
		l := r.log(d, orders, 1)
		r.must(d.TellLoss(l, mark.Loss{To: mark.Unknown, Why: mark.NewDisk.String()}, ""))
		r.fill(l, c.written)
		if c.crash {
			r.must(r.disk.SyncDir("/e"))
			r.cut()
		} else {
			r.close(d)
		}
		r.o.Paths, r.o.Registered = []string{"/d", "/e"}, d.Start().Incarnation
		if c.hidden {
			r.o.Paths = r.o.Paths[:1]
		}
		d = r.start()
		causes := r.log(d, orders, 1).Mark().Causes
		if causes.Lacks() != c.doubted || len(d.Losses()) > 0 != (c.doubted && !c.hidden) {
			t.Errorf("%s: marked %q, with the losses %+v", name, causes, d.Losses())
		}
	}
}
