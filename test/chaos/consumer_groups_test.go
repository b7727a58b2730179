package chaos

import (
	"context"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

const loadGroup = "fleet"

// groupLoad runs the members of one consumer group. It fails the test if a partition has two
// owners, a record is skipped, or a record is read again after its commit was acknowledged.
type groupLoad struct {
	t       *testing.T
	c       *proc.Cluster
	l       *load
	client  *kgo.Client
	members []*groupMember

	mu         sync.Mutex
	partitions []groupPartition
	repeated   int
}

type groupPartition struct {
	owner        *groupMember
	next         int64 // all records below were read
	committed    int64
	lastRead     time.Time
	longestStall time.Duration // the longest time between two reads
	revoked      bool
}

type groupMember struct {
	stop func()
	gone bool // it has stopped polling; guarded by groupLoad.mu
}

func newGroupLoad(t *testing.T, members int, consumerProtocol bool) *groupLoad {
	c := newCluster(t, "offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0",
		"group.consumer.min.heartbeat.interval.ms=500", "group.consumer.heartbeat.interval.ms=500")
	c.Start()
	c.AwaitHealth()
	f := &groupLoad{t: t, c: c, l: newLoad(t, c.BootstrapServers(), int32(2*members)), partitions: make([]groupPartition, 2*members)}
	f.l.createTopic(3)
	f.client = f.l.Client()
	f.l.start(loadOptions{Producers: 1, Interval: 2 * time.Millisecond})
	t.Cleanup(func() {
		f.l.Stop()
		for _, m := range f.members {
			m.stop()
		}
		f.client.Close()
	})
	began := time.Now()
	for range members {
		f.join(consumerProtocol)
	}
	f.settle()
	t.Logf("%d members settled in %v", members, time.Since(began).Round(time.Millisecond))
	return f
}

func (f *groupLoad) join(consumerProtocol bool) {
	m := &groupMember{}
	hand := func(to *groupMember) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			f.mu.Lock()
			defer f.mu.Unlock()
			if m.gone {
				return
			}
			for _, i := range partitions[topic] {
				if p := &f.partitions[i]; p.owner == nil || p.owner == m {
					p.owner, p.revoked = to, p.revoked || to == nil
				} else if to != nil {
					f.t.Errorf("partition %d has two owners", i)
				}
			}
		}
	}
	opts := []kgo.Opt{
		kgo.ConsumerGroup(loadGroup), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.HeartbeatInterval(100 * time.Millisecond), kgo.FetchMaxWait(200 * time.Millisecond),
		kgo.OnPartitionsAssigned(hand(m)), kgo.OnPartitionsRevoked(hand(nil)), kgo.OnPartitionsLost(hand(nil)),
	}
	if consumerProtocol {
		opts = append(opts, kgo.ServerSideBalancer())
	}
	cl := f.l.Client(opts...)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cl.CloseAllowingRebalance()
		defer f.release(m)
		for ctx.Err() == nil {
			f.process(m, cl, cl.PollFetches(ctx).Records())
			cl.AllowRebalance()
		}
	})
	m.stop = func() {
		cancel()
		wg.Wait()
	}
	f.members = append(f.members, m)
}

// release takes the partitions from a member that has stopped polling. A client that is closed
// during a rebalance may not report them all as revoked.
func (f *groupLoad) release(m *groupMember) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m.gone = true
	for i := range f.partitions {
		if p := &f.partitions[i]; p.owner == m {
			p.owner, p.revoked = nil, true
		}
	}
}

func (f *groupLoad) leave() {
	f.members[0].stop()
	f.members = f.members[1:]
}

func (f *groupLoad) process(m *groupMember, cl *kgo.Client, records []*kgo.Record) {
	f.mu.Lock()
	for _, r := range records {
		p := &f.partitions[r.Partition]
		if p.owner != m || r.Offset > p.next || r.Offset < p.committed {
			f.t.Errorf("partition %d: offset %d read (by its owner: %v) after reads up to %d and a commit of %d",
				r.Partition, r.Offset, p.owner == m, p.next, p.committed)
		}
		if r.Offset < p.next {
			f.repeated++
		}
		p.next, p.longestStall, p.lastRead = max(p.next, r.Offset+1), max(p.longestStall, time.Since(p.lastRead)), time.Now()
	}
	f.mu.Unlock()
	if len(records) == 0 || cl.CommitRecords(f.t.Context(), records...) != nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range records {
		f.partitions[r.Partition].committed = max(f.partitions[r.Partition].committed, r.Offset+1)
	}
}

func (f *groupLoad) snapshot() []groupPartition {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.partitions)
}

