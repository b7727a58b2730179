package placement

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

const mib = 1 << 20

// brokersIn returns open brokers numbered from 1. Each character of racks is a broker's rack, or -
// for none.
func brokersIn(racks string) (all []Broker) {
	for i, rack := range racks {
		all = append(all, Broker{ID: int32(i + 1), Role: RoleAcceptsReplicas})
		if rack != '-' {
			all[i].Rack = string(rack)
		}
	}
	return all
}

// topicOn assigns a topic round-robin to the brokers 1 to n, as topic creation does.
func topicOn(n int, name string, partitions, factor int, size func() int64) (all []Partition) {
	for i := range partitions {
		p := Partition{Topic: name, Index: int32(i), Bytes: size()}
		for j := range factor {
			step := 0
			if j > 0 {
				step = 1 + (i/n+j-1)%(n-1)
			}
			p.Replicas = append(p.Replicas, int32((i+step)%n+1))
		}
		all = append(all, p)
	}
	return all
}

func each(size int64) func() int64 { return func() int64 { return size } }

type fataler interface {
	Helper()
	Fatalf(string, ...any)
}

// planAndApply returns the plan, and the request with the plan applied.
func planAndApply(t fataler, r PlanRequest) (Plan, PlanRequest) {
	t.Helper()
	plan, err := NewPlan(r)
	if err != nil {
		t.Fatalf("%v", err)
	}
	r.Brokers, r.Partitions = slices.Clone(r.Brokers), slices.Clone(r.Partitions)
	moves := plan.Reassignments
	for i := range r.Partitions {
		if p := &r.Partitions[i]; len(moves) > 0 && moves[0].Topic == p.Topic && moves[0].Index == p.Index {
			p.Replicas, moves = moves[0].To, moves[1:]
		}
	}
	for i, b := range r.Brokers {
		share := plan.Brokers[slices.IndexFunc(plan.Brokers, func(s BrokerSummary) bool { return s.Broker == b.ID })]
		r.Brokers[i].Used += share.After.Bytes - share.Before.Bytes
	}
	return plan, r
}

// maxSpread returns the largest difference in the number of a topic's replicas, or leaders, between
// two of the brokers.
func maxSpread(r PlanRequest, leaders bool, among func(Broker) bool) (diff int) {
	counts := map[string]map[int32]int{}
	for _, p := range r.Partitions {
		if counts[p.Topic] == nil {
			counts[p.Topic] = map[int32]int{}
		}
		for i, id := range p.Replicas {
			counts[p.Topic][id] += oneIf(i == 0 || !leaders)
		}
	}
	for _, count := range counts {
		all := []int{}
		for _, b := range r.Brokers {
			if among(b) {
				all = append(all, count[b.ID])
			}
		}
		if len(all) > 0 {
			diff = max(diff, slices.Max(all)-slices.Min(all))
		}
	}
	return diff
}

func isOpen(b Broker) bool { return b.Role == RoleAcceptsReplicas }

func racksOf(r PlanRequest, ids []int32) int {
	racks := map[string]bool{}
	for _, id := range ids {
		if rack := r.Brokers[id-1].Rack; rack != "" {
			racks[rack] = true
		} else {
			racks[fmt.Sprint(id)] = true
		}
	}
	return len(racks)
}

// imbalancePercent returns by how many percent the fullest broker exceeds the emptiest.
func imbalancePercent(plan Plan) float64 {
	var all []int64
	for _, b := range plan.Brokers {
		all = append(all, b.After.Bytes)
	}
	return 100 * float64(slices.Max(all)-slices.Min(all)) / float64(slices.Min(all))
}

// minBytesToMove returns how many bytes the brokers below the average need in order to reach it.
func minBytesToMove(plan Plan) (bytes int64) {
	var total int64
	for _, b := range plan.Brokers {
		total += b.Before.Bytes
	}
	for _, b := range plan.Brokers {
		bytes += max(0, total/int64(len(plan.Brokers))-b.Before.Bytes)
	}
	return bytes
}

