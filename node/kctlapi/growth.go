package kctlapi

import (
	"sync"
	"time"

	"github.com/karstlog/karst/protocol/private"
)

// growthWindow is a little below a minute, because the read model polls the broker once a minute.
const growthWindow = 55 * time.Second

// diskGrowth remembers two earlier readings of the log directories' sizes, so that kctl doctor can
// tell how fast a disk fills without waiting for a second reading.
type diskGrowth struct {
	mu           sync.Mutex
	older, newer diskReading
}

type diskReading struct {
	at     time.Time
	usable map[string]int64 // by path
}

// observe compares directories with a reading that is at least growthWindow old, if there is one.
func (g *diskGrowth) observe(now time.Time, dirs []private.Directory) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if now.Sub(g.newer.at) >= growthWindow {
		g.older, g.newer = g.newer, diskReading{now, map[string]int64{}}
		for _, d := range dirs {
			g.newer.usable[d.Path] = d.Usable
		}
	}
	for i, d := range dirs {
		if before, ok := g.older.usable[d.Path]; ok {
			dirs[i].Grown, dirs[i].GrownInMs = before-d.Usable, now.Sub(g.older.at).Milliseconds()
		}
	}
}
