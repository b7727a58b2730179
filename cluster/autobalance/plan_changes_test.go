package autobalance

import (
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
)

// A plan may take hours, during which producers and other programs also fill disks.
//
// No automatic reassignment starts that would fill a disk, and one whose target disk has filled is
// cancelled.
func TestDiskThatFillsDuringAPlanGetsNoMoreReplicas(t *testing.T) {
	w := newSimCluster(t, "----")
	w.advance(interval + 1)
	w.other[4] = 8400 * mib // 82 %
	for range 60 {
		w.advance(1)
		if m, _ := w.measure(true); m.Disks[4].Used > 85*m.Disks[4].Capacity/100 {
			t.Fatalf("the disk has %d MiB after %v", m.Disks[4].Used/mib, w.copied)
		}
	}
}

func TestReassignmentToFullDiskIsCancelled(t *testing.T) {
	w := newSimCluster(t, "----")
	w.stalled = true
	w.advance(10)
	w.wantReplicas(12, 12, 12, 1)
	w.other[4] = 9900 * mib
	w.advance(10)
	w.wantReplicas(12, 12, 12, 0)
}

func TestFilesAwaitingDeletionDoNotTriggerAnotherPlan(t *testing.T) {
	w := newSimCluster(t, "----")
	w.advance(120)
	w.other[1], w.copied = 7900*mib, nil // 86 %
	full, _ := w.measure(true)
	for range 50 {
		w.advance(1)
		now, _ := w.measure(true)
		w.other[1] += full.Disks[1].Used - now.Disks[1].Used
	}
	w.other[1] = 7900 * mib
	w.advance(120)
	if m, _ := w.measure(true); m.Disks[1].Used > 8<<30 || m.Disks[1].Used < 8<<30-100*mib {
		t.Errorf("the disk has %d MiB after %v", m.Disks[1].Used/mib, w.copied)
	}
}

func TestEvacuationSkipsBrokersWithUnknownDiskUsage(t *testing.T) {
	w := newSimCluster(t, "-----")
	w.advance(90)
	w.silent, w.copied = 5, nil
	w.kill(2)
	w.advance(deadFor + 60)
	if copied := strings.Join(w.copied, " "); copied == "" || strings.Contains(copied, ">5") {
		t.Errorf("copied %s", copied)
	}
	w.silent = metadata.NoBroker
	w.advance(60)
	if left, _ := w.view().ReplicaCounts(2); left > 0 {
		t.Errorf("the dead broker keeps %d replicas; %+v", left, w.auto.Status)
	}
}

func TestStatusReportsReassignmentThatCannotCatchUp(t *testing.T) {
	w := newSimCluster(t, "----")
	w.stalled = true
	w.advance(10)
	w.traffic = 10 * mib
	w.advance(1)
	w.wantPaused("receives writes faster than")
	w.traffic = 0
	w.advance(1)
	if w.auto.Paused != "" {
		t.Errorf("%+v", w.auto.Status)
	}
}

func TestNewControllerReportsThatItWaitsForBrokers(t *testing.T) {
	w := newSimCluster(t, "----")
	w.advance(60)
	w.set("karst.balance.dead.ms", "0")
	w.kill(2)
	w.auto = &Balancer{}
	w.advance(1)
	if !strings.Contains(w.auto.Paused, "has been up for less than") {
		t.Errorf("%+v", w.auto.Status)
	}
}

// The reassignment cannot complete, because too few of its target replicas would be in sync.
func TestReassignmentIsRedirectedIfItsTargetIncludesADeadBroker(t *testing.T) {
	w := newSimCluster(t, "-----")
	w.set("min.insync.replicas", "3")
	w.stalled = true
	w.advance(10)
	var moving controller.TopicPartition
	w.each(func(t *metadata.Topic, i int32, p *metadata.Partition) {
		if len(p.Adding) > 0 && moving.Topic == "" {
			moving = controller.TopicPartition{Topic: t.Name, Partition: i}
			stays := func(id metadata.BrokerID) bool { return !slices.Contains(p.Adding, id) }
			w.kill(p.Replicas[slices.IndexFunc(p.Replicas, stays)])
		}
	})
	w.stalled = false
	w.advance(deadFor + 60)
	topic, _ := w.im.Topic(moving.Topic)
	if p := &topic.Partitions[moving.Partition]; controller.IsReassigning(p) || len(p.ISR) != 3 {
		t.Errorf("%+v; %+v", *p, w.auto.Status)
	}
}

func TestBrokerGetsRemainingReplicasOnceStrayLogsAreDeleted(t *testing.T) {
	w := newSimCluster(t, "---")
	w.racks[4], w.other[4] = "", 8<<30-350*mib
	w.strays = map[metadata.BrokerID]int64{4: 1 << 30}
	w.start(4)
	w.advance(120)
	w.wantPaused("stray logs on broker 4")
	w.other[4], w.strays = 7<<30-350*mib, nil
	w.advance(120)
	w.wantReplicas(9, 9, 9, 9)
	if w.auto.Status != (Status{}) {
		t.Errorf("at rest: %+v", w.auto.Status)
	}
}
