package kctlapi

import (
	"sync"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// growthWindow is a little below a minute, because the cluster view polls the broker once a minute.
const growthWindow = 55 * time.Second

// diskGrowth keeps three earlier readings of the log directories' free space, so that kctl doctor
// can estimate how fast a disk is filling without waiting for a second reading.
type diskGrowth struct {
	mu                   sync.Mutex
	oldest, older, newer diskReading
}

type diskReading struct {
	at     time.Time
	usable map[string]int64 // by path
}

// observe compares directories with a reading that is at least growthWindow old, if there is one.
// The growth is capped at the rate of the window before, because a single jump predicts nothing.
func (g *diskGrowth) observe(now time.Time, dirs []kctlmsg.LogDir) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if now.Sub(g.newer.at) >= growthWindow {
		g.oldest, g.older, g.newer = g.older, g.newer, diskReading{now, map[string]int64{}}
		for _, d := range dirs {
			g.newer.usable[d.Path] = d.Usable
		}
	}
	for i, d := range dirs {
		first, known := g.oldest.usable[d.Path]
		if before, ok := g.older.usable[d.Path]; ok && known {
			span := now.Sub(g.older.at)
			steady := float64(first-before) * span.Seconds() / g.older.at.Sub(g.oldest.at).Seconds()
			dirs[i].Grown, dirs[i].GrownInMs = min(before-d.Usable, int64(steady)), span.Milliseconds()
		}
	}
}
