package broker

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/testkit"
)

// fakeLog is a partition with batches of one size, and a reader's position in it.
type fakeLog struct {
	part             *replica.Partition
	batch            int64
	size, read       int64 // bytes
	growth           int64 // bytes per second
	cached           bool
	longestWait, got time.Duration // got: when it last got records
}

// fakeReader is a connection that fetches 1 MiB of each log, always in the same order.
type fakeReader struct {
	*coldReadLimiter
	logs []*fakeLog
	last replayOutcome
}

func (r *fakeReader) fetch(began time.Time, at time.Duration) {
	items := make([]fetchItem, len(r.logs))
	for i, l := range r.logs {
		items[i] = fetchItem{part: l.part, seen: l.growth * at.Milliseconds() / 1000}
		items[i].from = l.read
	}
	r.beginFetchAttempt(items, began.Add(at))
	for i, l := range r.logs {
		l.longestWait = max(l.longestWait, at-l.got)
		limit := r.readLimitFor(&items[i])
		if limit == nil {
			continue
		}
		n := min(max(1<<20, l.batch), l.size+items[i].seen-l.read) / l.batch * l.batch
		if !l.cached && n > 0 {
			limit.Wanted = int(n)
			n = min(n, max(int64(limit.Allowed)/l.batch, min(int64(limit.Allowed), 1))*l.batch)
		}
		r.countBytesRead(&items[i], int(n))
		if n > 0 {
			l.read, l.got = l.read+n, at
		}
	}
	r.last = r.endFetchAttempt()
}

// replayFor lets each reader fetch every 10 ms, and returns the bytes that all have read.
func replayFor(d time.Duration, rate int64, readers ...*fakeReader) (read int64) {
	all, began := newColdReadQuota(), time.Unix(1e9, 0)
	all.setRate(rate)
	for _, r := range readers {
		r.coldReadLimiter = all.newColdReadLimiter(began)
	}
	for at := time.Duration(0); at < d; at += 10 * time.Millisecond {
		for _, r := range readers {
			r.fetch(began, at)
		}
	}
	for _, r := range readers {
		for _, l := range r.logs {
			read += l.read
		}
	}
	return read
}

func readerOf(n int, like fakeLog) *fakeReader {
	r := &fakeReader{}
	for range n {
		l := like
		l.part = new(replica.Partition)
		r.logs = append(r.logs, &l)
	}
	return r
}

func TestReplayQuotaIsSharedWithoutStarvation(t *testing.T) {
	testkit.Slow(t)
	const rate, span = 1 << 20, 200 * time.Second
	for _, batch := range []int64{1 << 10, 300 << 10, 2 << 20} {
		old := fakeLog{batch: batch, size: 1 << 40}
		readers := []*fakeReader{readerOf(24, old), readerOf(1, old)}
		if read := replayFor(span, rate, readers...); read < 195*rate || read > 205*rate {
			t.Errorf("batches of %d: %d bytes a second", batch, read/200)
		}
		round := time.Duration(2*24*max(batch, rate/10)) * time.Second / rate
		for i, l := range readers[0].logs {
			if l.longestWait > round+time.Second {
				t.Errorf("batches of %d: partition %d has waited for %v", batch, i, l.longestWait)
			}
		}
	}
}

func TestReplayCatchesUpWithAGrowingPartition(t *testing.T) {
	for _, batch := range []int64{16 << 10, 900 << 10} {
		readers := []*fakeReader{readerOf(1, fakeLog{batch: batch, size: 60 << 20, growth: 3 << 20})}
		for range 50 {
			readers = append(readers, readerOf(1, fakeLog{batch: batch, size: 1 << 40}))
		}
		replayFor(25*time.Second, 1<<20, readers...)
		if l := readers[0].logs[0]; l.size+25*l.growth-l.read > 2<<20 {
			t.Errorf("batches of %d: it is %d bytes behind", batch, l.size+25*l.growth-l.read)
		}
	}
}

func TestCachedRecordsDoNotWaitForReplays(t *testing.T) {
	r := readerOf(5, fakeLog{batch: 1 << 20, size: 1 << 40})
	warm := r.logs[4]
	warm.cached = true
	replayFor(10*time.Second, 1000, r)
	if warm.longestWait > 10*time.Millisecond || !r.last.held || r.last.onlyReplays {
		t.Errorf("cached records have waited for %v; %+v", warm.longestWait, r.last)
	}
	// The client omits the cached partition, first briefly and then permanently.
	r.logs = r.logs[:4]
	r.fetch(r.now, time.Millisecond)
	if r.last.onlyReplays || r.last.maxDelay != shortColdReadDelay {
		t.Errorf("after a moment: %+v", r.last)
	}
	r.fetch(r.now, recentFetchWindow)
	if !r.last.onlyReplays || r.last.maxDelay != maxColdReadDelay {
		t.Errorf("later: %+v", r.last)
	}
}
