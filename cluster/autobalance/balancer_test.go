package autobalance

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/internal/util/uuid"
)

const (
	mib      = 1 << 20
	interval = 3 // seconds
	deadFor  = 20
)

// simCluster simulates a cluster in which a new replica catches up in a second. It runs the
// controller's real decisions, and checks each command of the balancer.
type simCluster struct {
	t      *testing.T
	im     *metadata.Image
	auto   *Balancer
	now    time.Time
	died   map[metadata.BrokerID]time.Time
	racks  map[metadata.BrokerID]string
	other  map[metadata.BrokerID]int64 // bytes of other files on a disk of 10 GiB
	strays map[metadata.BrokerID]int64 // the part of other that stray logs use
	copied []string                    // "topic-partition>broker" of each replica that a reassignment has added

	stalled, storeDown, unconfirmed bool
	traffic                         int64
	silent                          metadata.BrokerID // the broker that reports no disk usage
}

// newSimCluster creates one broker for each character of racks, which is its rack or - for none,
// and topics with three replicas on the first three brokers. Those brokers are recorded as
// balanced.
func newSimCluster(t *testing.T, racks string) *simCluster {
	w := &simCluster{
		t: t, im: metadata.EmptyImage(), auto: &Balancer{}, now: time.Unix(1e9, 0),
		died: map[metadata.BrokerID]time.Time{}, racks: map[metadata.BrokerID]string{}, other: map[metadata.BrokerID]int64{},
	}
	for i, rack := range racks {
		w.racks[metadata.BrokerID(i+1)] = strings.Trim(string(rack), "-")
	}
	w.start(1, 2, 3)
	w.set("min.insync.replicas", "2")
	w.set("karst.balance.interval.ms", fmt.Sprint(interval*1000))
	w.set("karst.balance.dead.ms", fmt.Sprint(deadFor*1000))
	w.set("karst.balance.throttle.bytes", fmt.Sprint(10*mib))
	for i, name := range []string{"big", "small"} {
		c := metadata.CreateTopic{ID: uuid.UUID{byte(i + 1)}, Name: name}
		for p := range metadata.BrokerID(12) {
			c.Partitions = append(c.Partitions, []metadata.BrokerID{p%3 + 1, (p+1)%3 + 1, (p+2)%3 + 1})
		}
		w.apply(c)
	}
	w.advance(2 * interval)
	for id := 4; id <= len(racks); id++ {
		w.start(metadata.BrokerID(id))
	}
	return w
}

func (w *simCluster) view() controller.View { return controller.View{Image: w.im, Self: 1} }

func (w *simCluster) apply(cs ...metadata.Command) {
	w.t.Helper()
	for _, c := range cs {
		im, _, err := w.im.Apply(w.im.Index()+1, c)
		if err != nil {
			w.t.Fatalf("%+v: %v", c, err)
		}
		w.im = im
	}
}

func (w *simCluster) set(name, value string) {
	all := metadata.Resource{Type: metadata.ResourceBroker}
	w.apply(metadata.SetConfigs{Resource: all, Set: map[string]string{name: value}})
}

func (w *simCluster) start(ids ...metadata.BrokerID) {
	for _, id := range ids {
		w.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: id, Incarnation: uuid.UUID{byte(id)}, Rack: w.racks[id]}})
		delete(w.died, id)
	}
}

func (w *simCluster) kill(ids ...metadata.BrokerID) {
	for _, id := range ids {
		c, _ := w.view().FenceBroker(id)
		w.apply(c)
		w.died[id] = w.now
	}
}

func (w *simCluster) reassign(topic string, partition int32, to ...int32) {
	c, err := w.view().Reassign(controller.NewReassignment(topic, partition, to))
	if err != nil {
		w.t.Fatal(err)
	}
	w.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{c}})
}

func (w *simCluster) each(f func(t *metadata.Topic, i int32, p *metadata.Partition)) {
	for t := range w.im.Topics() {
		for i := range t.Partitions {
			f(t, int32(i), &t.Partitions[i])
		}
	}
}

