package consumer

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
)

var (
	seeds = flag.Int("seeds", 300, "how many seeds TestSimulation runs")
	first = flag.Int("first", 1, "the first seed")
	trace = flag.Bool("events", false, "log every answer")
)

const (
	simStep      = 100 * time.Millisecond
	simSession   = 3 * time.Second
	simRebalance = 8 * time.Second
)

// TestSimulation runs clients of both protocols against one group. Clients crash, stall, restart
// with the other protocol and lose responses. The log rejects and delays writes, and the
// coordinator fails over. The invariants are:
//  1. Two members with live sessions never own the same partition.
//  2. A commit of an earlier owner never follows that of a later one, and every acknowledged commit
//     and epoch is in the log.
//  3. After the faults, every subscribed partition gets an owner that subscribes to it.
//  4. The log then describes the same group as the coordinator's memory.
func TestSimulation(t *testing.T) {
	settings := config.ParseGroup(config.Layers{})
	settings.Consumer.SessionTimeout, settings.Consumer.HeartbeatInterval = simSession, 500*time.Millisecond
	seen := map[string]int{}
	for seed := *first; seed < *first+*seeds; seed++ {
		w := &world{fixture: newFixture(t, settings), seed: seed, rnd: rand.New(rand.NewPCG(uint64(seed), 0)), seen: seen}
		w.run()
	}
	t.Log(*seeds, "seeds:", seen)
	for _, event := range []string{"failover", "refused write", "upgrade", "downgrade", "late commit", "commit"} {
		if seen[event] == 0 && *seeds >= 100 {
			t.Errorf("no seed had a %s", event)
		}
	}
}

type world struct {
	*fixture
	seed    int
	rnd     *rand.Rand
	seen    map[string]int
	clients []*client
	faulty  bool
	stalled time.Duration // the log commits nothing until then
	serial  int64
	favored protocol // most clients restart with it, so that the group changes its type
}

func (w *world) fatalf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("-first=%d -seeds=1 -events: at %v: %s", w.seed, w.now.Mono, fmt.Sprintf(format, args...))
}

// fault is true once in n times while faults are on.
func (w *world) fault(name string, n int) bool {
	if !w.faulty || w.rnd.IntN(n) != 0 {
		return false
	}
	w.seen[name]++
	if *trace {
		w.t.Log(w.now.Mono, name)
	}
	return true
}

func (w *world) upTo(d time.Duration) time.Duration {
	return w.now.Mono + time.Duration(w.rnd.Int64N(int64(d)))
}

func (w *world) run() {
	w.grow("a", 1+w.rnd.IntN(6))
	w.faulty, w.favored = true, protocol(w.rnd.IntN(3))
	w.settings.Consumer.AssignmentIntervalSet = w.rnd.IntN(2) == 0
	for i := range 2 + w.rnd.IntN(4) {
		instance := ""
		if w.rnd.IntN(3) == 0 {
			instance = fmt.Sprint("instance", i)
		}
		w.clients = append(w.clients, w.newClient(instance))
	}
	for range 100 + w.rnd.IntN(300) {
		w.step()
	}
	w.faulty = false
	for end, calm := w.now.Mono+time.Minute, w.now.Mono; w.now.Mono < calm+simSession+time.Second; w.step() {
		if problem := w.unsettled(); problem != "" {
			if calm = w.now.Mono; calm > end {
				w.fatalf("%s in a %v group", problem, w.g.Type())
			}
		}
	}
	w.drain()
	if live, loaded := describe(w.g), describe(w.load()); live != loaded {
		w.fatalf("the coordinator has\n%s\nand the log\n%s", live, loaded)
	}
	newest := map[group.TopicPartition]int64{}
	for _, r := range w.log {
		if o, ok := r.(*group.OffsetRecord); ok {
			tp := group.TopicPartition{Topic: o.Topic, Partition: o.Partition}
			if o.Offset.Offset < newest[tp] {
				w.fatalf("the offset of %v went back from %d to %d", tp, newest[tp], o.Offset.Offset)
			}
			newest[tp] = o.Offset.Offset
		}
	}
}

func (w *world) storedEpoch(member string) int32 {
	for _, r := range slices.Backward(w.log) {
		if k, ok := r.(*group.MembershipRecord); ok && k.RecordKey == (group.RecordKey{Type: typeCurrent, Name: member}) {
			return codec.NewValueReader(k.Value).Int32()
		}
	}
	return 0
}

func describe(g *group.Group) string {
	m, err := g.MembershipAs(group.TypeConsumer)
	if err != nil {
		return err.Error()
	}
	c := m.(*Group)
	return fmt.Sprint(c.Epoch, c.TargetEpoch, c.State(), c.PreferredAssignor(), c.Describe())
}

func (w *world) step() {
	typ, members := w.g.Type(), w.g.MemberCount()
	w.advance(simStep)
	switch {
	case w.fault("failover", 80):
		for _, d := range w.flight[:w.rnd.IntN(len(w.flight)+1)] {
			w.log = append(w.log, d.Records...)
		}
		w.failOver()
	case w.fault("stalled log", 80):
		w.stalled = w.upTo(2 * time.Second)
	case w.fault("new partitions", 150):
		w.grow([]string{"a", "b"}[w.rnd.IntN(2)], 1+w.rnd.IntN(2))
	case w.fault("rollout", 100):
		w.favored = protocol(w.rnd.IntN(3))
	case len(w.flight) > 0 && w.fault("overdue write", 20):
		w.take(w.g.OnWriteTimedOut(w.now, w.flight[0].Write, errUnavailable))
	}
	for _, i := range w.rnd.Perm(len(w.clients)) {
		c := w.clients[i]
		if w.fault("restart", 100) {
			c.stop(!w.fault("crash", 3))
			w.clients[i] = w.newClient(c.instance)
		} else {
			c.step()
		}
		w.stepLog()
	}
	if members > 0 && typ != w.g.Type() {
		w.seen[map[group.Type]string{group.TypeClassic: "upgrade", group.TypeConsumer: "downgrade"}[typ]]++
	}
}

func (w *world) stepLog() {
	for len(w.jobs) > 0 && w.rnd.IntN(2) == 0 {
		w.finishJob()
	}
	for len(w.queue) > 0 && w.rnd.IntN(4) > 0 {
		if w.fault("refused write", 50) {
			w.rejectWrite()
		} else {
			w.flight = append(w.flight, shift(&w.queue))
		}
	}
	for len(w.flight) > 0 && w.now.Mono >= w.stalled && w.rnd.IntN(4) > 0 {
		w.commitWrite()
	}
}

func (w *world) unsettled() string {
	for t := range w.im.Topics() {
		subscribes := func(c *client) bool { return slices.Contains(c.topics, t.Name) }
		for p := range int32(len(t.Partitions)) {
			i := slices.IndexFunc(w.clients, func(c *client) bool { return c.reading() && c.owned.Has(t.ID, p) })
			if i < 0 && slices.ContainsFunc(w.clients, subscribes) || i >= 0 && !subscribes(w.clients[i]) {
				return fmt.Sprintf("%s-%d is with client %d", t.Name, p, i)
			}
		}
	}
	modern := slices.ContainsFunc(w.clients, func(c *client) bool { return c.protocol == incremental })
	if w.g.State() != group.Stable || w.g.MemberCount() != len(w.clients) || modern != (w.g.Type() == group.TypeConsumer) {
		return fmt.Sprintf("%v with %d of %d members", w.g.State(), w.g.MemberCount(), len(w.clients))
	}
	return ""
}