// await waits longer than testkit.Eventually. A member whose leave was lost keeps its partitions for a session timeout of
// 45 s, which starts again with each new coordinator.
func (f *groupLoad) await(what string, ok func() bool) {
	f.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			f.t.Fatalf("timed out waiting for %s: %+v", what, f.snapshot())
		}
	}
}

// settle waits until the partitions are spread evenly and each has a new commit.
func (f *groupLoad) settle() {
	f.t.Helper()
	before := f.snapshot()
	f.await("an even assignment with progress", func() bool {
		owned, share := map[*groupMember]int{}, len(before)/len(f.members)
		for i, p := range f.snapshot() {
			owned[p.owner]++
			if p.owner == nil || p.committed <= before[i].committed {
				return false
			}
		}
		return !slices.ContainsFunc(f.members, func(m *groupMember) bool { return owned[m] < share || owned[m] > share+1 })
	})
}

func (f *groupLoad) awaitType(want string) {
	f.t.Helper()
	f.await("a stable "+want+" group", func() bool {
		resp, err := kmsg.NewPtrListGroupsRequest().RequestWith(f.t.Context(), f.client)
		return err == nil && len(resp.Groups) == 1 && resp.Groups[0].GroupType == want && resp.Groups[0].GroupState == "Stable"
	})
}

// finish stops the producer and waits until every record is read.
func (f *groupLoad) finish() {
	f.l.Stop()
	var total int64
	f.await("the last records", func() bool {
		ends, err := kadm.NewClient(f.client).ListEndOffsets(f.t.Context(), topic)
		total = 0
		for i, p := range f.snapshot() {
			total += p.next
			if err != nil || ends[topic][int32(i)].Offset != p.next {
				return false
			}
		}
		return true
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	f.t.Logf("%d records read, %d of them again after a failed commit", total, f.repeated)
}

// Each fault hits the coordinator, which also leads partitions, while one member replaces another.
func TestConsumerGroupSurvivesCoordinatorFailures(t *testing.T) {
	testkit.Slow(t)
	f := newGroupLoad(t, 4, true)
	adm := kadm.NewClient(f.client)
	for round := range max(*rounds, 3) {
		b := f.c.Broker(coordinatorOf(t, t.Context(), adm, loadGroup))
		f.leave()
		f.join(true)
		switch round % 3 {
		case 0:
			b.Kill()
			f.settle()
			b.Start()
		case 1:
			b.Signal(syscall.SIGSTOP)
			time.Sleep(3 * time.Second) // the length of the fault: enough to lose its leaderships
			b.Signal(syscall.SIGCONT)
		case 2:
			for _, b := range f.c.Brokers {
				b.Stop()
				b.Start()
				f.c.AwaitHealth()
			}
		}
		acknowledged := f.snapshot()[0].committed
		if at, err := committedOf(t.Context(), adm, loadGroup); err != nil || at < acknowledged {
			t.Errorf("round %d: the offset is %d (%v) after a commit of %d", round, at, err, acknowledged)
		}
		f.c.AwaitHealth()
		f.settle()
	}
	f.awaitType("consumer")
	f.finish()
}

// A running group migrates between the two protocols, in both directions, without skipping a
// record.
func TestLargeGroupMigratesProtocolUnderLoad(t *testing.T) {
	testkit.Slow(t)
	const members, batch = 20, 5
	f := newGroupLoad(t, members, false)
	for _, protocol := range []string{"consumer", "classic"} {
		for i := range members {
			f.leave()
			f.join(protocol == "consumer")
			if (i+1)%batch == 0 {
				f.settle()
			}
		}
		f.awaitType(protocol)
	}
	f.finish()
}

// The stalls are only logged, and have no limit. Each partition gets a record every 80 ms.
func TestJoinAndLeaveDoNotStopOtherPartitions(t *testing.T) {
	testkit.Slow(t)
	f := newGroupLoad(t, 20, true)
	for _, step := range []struct {
		name  string
		do    func()
		moves int
	}{{"at rest", func() {}, 0}, {"one joins", func() { f.join(true) }, 1}, {"one leaves", f.leave, 2}} {
		f.awaitType("consumer")
		f.mu.Lock()
		for i := range f.partitions {
			f.partitions[i].longestStall, f.partitions[i].revoked, f.partitions[i].lastRead = 0, false, time.Now()
		}
		f.mu.Unlock()
		step.do()
		for range 3 {
			f.settle()
		}
		moved, longestStall := 0, time.Duration(0)
		for _, p := range f.snapshot() {
			if p.revoked {
				moved++
			} else {
				longestStall = max(longestStall, p.longestStall)
			}
		}
		t.Logf("%s: %d partitions moved; longest pause of the others %v", step.name, moved, longestStall.Round(time.Millisecond))
		if moved > step.moves {
			t.Errorf("%s: %d moves would have been enough", step.name, step.moves)
		}
	}
	f.finish()
}
