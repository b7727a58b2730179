package controller

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// threeRacks returns a cluster in which broker n is in rack n%3, with topics of three replicas.
func threeRacks(t testing.TB, brokers, topics, partitions int) View {
	v := View{Image: metadata.EmptyImage(), Self: 1}
	v.PeerDefaults.Static = map[metadata.BrokerID]map[string]string{}
	for id := metadata.BrokerID(1); int(id) <= brokers; id++ {
		b := metadata.Broker{ID: id, Incarnation: uuid.UUID{byte(id)}, Rack: fmt.Sprint(id % 3)}
		v = applied(t, v, metadata.RegisterBroker{Broker: b})
		v.PeerDefaults.Static[id] = map[string]string{}
	}
	random := rand.New(rand.NewPCG(1, 1))
	for i := range topics {
		v = applied(t, v, metadata.CreateTopic{
			Name: fmt.Sprint("t", i), ID: uuid.UUID{1, byte(i >> 8), byte(i)},
			Partitions: v.placeReplicas(0, partitions, 3, 2, random.Uint64()),
		})
	}
	return v
}

func applied(t testing.TB, v View, c metadata.Command) View {
	t.Helper()
	var err error
	if v.Image, _, err = v.Image.Apply(v.Image.Index()+1, c); err != nil {
		t.Fatal(err)
	}
	return v
}

func silentDecisions(v View, ids ...metadata.BrokerID) (decisions []FenceDecision) {
	for _, id := range ids {
		decisions = append(decisions, FenceDecision{v.member(id), FenceReasonUnresponsive})
	}
	return decisions
}

// fenceRack fences rack 0, and counts the topics that the commands have copied.
func fenceRack(t testing.TB, v View) (after View, copied int) {
	var rack []FenceDecision
	for id := metadata.BrokerID(3); int(id) <= len(v.Image.Brokers()); id += 3 {
		rack = append(rack, silentDecisions(v, id)...)
	}
	apply := func(c metadata.Command) {
		im, d, err := v.Image.Apply(v.Image.Index()+1, c)
		if err != nil {
			t.Fatal(err)
		}
		v.Image, copied = im, copied+len(d.Topics)
	}
	fences, rest := v.FenceBrokers(rack)
	for _, c := range fences {
		apply(c)
	}
	for changes := range slices.Chunk(rest, 1000) {
		apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: changes})
	}
	return v, copied
}

func TestFencingARackCopiesEachTopicOnce(t *testing.T) {
	const topics = 10
	want := threeRacks(t, 12, topics, 20)
	got, copied := fenceRack(t, want)
	if copied != topics {
		t.Errorf("%d topics were copied %d times", topics, copied)
	}
	for _, id := range []metadata.BrokerID{3, 6, 9, 12} {
		c, _ := want.FenceBroker(id)
		want = applied(t, want, c)
	}
	if got.Image.Checksum() != want.Image.Checksum() {
		t.Error("the metadata differs from that after fencing the brokers one by one")
	}
}

func TestFenceAllSkipsStaleDecisions(t *testing.T) {
	v := threeRacks(t, 9, 1, 9)
	decisions := silentDecisions(v, 3, 6, 9)
	decisions[0].Member.Incarnation[1]++
	c, _ := v.FenceBroker(6)
	v = applied(t, v, c)
	want, _ := v.FenceBroker(9)
	if fences, rest := v.FenceBrokers(decisions); !reflect.DeepEqual(fences, []metadata.FenceBroker{want}) || len(rest) > 0 {
		t.Errorf("got %+v and %+v, want only the command that fences broker 9", fences, rest)
	}
}