func (w *simCluster) measure(bool) (controller.StorageUsage, string) {
	m := controller.StorageUsage{
		Topics: map[uuid.UUID]controller.TopicUsage{}, Disks: map[metadata.BrokerID]controller.DiskUsage{},
	}
	used := maps.Clone(w.other)
	w.each(func(t *metadata.Topic, _ int32, p *metadata.Partition) {
		size := map[string]int64{"big": 100 * mib, "small": mib}[t.Name]
		for _, id := range p.Replicas {
			used[id] += size
		}
		if p.Leader == metadata.NoBroker || w.unconfirmed {
			size = placement.UnknownSize
		}
		m.Topics[t.ID] = controller.TopicUsage{Bytes: append(m.Topics[t.ID].Bytes, size), Traffic: w.traffic}
	})
	for id := range w.racks {
		m.Disks[id] = controller.DiskUsage{Capacity: 10 << 30, Used: used[id], Strays: w.strays[id]}
	}
	delete(m.Disks, w.silent)
	return m, ""
}

// advance simulates the given number of seconds.
func (w *simCluster) advance(seconds int) {
	w.t.Helper()
	for range seconds {
		w.now = w.now.Add(time.Second)
		w.replicate()
		w.apply(controller.DeleteEndedThrottles(w.view())...)
		before := w.im
		w.apply(w.auto.Step(StepInput{
			Now: w.now, View: w.view(), Usage: w.measure, StoreAvailable: func() bool { return !w.storeDown },
			DeadFor: func(id metadata.BrokerID) time.Duration { return w.now.Sub(w.died[id]) },
		}).Commands...)
		w.check(before)
	}
}

// replicate brings the live replicas in sync, and lets the controller elect leaders and complete
// reassignments.
func (w *simCluster) replicate() {
	member := func(id metadata.BrokerID) metadata.Member {
		return metadata.Member{Broker: id, Incarnation: uuid.UUID{byte(id)}}
	}
	w.each(func(t *metadata.Topic, i int32, p *metadata.Partition) {
		ch := controller.ISRChange{TopicID: t.ID, Partition: i, LeaderEpoch: p.LeaderEpoch, PartitionEpoch: p.PartitionEpoch}
		for _, id := range p.Replicas {
			if _, dead := w.died[id]; !dead {
				ch.ISR = append(ch.ISR, member(id))
			}
		}
		if w.stalled || p.Leader == metadata.NoBroker || len(ch.ISR) == len(p.ISR) {
			return
		}
		c, err := w.view().ChangeISR(member(p.Leader), ch)
		if err != nil {
			w.t.Fatal(err)
		}
		w.apply(c)
	})
	for t := range w.im.Topics() {
		w.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: w.view().RepairTopic(t)})
	}
}

func (w *simCluster) racksOf(p *metadata.Partition) int {
	racks := map[string]bool{}
	for _, id := range controller.TargetReplicas(p) {
		racks[cmp.Or(w.racks[metadata.BrokerID(id)], fmt.Sprint(id))] = true
	}
	return len(racks)
}

// check compares the image with the one from before the balancer's commands.
func (w *simCluster) check(before *metadata.Image) {
	w.t.Helper()
	throttles := metadata.ThrottlesOf(w.im)
	w.each(func(t *metadata.Topic, i int32, p *metadata.Partition) {
		old, _ := before.Topic(t.Name)
		was := &old.Partitions[i]
		if slices.Equal(was.Replicas, p.Replicas) {
			return
		}
		factor := len(controller.TargetReplicas(was))
		if len(controller.TargetReplicas(p)) != factor || w.racksOf(p) < w.racksOf(was) && len(p.Adding) > 0 ||
			len(p.ISR) < min(len(was.ISR), factor) {
			w.t.Fatalf("%s-%d loses a replica, a rack or an in-sync replica: %+v, then %+v", t.Name, i, *was, *p)
		}
		if len(p.Adding) > 0 && !throttles[metadata.PartitionID{Topic: t.ID, Partition: i}].AppliesTo(p) {
			w.t.Fatalf("%s-%d moves without a throttle", t.Name, i)
		}
		for _, id := range p.Adding {
			w.copied = append(w.copied, fmt.Sprintf("%s-%d>%d", t.Name, i, id))
		}
	})
}

// wantReplicas checks how many replicas of the topic big each broker has, starting with broker 1.
func (w *simCluster) wantReplicas(replicas ...int) {
	w.t.Helper()
	got := make([]int, len(w.racks))
	w.each(func(t *metadata.Topic, _ int32, p *metadata.Partition) {
		for _, id := range p.Replicas {
			if t.Name == "big" {
				got[id-1]++
			}
		}
	})
	if !slices.Equal(got, replicas) {
		w.t.Fatalf("the brokers have %v replicas, want %v; %+v", got, replicas, w.auto.Status)
	}
}

