package health

import (
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// large is a snapshot of healthy brokers in three racks, with topics of ten partitions. Each
// partition has a replica in every rack.
func large(brokers, partitions int) *Snapshot {
	s := healthySnapshot()
	node := s.Nodes[1]
	s.Live, s.Brokers, s.Topics, s.Partitions.Total = nil, nil, nil, partitions
	for id := int32(1); id <= int32(brokers); id++ {
		s.Live = append(s.Live, Listener{Broker: id, Host: "kafka.example"})
		s.Brokers = append(s.Brokers, kctlmsg.Broker{ID: id, State: "alive", Rack: fmt.Sprint("rack-", id%3)})
		node.ID = id
		s.Nodes[id] = node
	}
	for i := range partitions / 10 {
		t := Topic{Name: fmt.Sprintf("topic-%06d", i), MinISR: 2, CleanupPolicy: "delete"}
		for p := range 10 {
			on := func(replica int) int32 { return int32((i*10+p+replica)%brokers + 1) }
			replicas := []int32{on(0), on(1), on(2)}
			t.Partitions = append(t.Partitions,
				Partition{Index: int32(p), Leader: on(0), Replicas: replicas, ISR: slices.Clone(replicas)})
		}
		s.Topics = append(s.Topics, t)
	}
	return s
}

// fence takes down the brokers for which the function returns true.
func fence(s *Snapshot, down func(id int32) bool) {
	s.Live = slices.DeleteFunc(s.Live, func(l Listener) bool { return down(l.Broker) })
	for i, b := range s.Brokers {
		if down(b.ID) {
			s.Brokers[i].State = "fenced"
			delete(s.Nodes, b.ID)
		}
	}
	for _, t := range s.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			p.ISR, p.Leader = slices.DeleteFunc(p.ISR, down), -1
			if len(p.ISR) > 0 {
				p.Leader = p.ISR[0]
			}
		}
	}
}

// allocatedBytes returns the memory that a check allocates.
func allocatedBytes(s *Snapshot, check func(*Snapshot) []Finding) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	check(s)
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestLeaderlessCheckDoesNotScanClusterPerTopic(t *testing.T) {
	const topics = 200
	s := large(99, topics*10)
	for _, topic := range s.Topics {
		topic.Partitions[0] = Partition{Leader: -1, Replicas: []int32{99}}
	}
	fence(s, func(id int32) bool { return id == 99 })
	if bytes := allocatedBytes(s, leaderless) / topics; bytes > 10_000 {
		t.Errorf("the check allocates %d bytes for each leaderless topic", bytes)
	}
}

func TestRackCheckAllocatesNothingPerPartition(t *testing.T) {
	const partitions = 2000
	s := large(6, partitions)
	if n := testing.AllocsPerRun(1, func() { rackShared(s) }); n > partitions/10 {
		t.Errorf("%v allocations for %d partitions", n, partitions)
	}
}

// BenchmarkScaleHealthCheck runs the checks on a snapshot of 99 brokers and 200,000 partitions, and
// prepares the findings as the console's overview does.
func BenchmarkScaleHealthCheck(b *testing.B) {
	for _, c := range []struct {
		name string
		down func(id int32) bool
	}{
		{"healthy", func(int32) bool { return false }},
		{"rack-down", func(id int32) bool { return id%3 == 0 }},
		{"leaderless", func(id int32) bool { return id > 90 }},
	} {
		s := large(99, 200_000)
		fence(s, c.down)
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				RunAllChecks(s)
			}
		})
		b.Run(c.name+"-overview", func(b *testing.B) {
			r := RunAllChecks(s)
			for b.Loop() {
				MergeFindings(r.MergeQuickCheckFindings(QuickCheck(s.Cluster, s.Taken)))
			}
		})
	}
}