func TestNewBrokerGetsItsShareOfTheBusyTopic(t *testing.T) {
	r := PlanRequest{Brokers: brokersIn("----"), Goal: GoalEvenLoad, Partitions: slices.Concat(
		topicOn(3, "__consumer_offsets", 50, 3, each(0)), topicOn(3, "orders", 12, 3, each(mib)))}
	plan, after := planAndApply(t, r)
	if got := plan.Brokers[3].After; got.Bytes != 9*mib || plan.Bytes != 9*mib || got.Replicas < 46 || got.Leaders < 15 {
		t.Errorf("broker 4 gets %+v by copying %d bytes", got, plan.Bytes)
	}
	if maxSpread(after, false, isOpen) > 1 || maxSpread(after, true, isOpen) > 1 {
		t.Errorf("not spread: %+v", after.Partitions)
	}
}

// randomRequest returns a request with a random placement and random sizes.
func randomRequest(t *rapid.T) PlanRequest {
	racks := rapid.StringOfN(rapid.RuneFrom([]rune("abc-")), 1, 8, -1).Draw(t, "racks")
	if rapid.Bool().Draw(t, "no racks") {
		racks = "--------"[:len(racks)]
	}
	r, random := PlanRequest{Brokers: brokersIn(racks), Goal: GoalEvenLoad}, rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
	for topic := range rapid.IntRange(1, 8).Draw(t, "topics") {
		on := 1 + random.IntN(len(racks))
		factor, scale := 1+random.IntN(min(on, 4)), int64(1)<<random.IntN(34)
		traffic := random.Int64N(2) * random.Int64N(4*mib)
		for i := range 1 + random.IntN(1<<random.IntN(6)) {
			p := Partition{Topic: fmt.Sprint("t", topic), Index: int32(i), Bytes: random.Int64N(scale+1) - 1, Traffic: traffic}
			for _, b := range random.Perm(on)[:factor] {
				p.Replicas = append(p.Replicas, int32(b+1))
			}
			r.Partitions = append(r.Partitions, p)
		}
	}
	return r
}

func TestAnyClusterIsSpreadOverRacksAndBrokers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := randomRequest(t)
		plan, after := planAndApply(t, r)
		var all []int32
		for _, b := range r.Brokers {
			all = append(all, b.ID)
		}
		for i, p := range after.Partitions {
			n := len(r.Partitions[i].Replicas)
			if len(p.Replicas) != n || len(slices.Compact(slices.Sorted(slices.Values(p.Replicas)))) != n ||
				racksOf(r, p.Replicas) != min(n, racksOf(r, all)) {
				t.Fatalf("%v became %v", r.Partitions[i], p.Replicas)
			}
		}
		for _, rack := range []string{"", "a", "b", "c"} {
			if diff := maxSpread(after, false, func(b Broker) bool { return b.Rack == rack }); diff > 1 {
				t.Fatalf("replicas differ by %d in rack %q: %v", diff, rack, after.Partitions)
			}
		}
		if maxSpread(after, false, isOpen) <= 1 && maxSpread(after, true, isOpen) > 1 {
			t.Fatalf("replicas are even and leaders are not: %v", after.Partitions)
		}
		if again, _ := NewPlan(r); !reflect.DeepEqual(plan, again) {
			t.Fatalf("the same request gave another plan")
		}
		if second, _ := planAndApply(t, after); len(second.Reassignments) > 0 {
			t.Fatalf("a second plan moves %v", second.Reassignments)
		}
	})
}

