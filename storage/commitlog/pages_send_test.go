package commitlog

import (
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// send reads the batch at an offset as a fetch does.
func (r *pagesRig) send(reader uint64, offset int64) {
	s, err := r.l.Read(ReadOptions{From: offset, Before: noLimit, MaxBytes: 1 << 20, Reader: reader})
	if err == nil {
		_, err = s.WriteTo(io.Discard)
	}
	if s.Release(); err != nil {
		r.t.Error(err)
	}
}

func TestReplaysGiveWayToReadersAtTheTail(t *testing.T) {
	const perMiB = 100 * time.Millisecond
	for name, c := range map[string]struct {
		readers    []uint64 // each reads 4 MiB
		cached     bool
		tailAge    time.Duration
		appended   int // MiB, after a reader's first
		chargedMiB time.Duration
	}{
		"one replay":                {readers: []uint64{1}, chargedMiB: 4},
		"replays share the rate":    {readers: []uint64{1, 2, 3}, chargedMiB: 12},
		"nobody is at the tail":     {readers: []uint64{1}, tailAge: tailFor},
		"the clock was set back":    {readers: []uint64{1}, tailAge: -time.Hour},
		"records from the cache":    {readers: []uint64{1}, cached: true},
		"a follower":                {readers: []uint64{0}},
		"growth of the log is free": {readers: []uint64{1}, appended: 1, chargedMiB: 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newPagesRig(t, 64)
				r.l.dir().cache.Replays.SetRate(int64(time.Second / perMiB << 20))
				r.write(20)
				r.evicted[1+lookAhead>>20], r.evicted[lookAhead>>20] = !c.cached, !c.cached
				r.send(9, 19)
				r.now = r.now.Add(c.tailAge)
				began := time.Now()
				var running sync.WaitGroup
				for _, reader := range c.readers {
					running.Go(func() {
						r.send(reader, 0)
						r.append(c.appended)
						for offset := range int64(3) {
							r.send(reader, 1+offset)
						}
					})
				}
				running.Wait()
				if took, want := time.Since(began), c.chargedMiB*perMiB; (took - want).Abs() > want/100 {
					t.Errorf("took %v, want %v", took, want)
				}
			})
		})
	}
}
