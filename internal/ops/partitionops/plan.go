package partitionops

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/fault"
)

// BrokerPlace is a broker that may hold replicas.
type BrokerPlace struct {
	ID   int32
	Rack string
}

// ReplicaMove is a partition whose replicas change.
type ReplicaMove struct {
	ops.TopicPartition
	From, To []int32
	Status   string
}

// Moved returns the brokers that must copy the partition.
func (m ReplicaMove) Moved() []int32 {
	return slices.DeleteFunc(slices.Clone(m.To), func(b int32) bool { return slices.Contains(m.From, b) })
}

// Planner places replicas. It moves as little as it can: replicas stay where they are allowed to be.
type Planner struct {
	brokers  []BrokerPlace
	rack     map[int32]string
	replicas map[int32]int // replicas that each broker has, with the plan carried out so far
	leaders  map[int32]int // partitions that each broker is the preferred leader of
}

func NewPlanner(brokers []BrokerPlace, rows []PartitionRow) *Planner {
	p := &Planner{brokers: brokers, rack: map[int32]string{}, replicas: map[int32]int{}, leaders: map[int32]int{}}
	for _, b := range brokers {
		p.rack[b.ID] = b.Rack
	}
	for _, r := range rows {
		p.count(r.Replicas, 1)
	}
	return p
}

func (p *Planner) count(replicas []int32, by int) {
	for i, b := range replicas {
		p.replicas[b] += by
		if i == 0 {
			p.leaders[b] += by
		}
	}
}

// Place assigns a partition to size of the allowed brokers.
func (p *Planner) Place(r PartitionRow, allowed func(int32) bool, size int) []int32 {
	p.count(r.Replicas, -1)
	var out []int32
	for _, b := range r.Replicas {
		if allowed(b) {
			out = append(out, b)
		}
	}
	for len(out) > size { // drop the replica on the fullest broker first, and the leader last
		drop := len(out) - 1
		for i := len(out) - 1; i > 0; i-- {
			if p.replicas[out[i]] > p.replicas[out[drop]] {
				drop = i
			}
		}
		out = slices.Delete(out, drop, drop+1)
	}
	for len(out) < size {
		b, ok := p.best(out, allowed)
		if !ok {
			break
		}
		out = append(out, b)
	}
	p.count(out, 1)
	return out
}

// best chooses the broker for one more replica. It prefers an unused rack, then fewer replicas.
func (p *Planner) best(have []int32, allowed func(int32) bool) (int32, bool) {
	best, found := int32(0), false
	for _, b := range p.brokers {
		if !allowed(b.ID) || slices.Contains(have, b.ID) {
			continue
		}
		if !found || p.better(b.ID, best, have) {
			best, found = b.ID, true
		}
	}
	return best, found
}

func (p *Planner) better(a, b int32, have []int32) bool {
	taken := func(id int32) int {
		n := 0
		for _, h := range have {
			if p.rack[h] == p.rack[id] && p.rack[id] != "" {
				n++
			}
		}
		return n
	}
	return cmp.Or(cmp.Compare(taken(a), taken(b)), cmp.Compare(p.replicas[a], p.replicas[b]), cmp.Compare(p.leaders[a], p.leaders[b]),
		cmp.Compare(a, b)) < 0
}

// Even moves replicas from the fullest to the emptiest brokers until they differ by one at most,
// and then changes the order of replicas so that the preferred leaders are spread as evenly.
func (p *Planner) Even(rows []PartitionRow) {
	for range len(rows) * len(p.brokers) {
		if !p.moveOne(rows) {
			break
		}
	}
	for range len(rows) * len(p.brokers) {
		if !p.leadOne(rows) {
			break
		}
	}
}

