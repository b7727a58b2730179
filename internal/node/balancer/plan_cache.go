package balancer

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/placement"
)

const (
	// minCachedPartitions is the number of partitions from which planning takes a noticeable time.
	// A smaller cluster gets a new plan for every request.
	minCachedPartitions = 10_000
	// maxPlanAge bounds the effect of the changes that planInputs ignores: changes in traffic, and
	// changes in partition sizes that leave the brokers' totals the same.
	maxPlanAge = 10 * time.Minute
	// A size has changed materially if it differs by more than one part in tolerance. The finding
	// "unbalanced" begins at one part in eight.
	tolerance = 50
)

// planCache provides the rebalance plan that every health check asks for. Planning takes seconds in
// a large cluster, so the last plan is reused until its inputs change materially. No replica is
// reassigned based on this plan: kctl and automatic balancing make their own.
type planCache struct {
	mu      sync.Mutex // held while planning, so that concurrent requests share one plan
	summary *placement.Summary
	inputs  planInputs
	at      time.Time
}

// plan summarizes the plan for a request in which no broker leaves. The result is shared.
func (a *planCache) plan(r placement.PlanRequest, now time.Time) *placement.Summary {
	inputs := inputsOf(r)
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(r.Partitions) < minCachedPartitions || now.Sub(a.at) > maxPlanAge || !a.inputs.similarTo(inputs) {
		plan, _ := placement.NewPlan(r) // no broker leaves, so everything fits
		a.summary, a.inputs, a.at = new(plan.Summary), inputs, now
	}
	return a.summary
}

// planInputs condenses a placement.PlanRequest.
type planInputs struct {
	brokers   []placement.Broker
	placement uint64          // a hash of the replica lists, and of which sizes are unknown
	bytes     map[int32]int64 // the size of each broker's replicas
}

var placementSeed = maphash.MakeSeed()

func inputsOf(r placement.PlanRequest) planInputs {
	in := planInputs{brokers: r.Brokers, bytes: map[int32]int64{}}
	var h maphash.Hash
	h.SetSeed(placementSeed)
	for _, p := range r.Partitions {
		maphash.WriteComparable(&h, p.Topic)
		maphash.WriteComparable(&h, p.Bytes == placement.UnknownSize)
		for _, id := range p.Replicas {
			maphash.WriteComparable(&h, id)
			in.bytes[id] += max(0, p.Bytes)
		}
	}
	in.placement = h.Sum64()
	return in
}

// similarTo reports whether the inputs differ only by small changes of sizes.
func (in planInputs) similarTo(other planInputs) bool {
	near := func(a, b, scale int64) bool { return max(a-b, b-a) <= scale/tolerance }
	return in.placement == other.placement &&
		maps.EqualFunc(in.bytes, other.bytes, func(a, b int64) bool { return near(a, b, a) }) &&
		slices.EqualFunc(in.brokers, other.brokers, func(a, b placement.Broker) bool {
			if !near(a.Used, b.Used, a.Capacity) || !near(a.Capacity, b.Capacity, a.Capacity) {
				return false
			}
			b.Used, b.Capacity = a.Used, a.Capacity
			return a == b
		})
}