// wantPaused simulates a minute, and checks that no reassignment starts.
func (w *simCluster) wantPaused(reason string) {
	w.t.Helper()
	copied := len(w.copied)
	w.advance(60)
	if len(w.copied) > copied || !strings.Contains(w.auto.Paused, reason) {
		w.t.Fatalf("copies %v with the status %+v, want a pause: %s", w.copied[copied:], w.auto.Status, reason)
	}
}

func TestNewBrokersAreBalancedOnceInSmallBatches(t *testing.T) {
	w := newSimCluster(t, "----")
	w.advance(interval)
	w.wantReplicas(12, 12, 12, 0)
	w.stalled = true
	w.advance(10)
	w.wantReplicas(12, 12, 12, 1) // what the throttle allows in ten seconds
	w.stalled = false
	w.advance(60)
	w.wantReplicas(9, 9, 9, 9)
	if len(w.copied) != 18 || w.auto.Status != (Status{}) || len(w.im.Configs(metadata.ReassignmentThrottlesResource)) > 0 {
		t.Errorf("copied %v; status %+v; paces %v", w.copied, w.auto.Status, w.im.Configs(metadata.ReassignmentThrottlesResource))
	}
}

func TestManualPlacementSurvivesControllerChange(t *testing.T) {
	w := newSimCluster(t, "----")
	w.advance(60)
	for p := range int32(12) {
		w.reassign("big", p, 1, 2, 3)
	}
	w.auto = &Balancer{}
	w.advance(600)
	w.wantReplicas(12, 12, 12, 0)
}

func TestManualReassignmentsAreNeitherCancelledNorThrottled(t *testing.T) {
	w := newSimCluster(t, "-----")
	w.stalled = true
	w.reassign("big", 0, 1, 2, 5)
	w.wantPaused("other reassignments are running")
	w.kill(5)
	w.advance(60)
	big, _ := w.im.Topic("big")
	_, paced := metadata.ThrottlesOf(w.im)[metadata.PartitionID{Topic: big.ID}]
	if paced || len(big.Partitions[0].Adding) != 1 {
		t.Errorf("%+v", big.Partitions[0])
	}
}

func TestNewControllerResumesWithoutExtraReassignments(t *testing.T) {
	for after := range 12 {
		w := newSimCluster(t, "-----")
		w.advance(interval + after)
		w.auto = &Balancer{}
		w.advance(90)
		if big := slices.DeleteFunc(w.copied, func(s string) bool { return s[0] != 'b' }); len(big) != 14 {
			t.Errorf("after %d s: copied %v", after, big)
		}
	}
}

func TestBalancingPausesAndReportsTheReason(t *testing.T) {
	for reason, cause := range map[string]func(*simCluster){
		"broker 2 is down":                   func(w *simCluster) { w.set("karst.balance.dead.ms", "-1"); w.kill(2) },
		"that are not in sync":               func(w *simCluster) { w.kill(2); w.start(2); w.stalled = true },
		"a partition has no leader, or":      func(w *simCluster) { w.unconfirmed = true },
		"receives writes faster than":        func(w *simCluster) { w.traffic = 10 * mib },
		"the object store is not responding": func(w *simCluster) { w.tier("big", "small"); w.storeDown = true },
	} {
		w := newSimCluster(t, "----")
		cause(w)
		w.wantPaused(reason)
		w.stalled, w.storeDown, w.unconfirmed, w.traffic = false, false, false, 0
		w.start(2)
		w.advance(60)
		w.wantReplicas(9, 9, 9, 9)
	}
}

func (w *simCluster) tier(topics ...string) {
	for _, name := range topics {
		topic := metadata.Resource{Type: metadata.ResourceTopic, Name: name}
		w.apply(metadata.SetConfigs{Resource: topic, Set: map[string]string{"remote.storage.enable": "true"}})
	}
}

func TestDeadBrokerIsEvacuatedAfterTimeoutAndRefilledOnReturn(t *testing.T) {
	w := newSimCluster(t, "----")
	w.advance(60)
	w.kill(2)
	w.advance(deadFor - 1)
	w.wantReplicas(9, 9, 9, 9)
	w.advance(30)
	w.wantReplicas(12, 0, 12, 12)
	w.start(2)
	w.advance(60)
	w.wantReplicas(9, 9, 9, 9)
}

