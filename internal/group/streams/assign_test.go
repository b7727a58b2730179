package streams

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func reassign(counts map[string]int32, clients []ClientInfo, previous []taskRoles, standbys int) []taskRoles {
	members := make([]*candidate, len(clients))
	for i, c := range clients {
		members[i] = (&candidate{ClientInfo: c})
		if i < len(previous) {
			members[i].previous = previous[i]
		}
	}
	return assign(wordCount(), counts, members, standbys, []string{"zone"})
}

func TestAssignmentsAreBalancedSpreadAndSticky(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 0))
		counts, standbys := map[string]int32{"0": rng.Int32N(20), "1": rng.Int32N(20)}, rng.IntN(3)
		var clients []ClientInfo
		var targets []taskRoles
		for range 8 {
			p := rng.IntN(6)
			clients = append(clients, ClientInfo{ProcessID: fmt.Sprint(p), Tags: []KeyValue{{"zone", fmt.Sprint(p % 3)}}})
			targets = reassign(counts, clients, targets, standbys)
			if problem := checkTargets(counts, clients, targets, standbys); problem != "" {
				t.Fatalf("seed %d: %s in %v", seed, problem, targets)
			}
			for i, again := range reassign(counts, clients, targets, standbys) {
				if !assignmentOf(again).Active.Equal(assignmentOf(targets[i]).Active) {
					t.Fatalf("seed %d: active tasks move without a change", seed)
				}
			}
		}
	}
}

func checkTargets(counts map[string]int32, clients []ClientInfo, targets []taskRoles, standbys int) string {
	var all, stateful []int
	processes, zones := map[string]bool{}, map[string]bool{}
	for i, c := range targets {
		all, stateful = append(all, len(c[inputRole("0")])+len(c[inputRole("1")])), append(stateful, len(c[inputRole("1")]))
		processes[clients[i].ProcessID], zones[clients[i].tag("zone")] = true, true
	}
	if slices.Max(all)-slices.Min(all) > 1 || slices.Max(stateful)-slices.Min(stateful) > 1 {
		return "unbalanced active tasks"
	}
	for id, replicas := range map[string]int{"0": 1, "1": min(standbys+1, len(processes))} {
		for p := range counts[id] {
			active, held, inProcesses, inZones := 0, 0, map[string]bool{}, map[string]bool{}
			for i, c := range targets {
				if c.Has(inputRole(id), p) {
					active++
				}
				if c.Has(stateRole(id), p) {
					held, inProcesses[clients[i].ProcessID], inZones[clients[i].tag("zone")] = held+1, true, true
				}
			}
			if active != 1 || held != replicas || len(inProcesses) != replicas || len(inZones) != min(replicas, len(zones)) {
				return fmt.Sprintf("task %s_%d has %d active of %d copies in %v, zones %v", id, p, active, held, inProcesses, inZones)
			}
		}
	}
	return ""
}

func TestTasksAreAssignedToProcessesWithLocalState(t *testing.T) {
	clients := []ClientInfo{{ProcessID: "A"}, {ProcessID: "B", Offsets: []TaskOffset{{Task{"1", 2}, 5}}}, {ProcessID: "C"}}
	targets := reassign(map[string]int32{"1": 3}, clients, []taskRoles{2: {stateRole("1"): {0}}}, 0)
	for i, want := range []string{" 1_1", " 1_2", " 1_0"} {
		if got := show(assignmentOf(targets[i]).Active); got != want {
			t.Errorf("member %d has%s, want%s", i, got, want)
		}
	}
}
