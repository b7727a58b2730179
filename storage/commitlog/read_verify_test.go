package commitlog

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// readWholeBatches returns the whole batches of one read, without verifying them.
func readWholeBatches(l *Log, o ReadOptions) (all []batch.Batch, err error) {
	s, err := l.Read(o)
	if err != nil {
		return nil, err
	}
	defer s.Release()
	p, err := s.Append(nil)
	for b, rest, ok := firstBatch(p); ok; b, rest, ok = firstBatch(rest) {
		all = append(all, b)
	}
	return all, err
}

// Whichever byte of a batch changes, reads return all other batches and report the exact offsets of
// the corrupt one. The leader epoch is left out: no checksum covers it, and it changes no record.
func TestReadsReturnEverythingButTheCorruptBatch(t *testing.T) {
	const batches, epochFrom, epochTo = 24, 12, 16
	for victim := range batches {
		for at := range batch.HeaderSize + 20 {
			if epochFrom <= at && at < epochTo || at > epochTo && (at+victim)%8 != 0 {
				continue
			}
			mem, now := fixture.NewDisk(1), fixture.BaseTime
			var reported []Corruption
			l := openTest(t, mem, with(func(c *Config) { c.SegmentBytes, c.IndexIntervalBytes = 2048, 400 }),
				func(o *Options) {
					o.Wall = func() time.Time { return now }
					o.OnCorruption = func(l *Log, d Corruption) { reported = append(reported, d); l.MarkCorrupt(d) }
				})
			for i := range batches {
				mustAppend(t, l, fixture.BatchSpec{N: 1 + i%3, Size: 30})
			}
			want := logtest.ReadAll(t, l, 0)
			from, to := want[victim].BaseOffset(), want[victim].NextOffset()
			segs := l.segments.all()
			s := segs[segmentOf(segs, from)]
			b, _, _ := s.find(from, s.size.Load())
			logtest.FlipBit(t, mem, filepath.Base(s.path), b.pos+int64(at), (at+victim)%8)
			now = now.Add(recentAge)

			for i, first := range want {
				o := ReadOptions{From: first.BaseOffset(), Before: l.End(), MaxBytes: 1000, WholeFirst: true}
				got, err := readWholeBatches(l, o)
				if i == victim {
					if bad, ok := errors.AsType[*CorruptBatchError](err); !ok || bad.From != from || bad.To != to {
						t.Fatalf("batch %d, byte %d: got %v and %v", victim, at, logtest.BaseOffsets(got), err)
					}
				} else if err != nil || len(got) == 0 || !slices.EqualFunc(got, want[i:i+len(got)], slices.Equal) {
					t.Fatalf("batch %d, byte %d: the read of batch %d got %v and %v",
						victim, at, i, logtest.BaseOffsets(got), err)
				}
			}
			if len(reported) != 1 || reported[0].From != from || reported[0].To != to || l.Err() != nil {
				t.Fatalf("batch %d, byte %d: reported %+v, and the log's error is %v", victim, at, reported, l.Err())
			}
		}
	}
}

func TestOnlyRecentAppendsAndFollowersAreExemptFromVerification(t *testing.T) {
	for name, c := range map[string]struct {
		age              time.Duration
		reader           uint64
		reopen, verified bool
	}{
		"recent":                   {age: recentAge/2 - time.Second},
		"old":                      {age: recentAge, verified: true},
		"the clock was set back":   {age: -time.Hour, verified: true},
		"recent, before a restart": {reopen: true, verified: true},
		"old, for a follower":      {age: time.Hour, reader: FollowerReaderID(2)},
	} {
		t.Run(name, func(t *testing.T) {
			mem, now := fixture.NewDisk(1), fixture.BaseTime
			clock := func(o *Options) { o.Wall = func() time.Time { return now } }
			l := openTest(t, mem, clock)
			for range 10 {
				mustAppend(t, l, fixture.BatchSpec{Size: 300})
			}
			if c.reopen {
				l = openTest(t, mem, clock, afterCleanShutdown(mustClose(t, l)))
			}
			now = now.Add(c.age)
			// A later append does not make the earlier ones recent again.
			mustAppend(t, l, fixture.BatchSpec{})
			logtest.FlipBit(t, mem, filepath.Base(l.segments.all()[0].path), 200, 0)
			_, err := readWholeBatches(l, ReadOptions{Before: l.End(), MaxBytes: 1000, Reader: c.reader})
			if errors.As(err, new(*CorruptBatchError)) != c.verified {
				t.Errorf("the read returns %v", err)
			}
		})
	}
}
