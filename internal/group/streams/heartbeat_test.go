package streams

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/group"
)

const allTasks = " active 0_0 0_1 1_0 1_1 standby"

func TestTasksChangeRolesWithoutClosingTheirState(t *testing.T) {
	r := newFixture(t)
	r.settings.Standbys = 1
	r.expect(join("a", "A"), "2"+allTasks)
	r.expect(join("b", "B"), "3 active standby 1_0")
	demoted := r.expect(nextHeartbeat("a", 2, nil), "2 active 0_0 1_0 standby 1_1")
	r.expect(nextHeartbeat("b", 3, nil), "3")
	r.expect(nextHeartbeat("a", 2, demoted.Assignment), "3")
	before := r.expect(nextHeartbeat("b", 3, nil), "3 active 0_1 1_1 standby 1_0").Directory
	const hosts = "[{{A 80} map[lines:[0] words:[0]] map[words:[1]]} {{B 80} map[lines:[1] words:[1]] map[words:[0]]}]"
	if got := fmt.Sprint(before.Hosts); got != hosts {
		t.Error(got)
	}
	r.expect(nextHeartbeat("a", -1, nil), "-1")
	r.failover()
	if after := r.expect(nextHeartbeat("b", 3, nil), "4"+allTasks).Directory; after.Epoch == before.Epoch || len(after.Hosts) != 1 {
		t.Errorf("directory: %v", after)
	}
}

func TestTasksAreNotAssignedUntilTopicsExist(t *testing.T) {
	r := newFixture(t)
	clear(r.topics)
	r.expect(join("a", "A"), "2 status 1 active standby")
	r.topics["lines"] = 2
	a := r.expect(nextHeartbeat("a", 2, nil), "3 status 3")
	if fmt.Sprint(a.TopicsToCreate) != "[{words 2 0 []} {counts 2 0 []}]" || r.g.State() != group.NotReady {
		t.Errorf("%v, to create: %v", r.g.State(), a.TopicsToCreate)
	}
	r.topics["words"], r.topics["counts"] = 2, 2
	r.expect(nextHeartbeat("a", 3, nil), "4"+allTasks)
	r.topics["counts"] = 3
	r.expect(nextHeartbeat("a", 4, nil), "4 status 2 active standby")
}

func TestFirstAssignmentWaitsForMoreMembers(t *testing.T) {
	r := newFixture(t)
	r.settings.InitialDelay = 3 * time.Second
	r.expect(join("a", "A"), "1 status 5 active standby")
	r.advance(time.Second)
	r.advance(r.expect(join("b", "B"), "1 status 5 active standby").Interval)
	r.expect(nextHeartbeat("b", 1, nil), "3 active 0_1 1_1 standby")
}

func TestShutdownLastsUntilTheGroupIsEmpty(t *testing.T) {
	r := newFixture(t)
	r.expect(join("a", "A"), "2"+allTasks)
	r.expect(join("b", "B"), "3 active standby")
	last := nextHeartbeat("b", -1, nil)
	last.Shutdown = true
	r.expect(last, "-1")
	r.expect(nextHeartbeat("a", 2, nil), "4 status 4")
	r.expect(nextHeartbeat("a", -1, nil), "-1")
	r.expect(join("c", "A"), "6"+allTasks)
}

func TestTopologyChangesOnlyInAnEmptyGroup(t *testing.T) {
	r := newFixture(t)
	r.expect(join("a", "A"), "2"+allTasks)
	next := join("b", "B")
	next.Topology.Subtopologies = next.Topology.Subtopologies[:1]
	if _, err := r.send(next); !errors.Is(err, group.ErrInvalidRequest) {
		t.Fatal(err)
	}
	r.advance(r.settings.SessionTimeout)
	r.expect(next, "4 active 0_0 0_1 standby")
}

func TestStaticMemberKeepsItsTasks(t *testing.T) {
	r := newFixture(t)
	static := func(h *HeartbeatRequest) *HeartbeatRequest { h.InstanceID = "one"; return h }
	r.expect(static(join("a", "A")), "2"+allTasks)
	r.expect(static(nextHeartbeat("a", -2, nil)), "-2")
	r.expect(static(join("b", "A")), "2"+allTasks)
}

