package storage

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/storage/files"
)

func TestReplacedLogStaysUntilItIsReleased(t *testing.T) {
	for _, keep := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1)
			r.o.StrayKeep = time.Hour
			strays := func() (n int) {
				entries, err := r.o.FS.ReadDir(r.o.Paths[0])
				if err != nil {
					t.Fatal(err)
				}
				for _, e := range entries {
					if strings.HasSuffix(e.Name(), files.SuffixStray) {
						n++
					}
				}
				return n
			}
			d := r.start()
			for index := range uint64(2) { // the second log is an unfinished copy
				l := r.log(d, orders, 1)
				if l.End() != 0 {
					t.Fatalf("the new log ends at %d", l.End())
				}
				r.fill(l, 10)
				if err := d.Replace(orders, 7+index); err != nil {
					t.Fatal(err)
				}
			}
			r.close(d)
			d = r.start()
			stop := r.run(d)
			after(2 * time.Hour)
			if got := d.Replaced(); len(got) != 1 || got[orders] != 7 || strays() != 1 {
				t.Fatalf("replaced: %v, %d strays", got, strays())
			}
			d.ReleaseReplaced(orders, keep)
			after(time.Minute)
			if (strays() == 1) != keep || len(d.Replaced()) > 0 {
				t.Errorf("keep is %v, and %d strays are left", keep, strays())
			}
			after(time.Hour)
			if strays() > 0 {
				t.Error("the stray has not expired")
			}
			stop()
			r.close(d)
		})
	}
}