// A plan never leaves a partition in fewer racks, and moves nothing that is fixed or on a closed
// broker.
func TestPlansRespectRolesDiskSpaceAndFixedPartitions(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := randomRequest(t)
		r.Goal, r.KeepRacks = Goal(rapid.IntRange(0, int(GoalEvenLoad)).Draw(t, "goal")), true
		for i := range r.Brokers {
			b := &r.Brokers[i]
			b.Role = rapid.SampledFrom([]BrokerRole{
				RoleAcceptsReplicas, RoleAcceptsReplicas, RoleAcceptsReplicas, RoleNoNewReplicas, RoleLeaving,
			}).Draw(t, "role")
			b.Capacity, b.Used = 100<<30, rapid.Int64Range(0, 100).Draw(t, "used")<<30
		}
		for i := range r.Partitions {
			r.Partitions[i].Fixed, r.Partitions[i].Avoid = i%7 == 3, []int32{int32(i % 11)}
		}
		plan, after := planAndApply(t, r)
		for i, p := range r.Partitions {
			now := after.Partitions[i].Replicas
			if len(now) != len(p.Replicas) || racksOf(r, now) < racksOf(r, p.Replicas) ||
				p.Fixed && !slices.Equal(now, p.Replicas) {
				t.Fatalf("%+v became %v", p, now)
			}
			for _, b := range r.Brokers {
				had, has := slices.Contains(p.Replicas, b.ID), slices.Contains(now, b.ID)
				if has && !had && (b.Role != RoleAcceptsReplicas || b.ID == p.Avoid[0]) || had && !has && b.Role == RoleNoNewReplicas ||
					had && !has && b.Role == RoleAcceptsReplicas && r.Goal == GoalRepair {
					t.Fatalf("%+v became %v with broker %+v", p, now, b)
				}
			}
		}
		for i, b := range plan.Brokers {
			if disk := after.Brokers[i]; b.After.Bytes > b.Before.Bytes && disk.Used > disk.Capacity {
				t.Fatalf("broker %d overflows", b.Broker)
			}
		}
	})
}

// grownCluster returns a cluster with topics of very different sizes on the first brokers. No
// partition is so large that it alone decides the balance.
func grownCluster(random *rand.Rand, racks string, old int) PlanRequest {
	r := PlanRequest{Brokers: brokersIn(racks), Goal: GoalEvenLoad, Partitions: topicOn(old, "__consumer_offsets", 50, 3, each(0))}
	for topic := range 4 + random.IntN(12) {
		partitions, scale := 1+random.IntN(24), int64(mib)<<random.IntN(10)
		if topic == 0 {
			partitions, scale = 4*len(racks)+random.IntN(20), 1024*mib
		}
		size := func() int64 { return scale/2 + random.Int64N(scale) }
		r.Partitions = append(r.Partitions, topicOn(old, fmt.Sprint("t", topic), partitions, 3, size)...)
	}
	return r
}

func TestAddingBrokersBalancesBytesWithLittleDataMovement(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		racks := []string{"-----", "----", "abcabc", "---------"}[seed%4]
		plan, after := planAndApply(t, grownCluster(random, racks, 3))
		replicas, leaders, apart := maxSpread(after, false, isOpen), maxSpread(after, true, isOpen), imbalancePercent(plan)
		if moved := float64(plan.Bytes) / float64(minBytesToMove(plan)); replicas > 1 || leaders > 1 || apart > 15 || moved > 1.2 {
			t.Errorf("seed %d: replicas differ by %d, leaders by %d, bytes by %.1f %%; %.2f times the necessary bytes move",
				seed, replicas, leaders, apart, moved)
		}
		for i := range after.Partitions { // producers keep writing
			after.Partitions[i].Bytes += random.Int64N(after.Partitions[i].Bytes/25 + 1)
		}
		if second, _ := planAndApply(t, after); len(second.Reassignments) > 0 {
			t.Errorf("seed %d: a second plan moves %v", seed, second.Reassignments)
		}
	}
}

func TestEvacuationReassignsOnlyTheLeavingBrokersReplicas(t *testing.T) {
	for seed := range uint64(20) {
		_, r := planAndApply(t, grownCluster(rand.New(rand.NewPCG(seed, 0)), "-----", 3))
		r.Goal, r.Brokers[1].Role = GoalRepair, RoleLeaving
		plan, _ := planAndApply(t, r)
		gone := plan.Brokers[1]
		plan.Brokers = slices.Delete(plan.Brokers, 1, 2)
		if gone.After != (Load{}) || plan.Bytes != gone.Before.Bytes || imbalancePercent(plan) > 15 {
			t.Errorf("seed %d: %+v leaves bytes %.1f %% apart", seed, gone, imbalancePercent(plan))
		}
	}
}