func TestInvalidHeartbeatsDoNotChangeTheGroup(t *testing.T) {
	for want, spoil := range map[string]func(*HeartbeatRequest, []Subtopology){
		"member id is empty":                func(h *HeartbeatRequest, _ []Subtopology) { h.MemberID = "" },
		"invalid member epoch -3":           func(h *HeartbeatRequest, _ []Subtopology) { h.Epoch = -3 },
		"only a static member":              func(h *HeartbeatRequest, _ []Subtopology) { h.Epoch = -2 },
		"and only then":                     func(h *HeartbeatRequest, _ []Subtopology) { h.Epoch = 1 },
		"rebalance timeout":                 func(h *HeartbeatRequest, _ []Subtopology) { h.RebalanceTimeout = -1 },
		"empty task lists":                  func(h *HeartbeatRequest, _ []Subtopology) { h.Owned = nil },
		"epoch is negative":                 func(h *HeartbeatRequest, _ []Subtopology) { h.Topology.Epoch = -1 },
		"appears twice":                     func(_ *HeartbeatRequest, s []Subtopology) { s[1].ID = "0" },
		"not derived from any source topic": func(_ *HeartbeatRequest, s []Subtopology) { s[0].RepartitionSinks = nil },
		"reads no topic":                    func(_ *HeartbeatRequest, s []Subtopology) { s[1].RepartitionSources = nil },
		"of the changelog topic counts":     func(_ *HeartbeatRequest, s []Subtopology) { s[1].Changelogs[0].Partitions = 3 },
		"copartitions": func(_ *HeartbeatRequest, s []Subtopology) {
			s[0].Copartitions = []CopartitionGroup{{Sources: []int16{1}}}
		},
	} {
		r, h := newFixture(t), join("a", "A")
		spoil(h, h.Topology.Subtopologies)
		if _, err := r.send(h); !strings.Contains(fmt.Sprint(err), want) || !r.g.IsRemovable() {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestPartitionCountsOfInternalTopics(t *testing.T) {
	// A foreign-key join: each side repartitions to the other.
	side := func(id, source, sink, repartitioned string) Subtopology {
		return Subtopology{
			ID: id, Sources: []string{source}, RepartitionSinks: []string{sink}, RepartitionSources: []InternalTopic{{Name: repartitioned}},
			Changelogs: []InternalTopic{{Name: "log" + id}, {Name: source}}, Copartitions: []CopartitionGroup{{[]int16{0}, []int16{0}}},
		}
	}
	cycle := &Topology{Subtopologies: []Subtopology{side("0", "a", "to-b", "to-a"), side("1", "b", "to-a", "to-b")}}
	fixed := wordCount()
	fixed.Subtopologies[1].RepartitionSources[0].Partitions = 7
	for _, c := range []struct {
		topology *Topology
		topics   map[string]int32
		want     string
	}{
		{cycle, map[string]int32{"a": 3, "b": 5}, "map[a:3 b:5 log0:3 log1:5 to-a:3 to-b:5]"},
		{cycle, map[string]int32{"a": 4, "b": 5, "to-a": 3}, "a has 4, to-a has 3"},
		{fixed, map[string]int32{"lines": 2}, "map[counts:7 lines:2 words:7]"},
		{fixed, map[string]int32{"lines": 2, "words": 2}, "words has 2 partitions but needs 7"},
		{wordCount(), map[string]int32{"lines": 4, "words": 2, "counts": 2}, "map[counts:2 lines:4 words:2] <nil>"},
		{wordCount(), map[string]int32{"lines": 30_000}, "60000 tasks"},
	} {
		l := newLayout(c.topology, func(name string) int32 { return c.topics[name] })
		if got := fmt.Sprint(l.partitions, l.problem); !strings.Contains(got, c.want) {
			t.Errorf("%v: got %s, want %s", c.topics, got, c.want)
		}
	}
}
