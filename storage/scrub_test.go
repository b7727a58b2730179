package storage

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// A bit flip in a closed segment is found within one pass and reported once. Reads continue to
// work.
func TestScrubberFindsAFlippedBit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.Scrub = ScrubOptions{BytesPerSecond: 10_000, Interval: time.Hour}
		type found struct {
			tp       files.TopicPartition
			from, to int64
		}
		var reported []found
		r.o.OnCorruption = func(l *commitlog.Log, corruption commitlog.Corruption) {
			reported = append(reported, found{l.TopicPartition(), corruption.From, corruption.To})
			if !files.IsCorrupt(corruption.Err) {
				t.Error(corruption.Err)
			}
		}
		d := r.start()
		stop := r.run(d)
		l, other := r.log(d, orders, 1), r.log(d, clicks, 2)
		r.fill(l, 100)
		r.fill(other, 100)
		after(10 * time.Minute)
		if len(reported) != 0 {
			t.Fatalf("%+v though nothing is wrong", reported)
		}
		info := l.Segments()[1]
		r.flip(join("/d", orders.String(), files.SegmentName(info.Base)+files.SuffixLog), 8*(int(info.Size)-20))
		began := time.Now()
		after(2 * time.Hour)
		if len(reported) != 1 || reported[0].tp != orders || reported[0].from != info.End-1 || reported[0].to != info.End {
			t.Fatalf("%+v, segment %+v", reported, info)
		}
		if took := time.Since(began); took < time.Hour {
			t.Fatal(took)
		}
		if corruption := l.KnownCorruption(); corruption == nil || other.KnownCorruption() != nil {
			t.Error("the wrong log is marked")
		}
		if err := l.TruncateFully(fixture.AnyEpoch, 0); err != nil || l.KnownCorruption() != nil {
			t.Errorf("rebuilt: %v, %v", err, l.KnownCorruption())
		}
		stop()
		r.close(d)
	})
}

// When other programs fill the disk, the ballast file is deleted so that checkpoints can be
// written. It is recreated once there is free space again.
func TestDeletingTheBallastFreesSpaceForCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		r := newTestHost(t, 1)
		r.o.BallastBytes, r.o.Reserve = size, DiskReserve{MaxBytes: 8 << 20}
		r.disk.SetCapacity(100 << 20)
		d := r.start()
		stop := r.run(d)
		l := r.log(d, orders, 1)
		r.fill(l, 10)
		after(time.Minute)
		if got := r.size("/d/" + ballastFile); got != size {
			t.Fatalf("ballast of %d bytes", got)
		}
		other, err := r.disk.OpenFile("/other", os.O_RDWR|os.O_CREATE, 0o644)
		if err != nil {
			t.Fatal(err)
		}
		_, free, _ := r.disk.Space("/d")
		if err := other.Truncate(free); err != nil {
			t.Fatal(err)
		}
		l.SetHighWatermark(10)
		after(time.Minute)
		var full *files.FullError
		if _, err := l.Append(fixture.BatchSpec{}.Build(), nowIn(0)); !errors.As(err, &full) {
			t.Errorf("append to a full disk: %v", err)
		}
		if r.exists("/d/"+ballastFile) || len(d.Offline()) > 0 {
			t.Error("the ballast was not given up, or the directory")
		}
		if m, err := files.ReadCheckpoint(r.disk, "/d/"+files.HighWatermarkFile); err != nil || m[orders] != 10 {
			t.Errorf("checkpoint %v, %v", m, err)
		}
		if err := other.Truncate(0); err != nil {
			t.Fatal(err)
		}
		after(time.Minute)
		r.fill(l, 1)
		if !r.exists("/d/" + ballastFile) {
			t.Error("no ballast when there is room again")
		}
		stop()
		r.close(d)
	})
}

