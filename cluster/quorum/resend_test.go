package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestFollowerCatchesUpImmediatelyAfterAnyOutage(t *testing.T) {
	for _, bySnapshot := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			keepNoEntries := func(q *Quorum) { q.tune = func(c *raft.Config) { c.TrailingLogs = 1 } }
			tr := begin(t, quorumConfig{nodes: 3, pipes: true, tune: keepNoEntries})
			leader, away := tr.leader(), tr.followers()[0]
			for n, absence := range []time.Duration{6 * time.Second, 13 * time.Second, time.Minute} {
				tr.isolate(away.id, true)
				leader.create(t, 10*n, 10*n+10)
				if bySnapshot {
					if err := leader.node.Load().Snapshot().Error(); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(absence)
				tr.isolate(away.id, false)
				time.Sleep(time.Second)
				if have, want := away.Image().Index(), leader.Image().Index(); have != want {
					t.Fatalf("a second after an absence of %s, it is at %d of %d", absence, have, want)
				}
			}
		})
	}
}
