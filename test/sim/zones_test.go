package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/internal/testkit"
)

const (
	zoneBound = 5 * time.Second
	cutBound  = 10 * time.Second
	// settleTime lets leaderships return to preferred brokers that were fenced for a moment.
	settleTime = 15 * time.Second
	// restTime is longer than replica.lag.time.max.ms, and than the first probations of an impaired
	// broker.
	restTime = 25 * time.Second
)

// Writes resume after partial network failures, and leaders then stay stable.
//
// Each of the three links works, loses the packets of one direction or both, or admits no
// connections in one direction. That makes 216 patterns, which cover every position of the
// controller.
func TestZonesWritesResumeAfterEveryLinkFailurePattern(t *testing.T) {
	for pattern := range 6 * 6 * 6 {
		if testing.Short() && pattern%13 != 4 {
			continue
		}
		t.Run(fmt.Sprint(pattern), func(t *testing.T) {
			t.Parallel()
			z := newZones(t, *first+uint64(pattern), "abc",
				TopicOptions{Partitions: 3, Replicas: 3, MinInsync: 2}, TopicOptions{Partitions: 3, Replicas: 3, MinInsync: 1})
			for i, kinds := 0, pattern; i < 3; i, kinds = i+1, kinds/6 {
				a := (z.raft.leader.host-1+i)%3 + 1
				z.breakLink(a, a%3+1, kinds%6)
			}
			z.requireWritesWithin(cutBound, nil)
			z.wait(settleTime)
			z.requireStable(restTime)
		})
	}
}

// Alone in the ISR, the leader could not be replaced, and no coordinator could end a transaction in
// its partition.
func TestZonesUnreachableLeaderDoesNotShrinkISRBeforeDetection(t *testing.T) {
	for i := range 6 {
		victim, lag := 1+i%3, []time.Duration{time.Second, 3 * time.Second}[i/3]
		z := newZonesWithLag(t, *first, "abc", lag, TopicOptions{Partitions: 3, Replicas: 3, MinInsync: 1})
		for _, n := range z.nodes {
			z.net.closed[link{n.host, victim}] = n.host != victim
		}
		z.requireWritesWithin(cutBound, nil)
		for _, p := range z.parts {
			if now := z.partition(p); z.nodeByID(now.Leader).host == victim {
				t.Errorf("broker %d still leads %s-%d: %+v", victim, p.name, p.index, now)
			}
		}
	}
}

func (z *zones) breakLink(a, b, kind int) {
	z.logf("link %d-%d: kind %d", a, b, kind)
	z.net.cut[link{a, b}], z.net.cut[link{b, a}] = kind == 1 || kind == 3, kind == 2 || kind == 3
	z.net.closed[link{a, b}], z.net.closed[link{b, a}] = kind == 4, kind == 5
}

func TestZonesWritesResumeAfterRandomLinkFailures(t *testing.T) {
	testkit.Slow(t)
	for seed := *first; seed < *first+uint64(*seeds/5); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			z := newZones(t, seed, []string{"aaabbbccc", "abcabc", "abcab", "abca", "abcabca", "aaaaa", "abcabcab"}[seed%7])
			for range 2 {
				z.breakSomeLinks()
				z.requireWritesWithin(cutBound, z.unreachableFromController)
				z.wait(settleTime)
				z.requireStable(restTime)
				z.recover()
			}
		})
	}
}

// breakSomeLinks breaks single links, those between two racks, or those of one broker.
func (z *zones) breakSomeLinks() {
	x, y := z.nodes[z.rng.IntN(len(z.nodes))], z.nodes[z.rng.IntN(len(z.nodes))]
	shape, kind, share := z.rng.IntN(4), 1+z.rng.IntN(5), z.rng.Float64()
	for _, a := range z.nodes {
		for _, b := range z.nodes {
			switch {
			case shape < 2 && a.host < b.host && z.chance(share/3):
				z.breakLink(a.host, b.host, 1+z.rng.IntN(5))
			case shape == 2 && a.rack == x.rack && b.rack == y.rack && a.rack != b.rack,
				shape == 3 && a == x && b != x && z.chance(2*share):
				z.breakLink(a.host, b.host, kind)
			}
		}
	}
}

// unreachableFromController reports whether p is in the one failure pattern that does not heal: the
// only controller has to reach the partition's replicas, and cannot. That is allowed only if no
// voter that the controller can reach would be a better controller.
func (z *zones) unreachableFromController(p part) bool {
	c := z.raft.leader
	reach := func(a *node) int {
		return len(slices.DeleteFunc(slices.Clone(z.nodes), func(b *node) bool { return !z.linked(a, b) }))
	}
	better := func(n *node) bool { return n.voter && z.linked(c, n) && z.raft.majority(n) && reach(n) > reach(c) }
	excused := c != nil && !z.writable(p, c) && !slices.ContainsFunc(z.nodes, better)
	if excused {
		z.t.Logf("%s-%d is beyond the reach of controller %d", p.name, p.index, c.id)
	}
	return excused
}

