package balancer

import (
	"fmt"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/placement"
)

// layout describes brokers in three racks, with topics of ten partitions of different sizes.
func layout(brokers, partitions int) placement.PlanRequest {
	r := placement.PlanRequest{Goal: placement.GoalEvenLoad}
	for id := range int32(brokers) {
		r.Brokers = append(r.Brokers, placement.Broker{
			ID: id, Rack: fmt.Sprint("rack-", id%3), Role: placement.RoleAcceptsReplicas, Capacity: 1 << 40, Used: 1 << 38,
		})
	}
	for i := range partitions {
		on := func(replica int) int32 { return int32((i + replica) % brokers) }
		r.Partitions = append(r.Partitions, placement.Partition{
			Topic: fmt.Sprint("topic-", i/10), Index: int32(i % 10), Replicas: []int32{on(0), on(1), on(2)},
			Bytes: int64(1+i/10%7) << 20,
		})
	}
	return r
}

func TestPlanOfLargeClusterIsCachedUntilInputsChange(t *testing.T) {
	grow := func(percent int64) func(*placement.PlanRequest) {
		return func(r *placement.PlanRequest) {
			for i := range r.Partitions {
				r.Partitions[i].Bytes += r.Partitions[i].Bytes * percent / 100
			}
		}
	}
	var a planCache
	r, now := layout(3, minCachedPartitions), time.Unix(1e9, 0)
	last := a.plan(r, now)
	for _, step := range []struct {
		name    string
		change  func(*placement.PlanRequest)
		replans bool
	}{
		{"no change", grow(0), false},
		{"1% more data", grow(1), false},
		{"a slightly fuller disk", func(r *placement.PlanRequest) { r.Brokers[0].Used += 1 << 30 }, false},
		{"growth that adds up to 3%", grow(2), true},
		{"a much fuller disk", func(r *placement.PlanRequest) { r.Brokers[0].Used += 1 << 37 }, true},
		{"a larger disk", func(r *placement.PlanRequest) { r.Brokers[0].Capacity *= 2 }, true},
		{"another rack", func(r *placement.PlanRequest) { r.Brokers[0].Rack = "other" }, true},
		{"another preferred leader", func(r *placement.PlanRequest) { r.Partitions[0].Replicas = []int32{1, 0, 2} }, true},
		{"an unknown size", func(r *placement.PlanRequest) { r.Partitions[0].Bytes = placement.UnknownSize }, true},
		{"a new broker", func(r *placement.PlanRequest) { r.Brokers = append(r.Brokers, placement.Broker{ID: 3}) }, true},
		{"an old plan", func(*placement.PlanRequest) { now = now.Add(maxPlanAge) }, true},
		{"a small cluster", func(r *placement.PlanRequest) { r.Partitions = r.Partitions[:10] }, true},
		{"no change in a small cluster", grow(0), true},
	} {
		r.Brokers = append([]placement.Broker(nil), r.Brokers...) // every request has its own list
		step.change(&r)
		now = now.Add(time.Second)
		plan := a.plan(r, now)
		if replanned := plan != last; replanned != step.replans {
			t.Errorf("%s: planned again: %t", step.name, replanned)
		}
		last = plan
	}
}

// BenchmarkScaleBalanceAdvice measures the rebalance plan of a health check with 99 brokers and
// 200,000 partitions, with and without an earlier plan to reuse.
func BenchmarkScaleBalanceAdvice(b *testing.B) {
	r, now := layout(99, 200_000), time.Now()
	var a planCache
	b.Run("first", func(b *testing.B) {
		for b.Loop() {
			a = planCache{}
			a.plan(r, now)
		}
	})
	b.Run("repeated", func(b *testing.B) {
		a.plan(r, now)
		for b.Loop() {
			a.plan(r, now)
		}
	})
}