func TestOnlyOtherBrokersOfOneRackAreFencedTogether(t *testing.T) {
	v := placementView(t, "aaba--b", ".......")
	want := [][]FenceDecision{
		silentDecisions(v, 2, 4), silentDecisions(v, 3, 7),
		silentDecisions(v, 5), silentDecisions(v, 6), silentDecisions(v, 1),
	}
	if got := v.GroupFenceDecisions(silentDecisions(v, 2, 3, 4, 5, 6, 7, 1)); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// unreachableState is the impairment state for a broker with a closed port. Its links to all other
// brokers are listed too.
func unreachableState(v View, id metadata.BrokerID) impairment.State {
	s := impaired(impairment.CauseUnreachable, id)
	s.Controller = 1
	for _, b := range v.Image.Brokers() {
		if b.ID != id {
			s.Links = append(s.Links, impairment.Link{A: min(id, b.ID), B: max(id, b.ID), Cause: impairment.CauseUnreachable})
		}
	}
	return s
}

// Evaluating a partition allocates, so the allocations bound the number of evaluated partitions.
func TestAvoidImpairedSkipsPartitionsOnHealthyBrokers(t *testing.T) {
	const partitions = 1000
	v := threeRacks(t, 6, 1, partitions)
	v = applied(t, v, metadata.RegisterBroker{Broker: metadata.Broker{ID: 7, Incarnation: uuid.UUID{7}}})
	v.Impaired = unreachableState(v, 7)
	if n := testing.AllocsPerRun(1, func() { v.AvoidImpairedBrokers() }); n > partitions/10 {
		t.Errorf("%.0f allocations for %d partitions without a replica on the impaired broker", n, partitions)
	}
}

func TestAvoidImpairedSkipsNoPartitionThatNeedsAChange(t *testing.T) {
	v, random := threeRacks(t, 9, 1, 36), rand.New(rand.NewPCG(1, 1))
	topic, _ := v.Image.Topic("t0")
	causes := []impairment.Cause{
		impairment.CauseUnreachable, impairment.CausePacketLoss, impairment.CauseMetadataUnwritable,
		impairment.CauseLogDirUnwritable, impairment.CauseMetadataBehind,
	}
	for range 200 {
		v.Impaired = impairment.State{Controller: 1}
		for a := metadata.BrokerID(1); a <= 9; a++ {
			if random.IntN(9) == 0 {
				v.Impaired.Brokers = append(v.Impaired.Brokers, impairment.Broker{ID: a, Cause: causes[random.IntN(5)]})
			}
			for b := a + 1; b <= 9; b++ {
				if random.IntN(12) == 0 {
					v.Impaired.Links = append(v.Impaired.Links, impairment.Link{A: a, B: b, Cause: causes[random.IntN(2)]})
				}
			}
		}
		var want []metadata.PartitionChange
		for i := range topic.Partitions {
			if c, ok := v.avoidImpaired(topic, int32(i)); ok {
				want = append(want, c)
			}
		}
		if got := v.AvoidImpairedBrokers(); !reflect.DeepEqual(got, want) {
			t.Fatalf("%s: %d changes, want %d", v.Impaired.Summary(), len(got), len(want))
		}
	}
}

// Every partition of this cluster needs a change, so the changes count the visited partitions.
func TestAvoidImpairedVisitsOnlyTopicsWhoseInputsChanged(t *testing.T) {
	const topics, partitions = 5, 3
	settled := threeRacks(t, 3, topics, partitions)
	settled.Impaired = impaired(impairment.CauseMetadataUnwritable, 2)
	with := func(c metadata.Command) func(*View) { return func(v *View) { *v = applied(t, *v, c) } }
	setMinISR := func(r metadata.Resource) func(*View) {
		return with(metadata.SetConfigs{Resource: r, Set: map[string]string{"min.insync.replicas": "2"}})
	}
	for name, c := range map[string]struct {
		change func(*View)
		topics int
	}{
		"unrelated metadata": {with(metadata.SyncTxns{}), 0},
		"a new topic": {with(metadata.CreateTopic{
			Name: "new", ID: uuid.UUID{2}, Partitions: slices.Repeat([][]metadata.BrokerID{{1, 2, 3}}, partitions),
		}), 1},
		"a topic setting":   {setMinISR(metadata.Resource{Type: metadata.ResourceTopic, Name: "t0"}), 1},
		"a cluster default": {setMinISR(metadata.Resource{Type: metadata.ResourceBroker}), topics},
		"a broker":          {with(metadata.DrainBroker{ID: 2, Incarnation: uuid.UUID{2}, Draining: true}), topics},
		"the verdict":       {func(v *View) { v.Impaired = impaired(impairment.CauseMetadataUnwritable, 3) }, topics},
		"the controller":    {func(v *View) { v.Impaired.Controller = 3 }, topics},
	} {
		v := settled
		c.change(&v)
		if n := len(v.AvoidImpairedBrokersSince(settled)); n != c.topics*partitions {
			t.Errorf("%s: %d partitions were visited, want %d", name, n, c.topics*partitions)
		}
	}
}

// maxLoadPercent returns the highest replica count of a broker, in percent of the average in its rack.
func maxLoadPercent(v View) (percent float64) {
	load, replicas, brokers := v.replicasPerBroker(), map[string]int{}, map[string]int{}
	for _, b := range v.Image.Brokers() {
		replicas[b.Rack] += load[b.ID]
		brokers[b.Rack]++
	}
	for _, b := range v.Image.Brokers() {
		percent = max(percent, float64(100*load[b.ID]*brokers[b.Rack])/float64(replicas[b.Rack]))
	}
	return percent
}

func TestRacksOfUnequalSizeAreFilledEvenly(t *testing.T) {
	for _, brokers := range []int{8, 11, 20} {
		if percent := maxLoadPercent(threeRacks(t, brokers, 200, 20)); percent > 106 {
			t.Errorf("%d brokers: the fullest has %.0f%% of its rack's average", brokers, percent)
		}
	}
}

// When a broker fails, the second replicas take over its partitions.
func TestSuccessorsOfABrokerAreSpreadOverTheOtherRacks(t *testing.T) {
	for _, brokers := range []int{6, 8, 9, 11, 20} {
		topic, _ := threeRacks(t, brokers, 1, 4*brokers*brokers).Image.Topic("t0")
		successors := map[metadata.BrokerID]map[metadata.BrokerID]bool{}
		for _, p := range topic.Partitions {
			if successors[p.Leader] == nil {
				successors[p.Leader] = map[metadata.BrokerID]bool{}
			}
			successors[p.Leader][p.Replicas[1]] = true
		}
		for id, of := range successors {
			if len(of) < brokers/2 {
				t.Errorf("%d brokers: broker %d has only %d successors", brokers, id, len(of))
			}
		}
	}
}

// BenchmarkScalePlacement places 200 topics of 20 partitions, and then 200,000 partitions.
func BenchmarkScalePlacement(b *testing.B) {
	for _, c := range [][2]int{{8, 200}, {11, 200}, {20, 200}, {50, 200}, {99, 200}, {100, 200}, {99, 1e4}, {100, 1e4}} {
		b.Run(fmt.Sprintf("brokers=%d/topics=%d", c[0], c[1]), func(b *testing.B) {
			var v View
			for b.Loop() {
				v = threeRacks(b, c[0], c[1], 20)
			}
			b.ReportMetric(maxLoadPercent(v), "%-of-rack-average")
		})
	}
}

// BenchmarkScaleFailures measures decisions for 200,000 partitions on 99 brokers.
func BenchmarkScaleFailures(b *testing.B) {
	v := threeRacks(b, 99, 10_000, 20)
	b.Run("fence-and-apply-rack", func(b *testing.B) {
		for b.Loop() {
			fenceRack(b, v)
		}
	})
	v.Impaired = unreachableState(v, 50)
	b.Run("avoid-impaired-broker", func(b *testing.B) {
		for b.Loop() {
			v.AvoidImpairedBrokers()
		}
	})
	v = applied(b, v, metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: v.AvoidImpairedBrokers()})
	b.Run("avoid-impaired-again", func(b *testing.B) {
		for b.Loop() {
			v.AvoidImpairedBrokersSince(v)
		}
	})
}
