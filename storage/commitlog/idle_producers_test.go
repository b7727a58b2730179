package commitlog

import (
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestProducerAgesAndExpirationSurviveRestart(t *testing.T) {
	for _, how := range []string{"stop", "kill", "kill after a checkpoint", "truncation"} {
		t.Run(how, func(t *testing.T) {
			mem, now := fixture.NewDisk(1), fixture.BaseTime
			options := func(o *Options) { o.Wall, o.Config.SegmentBytes = func() time.Time { return now }, 1<<20 }
			l := openTest(t, mem, options)
			write := func(s fixture.BatchSpec) {
				_, err := l.Append(s.Build(), AppendOptions{Now: now})
				if err := errors.Join(err, l.ApplyRetention(now)); err != nil {
					t.Fatal(err)
				}
			}
			write(fixture.TransactionalSpec(fixture.BatchSpec{Idempotent: true, PID: 99}))
			want := map[int64]int64{}
			for id := range int64(10) { // those below 6 expire
				write(fixture.BatchSpec{Idempotent: true, PID: id + 1})
				if id+1 > 6 {
					want[id+1] = now.UnixMilli()
				}
				now = now.Add(5 * time.Hour)
			}
			if n := l.IdleProducerSet().Drop(func(id, _ int64) bool { return id == 6 || id == 99 }); n != 1 {
				t.Fatalf("%d forgotten", n)
			}
			if names, _ := l.dir().names(); len(snapshotsIn(names)) > 2 {
				t.Errorf("snapshots pile up: %v", names)
			}
			var err error
			switch how {
			case "stop":
				err = l.Close()
				l = openTest(t, mem, options, afterCleanShutdown(l.ShutdownState()))
			case "kill":
				mem.KillProcess()
				l = openTest(t, mem, options)
			case "kill after a checkpoint":
				err = l.Sync()
				mem.KillProcess()
				l = openTest(t, mem, options, recoveryPointAt(l.End()))
			case "truncation":
				err = l.TruncateTo(0, l.End()-3)
				want = map[int64]int64{7: want[7]}
			}
			all, got := l.Producers(), map[int64]int64{}
			l.IdleProducerSet().Each(func(id, wrote int64) { got[id] = wrote })
			if err != nil || !maps.Equal(got, want) || len(all) != len(want)+1 {
				t.Errorf("of %d producers these are idle: %v, want %v: %v", len(all), got, want, err)
			}
		})
	}
}

func TestCrashDoesNotDelayExpirationOfIdleProducer(t *testing.T) {
	mem, later := fixture.NewDisk(1), fixture.BaseTime.Add(2*time.Hour)
	l := openTest(t, mem)
	mustAppend(t, l, fixture.IdempotentSpec(0, 0, 1))
	if err := errors.Join(l.ApplyRetention(later), mem.SetModTime(l.segments.active().path, later)); err != nil {
		t.Fatal(err)
	}
	mem.KillProcess()
	l = openTest(t, mem, func(o *Options) { o.Wall = func() time.Time { return later } })
	if err := l.ApplyRetention(fixture.BaseTime.Add(25 * time.Hour)); err != nil || l.ProducerCount() != 0 {
		t.Errorf("%d producers, %v", l.ProducerCount(), err)
	}
}

func TestDroppedOffsetStaysBelowEveryRemainingProducer(t *testing.T) {
	mem := fixture.NewDisk(1)
	l := openTest(t, mem)
	for id := range int64(6) {
		mustAppend(t, l, fixture.BatchSpec{Idempotent: true, PID: id + 1})
	}
	l.IdleProducerSet().Drop(func(id, _ int64) bool { return id != 4 })
	mem.KillProcess()
	if got := openTest(t, mem).IdleProducerSet().DroppedBelowOffset(); got != 3 {
		t.Errorf("forgotten below %d, but the producer of offset 3 is the oldest that stays", got)
	}
}
