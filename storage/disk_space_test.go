package storage

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// writeSteadily writes 20 KB a second to the logs in turn, all with one key.
func writeSteadily(logs []*commitlog.Log, bytes int) error {
	for i := range bytes / 5000 {
		l := logs[i%len(logs)]
		if _, err := l.Append(fixture.BatchSpec{Size: 5000, Time: time.Now().UnixMilli()}.Build(), nowIn(0)); err != nil {
			return err
		}
		l.SetHighWatermark(l.End())
		after(time.Second / 4)
	}
	return nil
}

// onSmallDisk runs a test with n logs on a disk of 4 MiB, which fills up before any periodic task
// runs.
func onSmallDisk(t *testing.T, n int32, c commitlog.Config, test func(*testHost, *Dirs, []*commitlog.Log)) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.disk.SetCapacity(4 << 20)
		r.o.Cleaner, r.o.RetentionInterval = CleanerOptions{Threads: 1, Backoff: time.Hour}, time.Hour
		c.FileDeleteDelay = time.Hour
		d := r.start()
		defer r.run(d)()
		var logs []*commitlog.Log
		for i := range n {
			l, err := d.Open(files.TopicPartition{Topic: "t", Partition: i}, r.id(9), c)
			r.must(err)
			logs = append(logs, l)
		}
		test(r, d, logs)
	})
}

func TestNearlyFullDiskTriggersEarlyRetentionAndCompaction(t *testing.T) {
	for name, c := range map[string]struct {
		logs  int32
		set   commitlog.Config
		keeps bool
	}{
		"compaction":      {20, commitlog.Config{Compact: true, MinDirtyRatio: 1}, false},
		"retention.bytes": {3, commitlog.Config{Delete: true, RetentionBytes: 100_000, RetentionAge: -1}, false},
		"retention.ms":    {3, commitlog.Config{Delete: true, RetentionBytes: -1, RetentionAge: time.Minute}, false},
		"lag":             {20, commitlog.Config{Compact: true, MinCompactionLag: time.Hour}, true},
		"hold":            {20, commitlog.Config{Compact: true, SuspendCleanup: true}, true},
	} {
		onSmallDisk(t, c.logs, c.set, func(_ *testHost, _ *Dirs, logs []*commitlog.Log) {
			if err := writeSteadily(logs, 6<<20); (err != nil) != c.keeps {
				t.Errorf("%s: %v", name, err)
			}
			after(time.Minute)
			if l := logs[0]; c.keeps && (l.Size() < 5000*l.End() || len(l.Segments()) > 2) {
				t.Errorf("%s: %+v", name, l.Segments())
			}
		})
	}
}

func TestHighDiskUsageAloneTriggersNoEarlyDeletion(t *testing.T) {
	onSmallDisk(t, 3, commitlog.DefaultConfig(), func(r *testHost, _ *Dirs, logs []*commitlog.Log) {
		logs[1].SetConfig(commitlog.Config{Delete: true, RetentionBytes: -1, RetentionAge: time.Millisecond})
		logs[2].SetConfig(commitlog.Config{Compact: true, MinDirtyRatio: 0.5})
		r.must(writeSteadily(logs[:1], 3400<<10)) // 83 %
		r.must(writeSteadily(logs[1:], 200_000))
		after(time.Minute)
		for _, l := range logs[1:] {
			if l.Size() < 100_000 {
				r.t.Errorf("%d of 100,000 bytes are left in %s", l.Size(), l.Dir())
			}
		}
		logs[0].SetConfig(commitlog.Config{Delete: true, RetentionBytes: 1 << 20, RetentionAge: -1})
		after(time.Second)
		if logs[0].Size() > 2<<20 {
			r.t.Error("a retention that the user has shortened waits for the next round")
		}
	})
}

func TestOffsetsTopicStaysWritableOnAFullDisk(t *testing.T) {
	onSmallDisk(t, 2, commitlog.DefaultConfig(), func(r *testHost, d *Dirs, logs []*commitlog.Log) {
		logs[1].SetConfig(commitlog.Config{Compact: true, Internal: true, MinDirtyRatio: 0.5})
		if writeSteadily(logs[:1], 5<<20) == nil {
			r.t.Fatal("the disk is not full")
		}
		r.must(writeSteadily(logs[1:], 2<<20)) // ten times the reserve
		r.must(d.DeleteLog(logs[0].TopicPartition()))
		after(3 * time.Second)
		r.must(logs[1].CheckWritable())
	})
}