// A dead broker's replica is replaced only if most brokers are alive, the partition has a confirmed
// leader and the minimum ISR, and the object store responds.
func TestDeadBrokersReplicasAreReplacedOnlyIfSafe(t *testing.T) {
	for name, c := range map[string]struct {
		racks, reason string
		cause         func(*simCluster)
	}{
		"half of the brokers": {"------", "only 3 of 6 brokers", func(w *simCluster) { w.kill(4, 5, 6) }},
		"the last of a rack":  {"abca", "suitable rack", func(w *simCluster) { w.kill(2) }},
		"no minimum ISR":      {"----", "in-sync", func(w *simCluster) { w.set("min.insync.replicas", "3"); w.kill(2) }},
		"no confirmed leader": {"----", "in-sync", func(w *simCluster) { w.unconfirmed = true; w.kill(2) }},
		"no store":            {"----", "store", func(w *simCluster) { w.tier("big", "small"); w.storeDown = true; w.kill(2) }},
	} {
		t.Run(name, func(t *testing.T) {
			w := newSimCluster(t, c.racks)
			w.advance(90)
			c.cause(w)
			w.wantPaused(c.reason)
		})
	}
}

func TestReplicasLeaveFullDiskAndDoNotReturn(t *testing.T) {
	w := newSimCluster(t, "----")
	w.advance(60)
	holds := func() (partitions []int32) {
		w.each(func(t *metadata.Topic, i int32, p *metadata.Partition) {
			if t.Name == "big" && slices.Contains(p.Replicas, 1) {
				partitions = append(partitions, i)
			}
		})
		return partitions
	}
	had := holds()
	w.other[1] = 7900 * mib // 86 %
	w.advance(60)
	if used, _ := w.measure(true); used.Disks[1].Used > 8<<30 || used.Disks[1].Used < 8<<30-100*mib {
		t.Errorf("the disk has %d MiB", used.Disks[1].Used/mib)
	}
	w.other[1], w.other[2] = 0, 8200*mib
	kept := holds()
	w.advance(300)
	now := holds()
	back := slices.ContainsFunc(now, func(p int32) bool { return slices.Contains(had, p) && !slices.Contains(kept, p) })
	if back || len(now) == len(kept) {
		t.Errorf("broker 1 had %v, kept %v, and has %v", had, kept, now)
	}
}

func TestBalancerIsNotPausedOnceDiskSpaceIsFreed(t *testing.T) {
	w := newSimCluster(t, "----")
	w.advance(60)
	w.other[1] = 7900 * mib
	old, _ := w.measure(false)
	w.other[1] = 0
	w.auto.Step(StepInput{
		Now: w.now.Add(time.Hour), View: w.view(),
		Usage: func(fresh bool) (controller.StorageUsage, string) {
			if fresh {
				return w.measure(true)
			}
			return old, ""
		},
	})
	if w.auto.Status != (Status{}) {
		t.Errorf("%+v", w.auto.Status)
	}
}

// Brokers die and return, replication stalls and controllers change, while check verifies every
// command. Once the faults have ended, the balancer converges with every replica in sync.
func TestBalancerIsSafeAndConvergesAfterRandomFaults(t *testing.T) {
	for seed := range uint64(12) {
		random := rand.New(rand.NewPCG(seed, 0))
		w := newSimCluster(t, []string{"-----", "abcabc", "abcab"}[seed%3])
		for range 40 {
			id := metadata.BrokerID(1 + random.IntN(len(w.racks)))
			_, dead := w.died[id]
			switch random.IntN(5) {
			case 0:
				if !dead {
					w.kill(id)
				}
			case 1, 2:
				w.start(id)
			case 3:
				w.stalled = !w.stalled
			case 4:
				w.auto = &Balancer{}
			}
			w.advance(random.IntN(15))
		}
		w.stalled = false
		w.start(slices.Sorted(maps.Keys(w.racks))...)
		w.advance(90)
		rested := w.im.Checksum()
		w.advance(30)
		if w.im.Checksum() != rested || w.auto.Status != (Status{}) {
			t.Errorf("seed %d: not at rest: %+v", seed, w.auto.Status)
		}
		w.each(func(topic *metadata.Topic, i int32, p *metadata.Partition) {
			if len(p.ISR) != 3 || len(p.Replicas) != 3 || w.racksOf(p) != 3 {
				t.Errorf("seed %d: %s-%d is %+v", seed, topic.Name, i, *p)
			}
		})
	}
}
