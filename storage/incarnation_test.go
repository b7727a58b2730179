package storage

import (
	"errors"
	"slices"
	"testing"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
)

func TestEarlierRunsAreListedUntilOneIsConfirmed(t *testing.T) {
	mem := vfs.NewMem(1)
	boot := "one"
	run := func(clean, confirm bool) BrokerRunHistory {
		t.Helper()
		d, err := OpenDirs(DirsOptions{FS: mem, Paths: []string{"/a", "/b"}, ClusterID: "c", NodeID: 1, BootID: func() string { return boot }})
		if err != nil {
			t.Fatal(err)
		}
		s := d.BrokerRunHistory()
		if confirm {
			if err := d.ClearSuspectedLosses(); err != nil {
				t.Fatal(err)
			}
		}
		if clean {
			if err := d.Close(); err != nil {
				t.Fatal(err)
			}
		} else {
			mem.KillProcess()
		}
		return s
	}
	first := run(true, true)
	if !slices.Equal(first.KnownRuns, []uuid.UUID{first.Incarnation}) || !first.Clean || !first.SameBoot {
		t.Errorf("first start: %+v", first)
	}
	second := run(false, false)
	if !slices.Equal(second.KnownRuns, []uuid.UUID{first.Incarnation, second.Incarnation}) || !second.Clean || !second.SameBoot {
		t.Errorf("after a clean stop: %+v", second)
	}
	third := run(false, true)
	if !slices.Equal(third.KnownRuns, []uuid.UUID{first.Incarnation, second.Incarnation, third.Incarnation}) ||
		third.Clean || !third.SameBoot {
		t.Errorf("after a kill, unconfirmed: %+v", third)
	}
	boot = "two"
	fourth := run(false, false)
	if !slices.Equal(fourth.KnownRuns, []uuid.UUID{third.Incarnation, fourth.Incarnation}) || fourth.Clean || fourth.SameBoot {
		t.Errorf("after another boot: %+v", fourth)
	}
	// Until a run is confirmed, the power loss is still reported, however cleanly the following
	// runs end.
	if fifth := run(true, false); fifth.Clean || fifth.SameBoot {
		t.Errorf("killed after another boot, which was not confirmed: %+v", fifth)
	}
	if sixth := run(false, true); sixth.Clean || sixth.SameBoot {
		t.Errorf("stopped cleanly after it: %+v", sixth)
	}
	if seventh := run(false, true); seventh.Clean || !seventh.SameBoot {
		t.Errorf("killed after one that was confirmed: %+v", seventh)
	}
}

func TestRunListIsBoundedAndKeepsTheRegisteredRun(t *testing.T) {
	r := &dirstate.StartupRecord{Incarnation: uuid.UUID{1}}
	for n := range byte(100) {
		r = &dirstate.StartupRecord{Incarnation: uuid.UUID{n + 2}, KnownRuns: earlierRuns(r)}
	}
	if known := earlierRuns(r); len(known) != maxRecordedRuns || known[0] != (uuid.UUID{1}) ||
		known[maxRecordedRuns-1] != (uuid.UUID{101}) {
		t.Errorf("%d: %v", len(known), known)
	}
}

// A disk that was replaced or removed from the configuration takes its logs with it. The remaining
// directories must then not list the earlier runs. Otherwise the cluster, which has the previous
// run registered, would assume that the broker still has all its logs.
func TestLostDirectoryClearsTheKnownRuns(t *testing.T) {
	for name, c := range map[string]struct {
		change func(t *testing.T, disk *vfs.Mem)
		paths  []string
		lost   bool
	}{
		"nothing":   {func(*testing.T, *vfs.Mem) {}, []string{"/a", "/b"}, false},
		"added":     {func(*testing.T, *vfs.Mem) {}, []string{"/a", "/b", "/c"}, false},
		"other way": {func(*testing.T, *vfs.Mem) {}, []string{"/b", "/a"}, false},
		"moved": {func(t *testing.T, disk *vfs.Mem) {
			if err := disk.Rename("/b", "/elsewhere"); err != nil {
				t.Fatal(err)
			}
		}, []string{"/a", "/elsewhere"}, false},
		"removed": {func(*testing.T, *vfs.Mem) {}, []string{"/a"}, true},
		"replaced": {func(t *testing.T, disk *vfs.Mem) {
			if err := errors.Join(disk.RemoveAll("/b"), disk.MkdirAll("/b", 0o755), vfs.WriteAtomic(disk, "/b/"+newDiskFile, nil)); err != nil {
				t.Fatal(err)
			}
		}, []string{"/a", "/b"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTestHost(t, 1, "/a", "/b")
			d := r.start()
			first := d.BrokerRunHistory().Incarnation
			if err := d.ClearSuspectedLosses(); err != nil {
				t.Fatal(err)
			}
			r.close(d)
			c.change(t, r.disk)
			r.o.Paths, r.o.HasRunBefore = c.paths, true
			for n := range 2 { // the first of these runs is not confirmed
				d = r.start()
				if got := slices.Contains(d.BrokerRunHistory().KnownRuns, first); got == c.lost && (n == 0 || c.lost) {
					t.Errorf("start %d: the run before is known: %v", n, got)
				}
				r.close(d)
			}
			d = r.start()
			if err := d.ClearSuspectedLosses(); err != nil {
				t.Fatal(err)
			}
			last := d.BrokerRunHistory().Incarnation
			r.close(d)
			d = r.start()
			defer r.close(d)
			if !slices.Contains(d.BrokerRunHistory().KnownRuns, last) {
				t.Error("the run before, which was confirmed, is not known")
			}
		})
	}
}
