package sim

import (
	"flag"
	"io"
	"math/bits"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
)

var traceZones = flag.Bool("trace-zones", false, "print a trace of the simulations with zones")

// zones is a world that has only the faults that its test injects, and whose progress is checked
// during those faults. replica.lag.time.max.ms has its default, so it is too long to resolve any of
// them in time.
type zones struct {
	*World
	t    *testing.T
	acks map[part][]acknowledgement
}

type acknowledgement struct{ at, took time.Duration }

// newZones starts one broker for each letter of racks, and lets the cluster settle. When the test
// ends, the world is healed and all its records are checked.
func newZones(t *testing.T, seed uint64, racks string, topics ...TopicOptions) *zones {
	return newZonesWithLag(t, seed, racks, 30*time.Second, topics...)
}

// newZonesWithLag is newZones with another replica.lag.time.max.ms.
func newZonesWithLag(t *testing.T, seed uint64, racks string, lag time.Duration, topics ...TopicOptions) *zones {
	if topics == nil {
		topics = []TopicOptions{{Partitions: len(racks), Replicas: 3, MinInsync: 2}}
	}
	var traceOut io.Writer
	if *traceZones {
		traceOut = os.Stdout
	}
	z := &zones{t: t, acks: map[part][]acknowledgement{}, World: newWorld(Options{
		Seed: seed, Brokers: len(racks), Racks: racks, Topics: topics, MaxLag: lag,
		FetchBytes: 1 << 14, SegmentBytes: 1 << 20, AcksAll: true, ProduceInterval: 150 * time.Millisecond,
	}, traceOut)}
	z.onAck = func(p part, took time.Duration) { z.acks[p] = append(z.acks[p], acknowledgement{z.now, took}) }
	z.begin()
	for _, p := range z.parts {
		writer := newProducer(z.World, []part{p})
		z.producers = append(z.producers, writer)
		writer.run()
	}
	z.wait(z.between(7*time.Second, 8*time.Second))
	t.Cleanup(func() {
		if !t.Failed() {
			z.runClients(z.now)
			z.wait(0)
		}
		*z = zones{} // package testing keeps this function until the parent test ends
	})
	return z
}

func (z *zones) wait(d time.Duration) {
	z.t.Helper()
	z.run(z.now + d)
	if z.failure != nil {
		z.t.Fatal(z.failure)
	}
}

func (z *zones) partition(p part) *metadata.Partition {
	t, _ := z.newestImage().TopicByID(p.topic)
	return &t.Partitions[p.index]
}

func (z *zones) impairmentState() *impairment.State { return z.raft.leader.impaired() }

// links calls f for each direction between the brokers of a set and the others.
func (z *zones) links(in func(*node) bool, f func(link)) {
	for _, a := range z.nodes {
		for _, b := range z.nodes {
			if in(a) != in(b) {
				f(link{a.host, b.host})
			}
		}
	}
}

func (z *zones) linked(a, b *node) bool {
	return a.up && b.up && z.net.canConnect(a.host, b.host) && z.net.canConnect(b.host, a.host)
}

// writable reports whether some brokers that all reach each other hold a majority of the voters,
// and min.insync.replicas replicas of p. If with is not nil, it must be one of them.
func (z *zones) writable(p part, with *node) bool {
	var voters, replicas uint
	reach := make([]uint, len(z.nodes))
	for i, a := range z.nodes {
		for j, b := range z.nodes {
			if z.linked(a, b) {
				reach[i] |= 1 << j
			}
		}
		if a.voter {
			voters |= 1 << i
		}
		if slices.Contains(z.partition(p).Replicas, a.id) {
			replicas |= 1 << i
		}
	}
	for set := range uint(1) << len(z.nodes) {
		ok := 2*bits.OnesCount(set&voters) > bits.OnesCount(voters) &&
			bits.OnesCount(set&replicas) >= z.topicOf(p).MinInsync && (with == nil || set>>(with.host-1)&1 == 1)
		for i := range reach {
			ok = ok && (set>>i&1 == 0 || set&reach[i] == set)
		}
		if ok {
			return true
		}
	}
	return false
}

// stalled lists the partitions that have acknowledged nothing in the last span.
func (z *zones) stalled(span time.Duration) []part {
	return slices.DeleteFunc(slices.Clone(z.parts), func(p part) bool {
		return z.acks[p][len(z.acks[p])-1].at > z.now-span
	})
}

// requireWritesWithin requires that, after the bound, all writable partitions accept writes again.
func (z *zones) requireWritesWithin(bound time.Duration, excused func(part) bool) {
	z.t.Helper()
	z.wait(bound)
	for _, p := range z.stalled(2 * time.Second) {
		if z.writable(p, nil) && (excused == nil || !excused(p)) {
			z.t.Fatalf("%s-%d takes no writes: %+v", p.name, p.index, z.partition(p))
		}
	}
}

// requireStable requires that for a span no controller, leader or working ISR changes, and no
// further producer stalls.
func (z *zones) requireStable(span time.Duration) {
	z.t.Helper()
	term, stalled, before := z.raft.term, z.stalled(2*time.Second), map[part]*metadata.Partition{}
	for _, p := range z.parts {
		before[p] = z.partition(p)
	}
	z.requireWritesWithin(span, func(p part) bool { return slices.Contains(stalled, p) })
	if z.raft.term != term {
		z.t.Fatalf("the controller has changed %d times", z.raft.term-term)
	}
	for _, p := range z.parts {
		if now := z.partition(p); now.PartitionEpoch != before[p].PartitionEpoch && !slices.Contains(stalled, p) {
			z.t.Fatalf("%s-%d has changed from %+v to %+v", p.name, p.index, before[p], now)
		}
	}
}

// recover ends the faults, and waits until the cluster is back in its original state.
func (z *zones) recover() {
	z.t.Helper()
	z.heal()
	z.await(time.Minute, "a cluster that has taken all brokers back", func() bool {
		moved := func(p part) bool { return z.partition(p).Leader != z.partition(p).Replicas[0] }
		return z.inSync() && z.raft.leader != nil && z.impairmentState().AllHealthy() && !slices.ContainsFunc(z.parts, moved)
	})
	z.requireWritesWithin(5*time.Second, nil)
}

// medianWrite runs for a span, and returns the median time of its writes.
func (z *zones) medianWrite(span time.Duration) time.Duration {
	z.wait(span)
	var times []time.Duration
	for _, acks := range z.acks {
		for _, a := range acks {
			if a.at > z.now-span {
				times = append(times, a.took)
			}
		}
	}
	slices.Sort(times)
	return times[len(times)/2]
}
