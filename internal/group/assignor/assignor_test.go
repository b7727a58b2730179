package assignor

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/karstlog/karst/internal/util/uuid"
)

// makeTopics names the topics a, b, ...
func makeTopics(sizes ...int) (topics []Topic, all *Subscription) {
	all = &Subscription{}
	for i, n := range sizes {
		topics = append(topics, Topic{Name: string(rune('a' + i)), ID: uuid.UUID{byte(i)}, Racks: make([][]string, n)})
		all.Topics = append(all.Topics, topics[i].Name)
	}
	return topics, all
}

// reassign stores the new targets in the members. It returns their loads and how many partitions were taken from them.
func reassign(assign Func, topics []Topic, members []Member) (loads []int, revoked int) {
	loads = make([]int, len(members))
	for i, target := range assign(topics, members) {
		for range members[i].Previous.Minus(target).All() {
			revoked++
		}
		for range target.All() {
			loads[i]++
		}
		members[i].Previous = target
	}
	return loads, revoked
}

// The expected results are those of Apache Kafka 4.4, except for which member gets the extra
// partition in the last step of the uniform assignor.
func TestAssignmentsAsMembersJoinAndLeave(t *testing.T) {
	for name, want := range map[string][]string{
		"uniform": {"[0 1 2 3 4]", "[0 1 2][3 4]", "[0 1][3 4][2]", "[1 3 4][0 2]"},
		"range":   {"[0 1 2 3 4]", "[0 1 2][3 4]", "[0 1][2 3][4]", "[0 1 2][3 4]"},
	} {
		topics, all := makeTopics(5)
		m := []Member{{ID: "m1", Subscription: all}, {ID: "m2", Subscription: all}, {ID: "m3", Subscription: all}}
		for i, members := range [][]Member{m[:1], m[:2], m, m[1:]} {
			reassign(ByName[name], topics, members)
			got := ""
			for _, m := range members {
				got += fmt.Sprint(m.Previous[topics[0].ID])
			}
			if got != want[i] {
				t.Errorf("%s, step %d: got %s, want %s", name, i, got, want[i])
			}
		}
	}
}

func TestRackAwareAssignment(t *testing.T) {
	for name, assign := range ByName {
		topics, all := makeTopics(12)
		for p := range 12 {
			topics[0].Racks[p] = []string{fmt.Sprint(p % 3)}
		}
		var members []Member
		for i := range 6 {
			members = append(members, Member{ID: fmt.Sprint(i), Rack: fmt.Sprint(i / 2), Subscription: all})
			reassign(assign, topics, members)
		}
		for _, m := range members {
			if ps := m.Previous[topics[0].ID]; len(ps) != 2 || fmt.Sprint(ps[0]%3) != m.Rack || ps[0]%3 != ps[1]%3 {
				t.Errorf("%s: a member in rack %s has %v", name, m.Rack, ps)
			}
		}
	}
}

func TestAssignmentInvariantsHoldForRandomInput(t *testing.T) {
	for seed := range uint64(400) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		name, racks, mixed := []string{"uniform", "range"}[seed&1], seed&2 != 0, seed&4 != 0
		size := 1 + rnd.IntN(12)
		topics, all := makeTopics(size, size, 1+rnd.IntN(20))
		for _, topic := range topics {
			for p := range topic.Racks {
				topic.Racks[p] = []string{fmt.Sprint(rnd.IntN(4)), fmt.Sprint(rnd.IntN(4))}
			}
		}
		var members []Member
		for step := range 12 {
			m, joins := Member{ID: fmt.Sprint(rnd.Int()), Subscription: all}, len(members) < 2 || rnd.IntN(3) > 0
			if racks {
				m.Rack = fmt.Sprint(rnd.IntN(3))
			}
			if mixed {
				m.Subscription = &Subscription{Topics: [][]string{{"a", "b"}, {"c"}, all.Topics, {"missing"}}[rnd.IntN(4)]}
			}
			if joins {
				members = append(members, m)
			} else {
				members = members[1:]
			}
			loads, revoked := reassign(ByName[name], topics, members)
			problem := checkAssignment(name, topics, members, loads)
			if name == "uniform" && !racks && !mixed && revoked > 0 && (!joins || revoked != slices.Min(loads)) {
				problem = fmt.Sprint(revoked, " partitions moved")
			}
			if _, revoked := reassign(ByName[name], topics, members); revoked > 0 && (!racks || !mixed) {
				problem = "partitions moved without a change"
			}
			if problem != "" {
				t.Fatalf("seed %d, step %d, %s: %s", seed, step, name, problem)
			}
		}
	}
}

func checkAssignment(name string, topics []Topic, members []Member, loads []int) string {
	for _, t := range topics {
		var owned []int32
		subscribed := false
		for i, m := range members {
			mine := m.Previous[t.ID]
			owned, subscribed = append(owned, mine...), subscribed || m.Subscription.Has(t.Name)
			if len(mine) > 0 && !m.Subscription.Has(t.Name) {
				return "an owner does not subscribe"
			}
			if name == "range" && t.Name == "b" && !slices.Equal(mine, m.Previous[topics[0].ID]) {
				return "a and b are not aligned"
			}
			for j, other := range members {
				surplus := loads[i] - loads[j]
				if name == "range" {
					surplus = len(mine) - len(other.Previous[t.ID])
				}
				if len(mine) > 0 && other.Subscription.Has(t.Name) && surplus > 1 {
					return fmt.Sprint("uneven: ", loads)
				}
			}
		}
		slices.Sort(owned)
		if subscribed && (len(owned) != len(t.Racks) || len(slices.Compact(owned)) != len(t.Racks)) {
			return "a partition has no owner, or two"
		}
	}
	return ""
}

func BenchmarkJoinInGroupOf1000(b *testing.B) {
	for name, assign := range ByName {
		b.Run(name, func(b *testing.B) {
			topics, all := makeTopics(10_000)
			members := make([]Member, 1000)
			for p := range 10_000 {
				topics[0].Racks[p] = []string{fmt.Sprint(p % 3)}
				members[p/10] = Member{ID: fmt.Sprint(p / 10), Rack: fmt.Sprint(p % 4), Subscription: all}
			}
			reassign(assign, topics, members[1:])
			for b.Loop() {
				assign(topics, members)
			}
		})
	}
}
