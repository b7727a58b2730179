package storage

import (
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

func TestDeletedLogIsUnlinkedAfterItsDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		l := r.log(d, orders, 1)
		r.fill(l, 10)
		s, err := l.Read(commitlog.ReadOptions{From: 0, Before: math.MaxInt64, MaxBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		stop := r.run(d)
		if err := d.DeleteLog(orders); err != nil {
			t.Fatal(err)
		}
		names := r.names("/d")
		if len(names) != 1 || !strings.HasPrefix(names[0], "orders-0.") || !strings.HasSuffix(names[0], "-delete") ||
			len(names[0]) != len("orders-0.-delete")+32 {
			t.Errorf("renamed to %v", names)
		}
		if p, err := s.Append(nil); err != nil || len(p) != s.Len() {
			t.Errorf("a reader that was there: %d of %d bytes, %v", len(p), s.Len(), err)
		}
		s.Release()
		if err := fill(l, 1); err == nil {
			t.Error("a deleted log takes an append")
		}
		if _, ok := d.Get(orders); ok {
			t.Error("a deleted log is found")
		}
		after(59 * time.Second)
		if len(r.names("/d")) != 1 {
			t.Error("unlinked early")
		}
		after(2 * time.Second)
		if names := r.names("/d"); len(names) != 0 {
			t.Errorf("left: %v", names)
		}
		if err := d.DeleteLog(orders); err != nil {
			t.Errorf("deleting what is not there: %v", err)
		}
		stop()
		r.close(d)
	})
}

func TestDeletionResumesAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		r.fill(r.log(d, orders, 1), 10)
		if err := d.DeleteLog(orders); err != nil {
			t.Fatal(err)
		}
		r.kill()
		d = r.start()
		if f := d.LogsFoundAtStartup(); len(f) != 0 {
			t.Errorf("found %v", f)
		}
		stop := r.run(d)
		synctest.Wait()
		if names := r.names("/d"); len(names) != 0 {
			t.Errorf("left: %v", names)
		}
		stop()
		r.close(d)
	})
}

// A new log that reuses a name starts empty, even after a crash that leaves the old log's
// checkpoints.
func TestRecreatedLogInheritsNothing(t *testing.T) {
	r := newTestHost(t, 1)
	d := r.start()
	l := r.log(d, orders, 1)
	r.fill(l, 50)
	l.SetHighWatermark(50)
	if err := l.AdvanceStartOffset(40); err != nil {
		t.Fatal(err)
	}
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	if err := d.checkpointAll(); err != nil {
		t.Fatal(err)
	}
	if err := d.DeleteLog(orders); err != nil {
		t.Fatal(err)
	}
	r.fill(r.log(d, orders, 2), 45)
	r.kill()
	r.expectOffsets(r.log(r.start(), orders, 2), 0, 45)
}

func TestStrayLogIsKeptForDays(t *testing.T) {
	testkit.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		r.fill(r.log(d, orders, 1), 10)
		stop := r.run(d)
		if err := d.QuarantineLogs(orders); err != nil {
			t.Fatal(err)
		}
		names := r.names("/d")
		if len(names) != 1 || !strings.HasSuffix(names[0], "-stray") {
			t.Fatalf("renamed to %v", names)
		}
		if _, err := commitlog.Open(commitlog.Options{FS: r.disk, Dir: "/d/" + names[0], Topic: "orders", Config: small()}); err != nil {
			t.Errorf("its records: %v", err)
		}
		after(3 * 24 * time.Hour)
		stop()
		r.close(d)
		d = r.start() // a restart does not reset the expiry time
		stop = r.run(d)
		after(3 * 24 * time.Hour)
		if len(r.names("/d")) != 1 {
			t.Error("gone after six days")
		}
		after(30 * time.Hour)
		if names := r.names("/d"); len(names) != 0 {
			t.Errorf("left: %v", names)
		}
		stop()
		r.close(d)
	})
}

func TestLogOfAnEarlierTopicIsQuarantined(t *testing.T) {
	for _, open := range []bool{true, false} {
		r := newTestHost(t, 1)
		d := r.start()
		r.fill(r.log(d, orders, 1), 10)
		if !open {
			r.close(d)
			d = r.start()
		}
		r.expectOffsets(r.log(d, orders, 2), 0, 0)
		if names := r.names("/d"); len(names) != 2 || names[0] != "orders-0" || !strings.HasSuffix(names[1], "-stray") {
			t.Errorf("open %v: %v", open, names)
		}
		r.close(d)
	}
}

func TestDuplicateLogWithMatchingTopicIDIsUsed(t *testing.T) {
	r := newTestHost(t, 1, "/a")
	d := r.start()
	r.fill(r.log(d, orders, 1), 10)
	r.close(d)
	r.o.Paths = []string{"/b"}
	d = r.start()
	r.fill(r.log(d, orders, 2), 20)
	r.close(d)
	r.o.Paths = []string{"/a", "/b"}
	d = r.start()
	r.expectOffsets(r.log(d, orders, 2), 0, 20)
	if names := r.names("/a"); len(names) != 1 || !strings.HasSuffix(names[0], "-stray") {
		t.Errorf("the other topic's: %v", names)
	}
	r.close(d)
}

func TestDirectoryWithoutTopicIDIsAdopted(t *testing.T) {
	r := newTestHost(t, 1)
	d := r.start()
	r.fill(r.log(d, orders, 1), 10)
	r.kill()
	if err := r.disk.Remove("/d/orders-0/" + files.PartitionMetadataFile); err != nil {
		t.Fatal(err)
	}
	d = r.start()
	r.expectOffsets(r.log(d, orders, 7), 0, 10)
	if m, err := files.ReadPartitionMetadata(r.disk, "/d/orders-0"); err != nil || m.TopicID != r.id(7) {
		t.Errorf("%v %v", m, err)
	}
	r.close(d)
}

func TestDeletedPartitionsLeaveNothingInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		r.fill(r.log(d, orders, 1), 10)
		stop := r.run(d)
		after(2 * time.Minute)
		if err := d.DeleteLog(orders); err != nil {
			t.Fatal(err)
		}
		after(2 * time.Minute)
		stop()
		if stale := d.dirs[0].checkpoints.stale; len(stale) > 0 {
			t.Errorf("still remembered: %v", stale)
		}
		r.close(d)
	})
}
