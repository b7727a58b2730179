package storage

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// Logs with every cleanup policy are written continuously for a day. Once retention and compaction
// have caught up, disk usage stops growing, nothing is quarantined, and no file is left behind.
func TestDiskUsageStaysStableForADay(t *testing.T) {
	testkit.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.Cleaner = CleanerOptions{Threads: 2, Backoff: time.Minute}
		r.o.RetentionInterval = time.Minute
		d := r.start()
		stop := r.run(d)
		open := func(name string, change func(*commitlog.Config)) *commitlog.Log {
			c := small()
			c.SegmentBytes, c.SegmentAge, c.SegmentJitter, c.FileDeleteDelay = 32<<10, 20*time.Minute, 5*time.Minute, time.Minute
			c.DeleteRetention, c.MinDirtyRatio = 30*time.Minute, 0.3
			change(&c)
			l, err := d.Open(files.TopicPartition{Topic: name, Partition: 0}, uuid.UUID{byte(len(name))}, c)
			if err != nil {
				t.Fatal(err)
			}
			return l
		}
		logs := []*commitlog.Log{
			open("time", func(c *commitlog.Config) { c.RetentionAge = time.Hour }),
			open("size", func(c *commitlog.Config) { c.RetentionBytes = 200 << 10 }),
			open("keys", func(c *commitlog.Config) { c.Delete, c.Compact, c.MaxCompactionLag = false, true, time.Hour }),
			open("both-at-once", func(c *commitlog.Config) { c.Compact, c.RetentionAge = true, 2*time.Hour }),
		}
		future := open("future-stamps", func(c *commitlog.Config) { c.RetentionAge = time.Hour })

		largest := map[string]int64{}
		began := time.Now()
		for i := 0; time.Since(began) < 24*time.Hour; i++ {
			for _, l := range append(logs, future) {
				k := fixture.KVBatch{Records: []fixture.KV{{Key: fmt.Sprint("key", i%50), Value: fmt.Sprintf("%0200d", i)}}, Time: time.Now()}
				if l == logs[3] { // keys that are never written again: compaction keeps them, retention does not
					k.Records[0].Key += fmt.Sprint("/", i/360)
				}
				if i%7 == 0 {
					k.Records[0].Value = ""
				}
				if l == future {
					k.Time = time.Now().Add(1000 * time.Hour)
				}
				if _, err := l.Append(k.Build(), nowIn(0)); err != nil {
					t.Fatal(err)
				}
				l.SetHighWatermark(l.End())
			}
			after(10 * time.Second)
			if i%60 != 0 {
				continue
			}
			hours := time.Since(began).Hours()
			for _, x := range r.diskUse() {
				switch {
				case hours < 8:
					largest[x.name] = max(largest[x.name], x.bytes)
				case x.bytes > largest[x.name]*12/10+40<<10:
					t.Fatalf("%s has %d bytes after %.1f hours, it had %d at most in the first eight", x.name, x.bytes, hours, largest[x.name])
				}
			}
		}
		for _, l := range append(logs, future) {
			if l.KnownCorruption() != nil || l.Start() == 0 && l.Config().Delete {
				t.Errorf("%s starts at %d, damage %v", l.Dir(), l.Start(), l.KnownCorruption())
			}
			if got, err := logtest.TryReadAll(l, l.Start(), 1<<20); err != nil || len(got) == 0 {
				t.Errorf("%s: %d batches, %v", l.Dir(), len(got), err)
			}
		}
		stop()
		r.close(d)
	})
}

type use struct {
	name  string
	bytes int64
}

// diskUse returns the size of each partition's directory, including files that are waiting to be
// unlinked.
func (r *testHost) diskUse() (out []use) {
	for _, name := range r.names("/d") {
		es, err := r.disk.ReadDir("/d/" + name)
		if err != nil {
			r.t.Fatal(err)
		}
		u := use{name: name}
		for _, e := range es {
			if i, err := e.Info(); err == nil {
				u.bytes += i.Size()
			}
		}
		out = append(out, u)
	}
	return out
}