func TestSmallPlans(t *testing.T) {
	one := func(factor int, replicas ...int32) []Partition {
		return []Partition{{Topic: "t", Replicas: replicas, ReplicationFactor: factor}}
	}
	for _, c := range []struct {
		name, racks string
		leaving     int
		keepRacks   bool
		partitions  []Partition
		want        []int32
	}{
		{"a new replica goes to another rack", "aab", 0, false, one(2, 1), []int32{1, 3}},
		{"the leader stays when replicas go", "---", 0, false, one(1, 2, 1, 3), []int32{2}},
		{"the rack's other broker takes over", "abab", 2, false, one(0, 1, 2), []int32{1, 4}},
		{"a rack may be given up", "aba", 2, false, one(0, 1, 2), []int32{1, 3}},
		{"unless racks are kept", "aba", 2, true, one(0, 1, 2), []int32{1, 2}},
	} {
		r := PlanRequest{Brokers: brokersIn(c.racks), Partitions: c.partitions, KeepRacks: c.keepRacks}
		if c.leaving > 0 {
			r.Brokers[c.leaving-1].Role = RoleLeaving
		}
		if _, after := planAndApply(t, r); !slices.Equal(after.Partitions[0].Replicas, c.want) {
			t.Errorf("%s: %v, want %v", c.name, after.Partitions[0].Replicas, c.want)
		}
	}
	_, err := NewPlan(PlanRequest{Brokers: brokersIn("--"), Partitions: one(3, 1)})
	if !errors.As(err, new(*TooFewBrokersError)) || err.Error() != "t-0: cannot place 3 replicas on 2 brokers" {
		t.Error(err)
	}
}

// singlePartitionTopics returns topics that have one partition with one replica on broker 1.
func singlePartitionTopics(n int, size int64) (all []Partition) {
	for i := range n {
		all = append(all, Partition{Topic: fmt.Sprint("t", i), Replicas: []int32{1}, Bytes: size})
	}
	return all
}

func TestEmptyTopicsAreBalancedByReplicaCount(t *testing.T) {
	plan, _ := planAndApply(t, PlanRequest{Brokers: brokersIn("---"), Partitions: singlePartitionTopics(100, 0), Goal: GoalEvenLoad})
	for _, b := range plan.Brokers {
		if b.After.Replicas < 33 || b.After.Replicas > 34 {
			t.Errorf("%+v", b)
		}
	}
}

func TestUnknownSizeIsEstimated(t *testing.T) {
	r := PlanRequest{Brokers: brokersIn("--"), Partitions: topicOn(1, "t", 4, 1, each(UnknownSize)), Goal: GoalEvenLoad}
	r.Partitions[0].Bytes = mib
	if plan, _ := planAndApply(t, r); plan.Bytes != 2*mib || plan.Estimated != 3 {
		t.Errorf("%+v", plan.Summary)
	}
}

func TestTrafficIsBalancedWithoutUnbalancingBytes(t *testing.T) {
	r := PlanRequest{Brokers: brokersIn("--"), Partitions: singlePartitionTopics(8, 100*mib), Goal: GoalEvenLoad}
	for i := range 4 {
		r.Partitions[i].Traffic, r.Partitions[4+i].Replicas = 10*mib, []int32{2}
	}
	plan, after := planAndApply(t, r)
	var second int64
	for _, p := range after.Partitions {
		second += p.Traffic * int64(p.Replicas[0]-1)
	}
	if second != 20*mib || imbalancePercent(plan) != 0 {
		t.Errorf("broker 2 takes %d bytes per second: %v", second, plan.Reassignments)
	}
}