// The first five brokers bootstrap the quorum. Each outage is long enough for voters to be
// replaced.
func TestZonesSuccessiveOutagesAreTolerated(t *testing.T) {
	testkit.Slow(t)
	for i, racks := range []string{"abc", "aaabbbccc", "aaaabc"} {
		for _, killed := range []bool{true, false} {
			t.Run(fmt.Sprint(racks, "/killed=", killed), func(t *testing.T) {
				t.Parallel()
				z := newZones(t, *first+uint64(i), racks)
				for _, rack := range []string{"a", "c", "b", "a"} {
					z.links(func(n *node) bool { return n.rack == rack }, func(l link) { z.net.cut[l] = !killed })
					for _, n := range z.nodes {
						if n.rack == rack && killed {
							n.crash()
						}
					}
					z.wait(zoneBound + time.Second)
					if len(z.stalled(2*time.Second)) > 0 { // clients wait 1 s
						t.Fatalf("without rack %s, these take no writes: %v", rack, z.stalled(2*time.Second))
					}
					z.requireStable(65 * time.Second)
					z.recover()
				}
				if z.impairmentChanges > 0 {
					t.Error("a broker that was only away has counted as impaired")
				}
			})
		}
	}
}

func TestZonesSlowBrokerIsDetectedAvoidedAndReinstated(t *testing.T) {
	testkit.Slow(t)
	for _, racks := range []string{"abc", "aaabbbccc"} {
		for _, cause := range []impairment.Cause{impairment.CauseSlowDisk, impairment.CausePacketLoss} {
			t.Run(fmt.Sprint(racks, "/", cause), func(t *testing.T) {
				t.Parallel()
				z := newZones(t, *first, racks, TopicOptions{Partitions: len(racks), Replicas: 3, MinInsync: 2, Fsync: true})
				usual, slow := z.medianWrite(5*time.Second), z.raft.leader
				for range 2 { // the second time it is not the controller
					z.slowDown(cause, func(n *node) bool { return n == slow })
					z.wait(30 * time.Second)
					if b := z.impairmentState().Brokers; len(b) != 1 || b[0].ID != slow.id || b[0].Cause != cause {
						t.Fatalf("broker %d is slow, and the verdict is %+v", slow.id, z.impairmentState())
					}
					z.requireStable(restTime)
					if now := z.medianWrite(5 * time.Second); now > 2*usual || z.raft.leader == slow {
						t.Fatalf("a write takes %s instead of %s, under controller %d", now, usual, z.raft.leader.id)
					}
					z.recover()
				}
			})
		}
	}
}

func (z *zones) slowDown(cause impairment.Cause, which func(*node) bool) {
	for _, n := range z.nodes {
		if cause == impairment.CauseSlowDisk && which(n) {
			n.slowSync = 500 * time.Millisecond
		} else if which(n) {
			z.links(func(m *node) bool { return m == n }, func(l link) { z.net.drops[l] = 0.1 })
		}
	}
}

// The slow broker has left the ISRs, and must rejoin them immediately when another broker fails.
func TestZonesSlowBrokerRejoinsISRWhenAnotherFails(t *testing.T) {
	z := newZones(t, *first, "abc")
	z.nodes[0].slowSync = 200 * time.Millisecond
	z.wait(30 * time.Second)
	if z.inSync() {
		t.Fatal("the slow broker is still in the ISRs")
	}
	z.breakLink(1, 2, 4)
	z.breakLink(3, 2, 4)
	z.requireWritesWithin(cutBound, nil)
	z.wait(settleTime)
	z.requireStable(restTime)
}

func TestZonesDistanceAndUniformSlownessImpairNoBroker(t *testing.T) {
	testkit.Slow(t)
	all := func(*node) bool { return true }
	for name, burden := range map[string]func(*zones){
		"all disks": func(z *zones) { z.slowDown(impairment.CauseSlowDisk, all) },
		"all links": func(z *zones) { z.slowDown(impairment.CausePacketLoss, all) },
		"a far zone": func(z *zones) {
			z.links(func(n *node) bool { return n.rack == "b" }, func(l link) { z.net.delay[l] = 100 * time.Millisecond })
		},
	} {
		for _, racks := range []string{"abc", "aaabbbccc"} {
			t.Run(name+"/"+racks, func(t *testing.T) {
				t.Parallel()
				z := newZones(t, *first, racks)
				burden(z)
				z.requireStable(2 * time.Minute)
				if z.impairmentChanges > 0 {
					t.Errorf("%d verdicts, the last: %+v", z.impairmentChanges, z.impairmentState())
				}
			})
		}
	}
}