// A broker can start on a full disk, however it was stopped. Existing records can be read, and
// writes resume once space is freed.
func TestStartupSucceedsOnAFullDisk(t *testing.T) {
	for _, kill := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newTestHost(t, 1)
			r.o.BallastBytes, r.o.Reserve = 1<<20, DiskReserve{MaxBytes: 8 << 20}
			r.disk.SetCapacity(100 << 20)
			d := r.start()
			stop := r.run(d)
			l := r.log(d, orders, 1)
			r.fill(l, 50)
			after(2 * time.Minute)
			r.fill(l, 10)
			stop()
			if kill {
				r.kill()
			} else {
				r.close(d)
			}
			other, err := r.disk.OpenFile("/other", os.O_RDWR|os.O_CREATE, 0o644)
			if err != nil {
				t.Fatal(err)
			}
			_, free, _ := r.disk.Space("/d")
			if err := other.Truncate(free); err != nil {
				t.Fatal(err)
			}
			DeleteBallastIfFull(r.disk, r.o.Paths, slog.New(slog.DiscardHandler))
			d = r.start()
			stop = r.run(d)
			l = r.log(d, orders, 1)
			r.expectOffsets(l, 0, 60)
			var full *files.FullError
			if _, err := l.Append(fixture.BatchSpec{}.Build(), nowIn(0)); !errors.As(err, &full) {
				t.Errorf("append to a full disk: %v", err)
			}
			after(10 * time.Minute)
			if len(d.Offline()) > 0 {
				t.Error("the directory is offline")
			}
			if err := other.Truncate(0); err != nil {
				t.Fatal(err)
			}
			after(time.Minute)
			r.fill(l, 3)
			stop()
			r.close(d)
			if !r.exists("/d/" + ballastFile) {
				t.Error("no ballast when there is room again")
			}
		})
	}
}

func TestCordonedDirectoriesGetNoNewLogs(t *testing.T) {
	r := newTestHost(t, 1, "/a", "/b")
	r.o.Cordoned = []string{"/a/"}
	d := r.start()
	for i := range int32(3) {
		if l := r.log(d, files.TopicPartition{Topic: "t", Partition: i}, 1); l.Dir()[:2] != "/b" {
			t.Errorf("made in %s", l.Dir())
		}
	}
	r.close(d)
}

// The scrubber reports each intact range of an uncompacted log exactly once.
func TestScrubberReportsChecksumsOfIntactRanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.Scrub = ScrubOptions{BytesPerSecond: 1 << 20, Interval: time.Hour}
		next := map[files.TopicPartition]int64{}
		r.o.OnVerified = func(ctx context.Context, l *commitlog.Log, s commitlog.RangeChecksum) {
			tp := l.TopicPartition()
			if s.From != next[tp] || !s.Comparable {
				t.Errorf("%s: %+v, want it from %d", tp, s, next[tp])
			}
			if again, err := l.Checksum(ctx, s.From, s.To); err != nil || again != s {
				t.Errorf("%s: %+v, the scrubber says %+v, %v", tp, again, s, err)
			}
			next[tp] = s.To
		}
		d := r.start()
		stop := r.run(d)
		l, compacted := r.log(d, orders, 1), r.log(d, clicks, 2)
		c := small()
		c.Compact, c.Delete = true, false
		compacted.SetConfig(c)
		r.fill(l, 100)
		r.fill(compacted, 100)
		after(10 * time.Minute)
		segs := l.Segments()
		if got := next[orders]; got != segs[len(segs)-1].Base {
			t.Errorf("compared up to %d of %+v", got, segs)
		}
		if _, ok := next[clicks]; ok {
			t.Error("a compacted log is compared")
		}
		stop()
		r.close(d)
	})
}

func TestCorruptionIsClearedWhenItsSegmentIsDeleted(t *testing.T) {
	r := newTestHost(t, 1)
	d := r.start()
	defer r.close(d)
	l := r.log(d, orders, 1)
	r.fill(l, 100)
	end := l.Segments()[1].Base
	l.MarkCorrupt(commitlog.Corruption{From: 0, To: end, Err: &files.CorruptError{}})
	l.SetHighWatermark(l.End())
	for _, start := range []int64{end - 1, end} {
		if err := errors.Join(l.AdvanceStartOffset(start), l.ApplyRetention(time.Now())); err != nil {
			t.Fatal(err)
		}
		if corrupt := l.KnownCorruption() != nil; corrupt != (start < end) {
			t.Errorf("with the log start %d of %d: damaged is %v", start, end, corrupt)
		}
	}
}