func TestBusyLeadersAreSpreadAndStayWhenTrafficStops(t *testing.T) {
	r := PlanRequest{Brokers: brokersIn("--"), Partitions: singlePartitionTopics(8, mib), Goal: GoalEvenLoad}
	for i := range 4 {
		r.Partitions[i].Traffic, r.Partitions[i].Replicas, r.Partitions[4+i].Replicas = mib, []int32{1, 2}, []int32{2, 1}
	}
	_, after := planAndApply(t, r)
	second := 0
	for i := range 4 {
		second += int(after.Partitions[i].Replicas[0] - 1)
		after.Partitions[i].Traffic = 0
	}
	if calm, _ := planAndApply(t, after); second != 2 || len(calm.Reassignments) > 0 {
		t.Errorf("broker 2 leads %d busy partitions; without traffic %v would move", second, calm.Reassignments)
	}
}

func TestReplicasLeaveFullDiskAndDoNotReturn(t *testing.T) {
	r := PlanRequest{Brokers: brokersIn("---"), Partitions: topicOn(3, "t", 30, 2, each(mib)), Goal: GoalFreeFullDisks}
	for i, used := range []int64{84, 30, 30} {
		r.Brokers[i].Capacity, r.Brokers[i].Used = 100*mib, used*mib
	}
	if plan, _ := planAndApply(t, r); len(plan.Reassignments) > 0 {
		t.Errorf("at 84 %%: %v", plan.Reassignments)
	}
	r.Brokers[0].Used = 88 * mib
	plan, after := planAndApply(t, r)
	if plan.Bytes != 8*mib || after.Brokers[0].Used != 80*mib {
		t.Errorf("at 88 %%: %+v", plan.Summary)
	}
	after.Goal = GoalEvenLoad
	if plan, _ = planAndApply(t, after); plan.Bytes > 0 {
		t.Errorf("afterwards: %v", plan.Reassignments)
	}
}

func TestDurationIsThatOfTheBusiestBroker(t *testing.T) {
	s := Summary{Brokers: []BrokerSummary{{Out: 300}, {In: 200}, {In: 100, Traffic: 10}}}
	if d, ok := EstimateDuration(s, 100); d != 3*time.Second || !ok {
		t.Error(d, ok)
	}
	if d, ok := EstimateDuration(s, 10); d != 30*time.Second || ok {
		t.Error("producers that are as fast as the throttle:", d, ok)
	}
}

// BenchmarkPlan plans 100,000 partitions with three replicas. On one core of an AMD EPYC, a plan
// takes 0.2 to 1 s, for 5 or 50 brokers and 1 to 100,000 topics.
func BenchmarkPlan(b *testing.B) {
	const thirty = "abcabcabcabcabcabcabcabcabcabc"
	for _, c := range []struct {
		racks       string
		old, topics int
	}{
		{"-----", 3, 1},
		{"-----", 3, 1000},
		{"-----", 3, 100_000},
		{"abcab", 3, 1000},
		{strings.Repeat("-", 50), 30, 1},
		{strings.Repeat("-", 50), 30, 100_000},
		{thirty + thirty[:20], 30, 1},
		{thirty + thirty[:20], 30, 1000},
		{thirty + thirty[:20], 30, 100_000},
	} {
		b.Run(fmt.Sprintf("%s_%d_to_%d_brokers_%d_topics", c.racks[:3], c.old, len(c.racks), c.topics), func(b *testing.B) {
			r, random := PlanRequest{Brokers: brokersIn(c.racks), Goal: GoalEvenLoad}, rand.New(rand.NewPCG(1, 0))
			for topic := range c.topics {
				scale := int64(mib) << random.IntN(12)
				parts := topicOn(c.old, fmt.Sprint("t", topic), 100_000/c.topics, 3, func() int64 { return random.Int64N(scale) })
				for _, p := range parts {
					for i, id := range p.Replicas {
						p.Replicas[i] = (id+int32(topic))%int32(c.old) + 1
					}
				}
				r.Partitions = append(r.Partitions, parts...)
			}
			var plan Plan
			for b.Loop() {
				plan, _ = NewPlan(r)
			}
			b.ReportMetric(imbalancePercent(plan), "%apart")
			b.ReportMetric(float64(plan.Bytes)/float64(minBytesToMove(plan)), "moved/necessary")
		})
	}
}