func (p *Planner) moveOne(rows []PartitionRow) bool {
	ids := p.sorted(p.replicas)
	for i := len(ids) - 1; i > 0; i-- {
		full := ids[i]
		for _, empty := range ids[:i] {
			if p.replicas[full]-p.replicas[empty] < 2 {
				break
			}
			for j := range rows {
				r := &rows[j]
				at := slices.Index(r.Replicas, full)
				if at < 0 || slices.Contains(r.Replicas, empty) || p.crowds(r.Replicas, full, empty) {
					continue
				}
				p.count(r.Replicas, -1)
				r.Replicas = slices.Clone(r.Replicas)
				r.Replicas[at] = empty
				p.count(r.Replicas, 1)
				return true
			}
		}
	}
	return false
}

// crowds says whether the move would put two replicas into a rack that now has one.
func (p *Planner) crowds(replicas []int32, from, to int32) bool {
	if p.rack[to] == "" || p.rack[to] == p.rack[from] {
		return false
	}
	return slices.ContainsFunc(replicas, func(b int32) bool { return b != from && p.rack[b] == p.rack[to] })
}

func (p *Planner) leadOne(rows []PartitionRow) bool {
	ids := p.sorted(p.leaders)
	for i := len(ids) - 1; i > 0; i-- {
		for _, few := range ids[:i] {
			if p.leaders[ids[i]]-p.leaders[few] < 2 {
				break
			}
			for j := range rows {
				r := &rows[j]
				at := slices.Index(r.Replicas, few)
				if at <= 0 || r.Replicas[0] != ids[i] {
					continue
				}
				p.count(r.Replicas, -1)
				r.Replicas = slices.Clone(r.Replicas)
				r.Replicas[0], r.Replicas[at] = r.Replicas[at], r.Replicas[0]
				p.count(r.Replicas, 1)
				return true
			}
		}
	}
	return false
}

// sorted returns the brokers in ascending order of their counts.
func (p *Planner) sorted(have map[int32]int) []int32 {
	var ids []int32
	for _, b := range p.brokers {
		ids = append(ids, b.ID)
	}
	slices.SortFunc(ids, func(a, b int32) int { return cmp.Or(cmp.Compare(have[a], have[b]), cmp.Compare(a, b)) })
	return ids
}

// Balance formats the counts by broker: "replicas 52/31/39, leaders 10/20/11".
func (p *Planner) Balance() string {
	var replicas, leaders []string
	for _, b := range p.brokers {
		replicas, leaders = append(replicas, fmt.Sprint(p.replicas[b.ID])), append(leaders, fmt.Sprint(p.leaders[b.ID]))
	}
	return "replicas " + strings.Join(replicas, "/") + ", leaders " + strings.Join(leaders, "/")
}

// PlanMoves places each partition; size 0 keeps the number of replicas.
func PlanMoves(p *Planner, chosen []PartitionRow, allowed func(int32) bool, size int) ([]ReplicaMove, error) {
	var moves []ReplicaMove
	for _, r := range chosen {
		want := cmp.Or(size, len(r.Target()))
		to := p.Place(PartitionRow{Replicas: r.Target()}, allowed, want)
		if len(to) < want {
			return nil, &fault.Error{
				Kind:   fault.Precondition,
				Text:   fmt.Sprintf("%s-%d: %d replicas do not fit on %d brokers", r.Topic, r.Partition, want, len(to)),
				Advice: "allow more brokers, or fewer replicas with -r",
			}
		}
		moves = AppendMove(moves, r, to)
	}
	return moves, nil
}

// AfterMoves returns the partitions as they will be when the running reassignments are complete. Plans start from there.
func AfterMoves(rows []PartitionRow) []PartitionRow {
	out := make([]PartitionRow, len(rows))
	for i, r := range rows {
		out[i] = PartitionRow{TopicPartition: r.TopicPartition, Replicas: r.Target()}
	}
	return out
}

// AppendMove adds a move unless the partition is already there. One that is still on its way is
// added, so that a repeated command waits for it.
func AppendMove(moves []ReplicaMove, r PartitionRow, to []int32) []ReplicaMove {
	if !r.Moving() && slices.Equal(to, r.Replicas) {
		return moves
	}
	return append(moves, ReplicaMove{r.TopicPartition, r.Origin(), to, "planned"})
}
