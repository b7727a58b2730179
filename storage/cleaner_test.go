package storage

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// compactedLog opens a compacted log with n records of two keys, all of them eligible for
// compaction.
func (r *testHost) compactedLog(d *Dirs, tp files.TopicPartition, n int) *commitlog.Log {
	r.t.Helper()
	c := small()
	compacting(&c)
	c.MinDirtyRatio = 0.5
	l, err := d.Open(tp, r.id(9), c)
	if err != nil {
		r.t.Fatal(err)
	}
	for i := range n {
		k := fixture.KVBatch{Records: []fixture.KV{{Key: fmt.Sprint(i % 2), Value: fmt.Sprint(i)}}, Time: time.Now()}
		if _, err := l.Append(k.Build(), nowIn(0)); err != nil {
			r.t.Fatal(err)
		}
	}
	if err := makeCompactable(l); err != nil {
		r.t.Fatal(err)
	}
	return l
}

// The cleaner compacts the logs that are dirty enough, and remembers its progress across a restart.
// It skips a corrupt log and continues with the others. A truncation lowers the cleaner's
// checkpoint.
func TestCleanerCompactsDirtyLogsAndSkipsCorruptOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.Cleaner = CleanerOptions{Threads: 2, Backoff: 15 * time.Second}
		var corrupt []files.TopicPartition
		r.o.OnCorruption = func(l *commitlog.Log, corruption commitlog.Corruption) {
			if corruption.Err == nil || corruption.To != l.End() {
				t.Errorf("%+v", corruption)
			}
			corrupt = append(corrupt, l.TopicPartition())
		}
		d := r.start()
		stop := r.run(d)
		var logs []*commitlog.Log
		for i := range 5 {
			logs = append(logs, r.compactedLog(d, files.TopicPartition{Topic: "t", Partition: int32(i)}, 50))
		}
		bad := r.compactedLog(d, orders, 50)
		r.flip(join("/d", orders.String(), files.SegmentName(0)+files.SuffixLog), 8*100)
		plain := r.log(d, clicks, 1)
		r.fill(plain, 50)
		after(16 * time.Second)
		for _, l := range logs {
			if got := len(logtest.ReadAll(t, l, 0)); got != 2 {
				t.Errorf("%d batches are left of %s", got, l.Dir())
			}
		}
		if got, _ := logtest.TryReadAll(plain, 0, 1<<20); len(got) != 50 {
			t.Error("a log without the policy was compacted")
		}
		if len(corrupt) != 1 || corrupt[0] != orders || bad.KnownCorruption() == nil {
			t.Errorf("damaged: %v", corrupt)
		}
		lastWrite := fixture.KVBatch{Records: []fixture.KV{{Key: "0", Value: "last"}}}.Build()
		if _, err := logs[0].Append(lastWrite, nowIn(0)); err != nil {
			t.Fatal(err)
		}
		logs[0].SetConfig(func() commitlog.Config { c := logs[0].Config(); c.Compact, c.Delete = false, true; return c }())
		if err := makeCompactable(logs[0]); err != nil {
			t.Fatal(err)
		}
		after(time.Minute)
		if got := len(logtest.ReadAll(t, logs[0], 0)); got != 3 {
			t.Errorf("%d batches: it was compacted though the policy was changed", got)
		}
		stop()
		r.close(d)
		d = r.start()
		l := r.compactedLog(d, files.TopicPartition{Topic: "t", Partition: 1}, 0)
		if got := l.CheckpointOffsets().Cleaned; got != 50 {
			t.Errorf("compacted up to %d after a restart", got)
		}
		if err := l.TruncateTo(fixture.AnyEpoch, 10); err != nil {
			t.Fatal(err)
		}
		r.kill()
		d = r.start()
		l = r.compactedLog(d, files.TopicPartition{Topic: "t", Partition: 1}, 0)
		if got := l.CheckpointOffsets().Cleaned; got > 10 {
			t.Errorf("compacted up to %d after a cut to 10 and a crash", got)
		}
		r.close(d)
	})
}

func TestCompactedSegmentsAreUnlinkedAfterTheirDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.Cleaner, r.o.RetentionInterval = CleanerOptions{Threads: 1}, time.Hour
		d := r.start()
		stop := r.run(d)
		after(time.Minute) // the first round of retention
		l := r.compactedLog(d, orders, 50)
		after(16 * time.Second)
		if !l.Trash().HasFiles() {
			t.Error("no replaced segment waits for its delay")
		}
		after(l.Config().FileDeleteDelay + unlinkInterval)
		if l.Trash().HasFiles() {
			t.Error("the replaced segments wait for the next round of retention")
		}
		stop()
		r.close(d)
	})
}

// log.cleaner.io.max.bytes.per.second applies to all threads together.
func TestCleanerIsThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		l := r.compactedLog(d, orders, 100)
		size := l.Size()
		d.SetCleanerOptions(CleanerOptions{Threads: 1, BytesPerSecond: float64(size) / 50, Backoff: time.Second})
		stop := r.run(d)
		after(90 * time.Second)
		if l.CheckpointOffsets().Cleaned != 0 {
			t.Error("done in less than the time for reading it twice")
		}
		after(20 * time.Second)
		if l.CheckpointOffsets().Cleaned == 0 {
			t.Error("not done in time")
		}
		stop()
		r.close(d)
	})
}

// Old offset commits are removed, as in any compacted topic.
func TestOffsetsTopicShrinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.Cleaner = CleanerOptions{Threads: 1}
		d := r.start()
		stop := r.run(d)
		l := r.compactedLog(d, files.TopicPartition{Topic: "__consumer_offsets", Partition: 0}, 0)
		largest, settled := int64(0), int64(0)
		for round := range 20 {
			for i := range 200 {
				k := fixture.KVBatch{Records: []fixture.KV{{Key: fmt.Sprint("group", i%10), Value: fmt.Sprint(round, i)}}, Time: time.Now()}
				if _, err := l.Append(k.Build(), nowIn(0)); err != nil {
					t.Fatal(err)
				}
			}
			l.SetHighWatermark(l.End())
			after(20 * time.Second)
			if round < 10 {
				largest = max(largest, l.Size())
			}
			settled = max(settled, l.Size())
		}
		if settled > largest+8192 {
			t.Errorf("grows: %d bytes in the first half, %d later", largest, settled)
		}
		stop()
		r.close(d)
	})
}
