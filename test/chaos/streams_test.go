package chaos

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// streamsApp is the threads of a streams group, which the test steps one heartbeat at a time.
type streamsApp struct {
	t       *testing.T
	threads []*kmsg.StreamsGroupHeartbeatRequest // the next request of each
	brokers []*proc.Broker
	at      int // the broker that responded last
}

const streamsTasks = 12

// request uses a new connection, because a client caches a broker's list of APIs.
func (a *streamsApp) request(req kmsg.Request) (kmsg.Response, error) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(a.brokers[a.at].Addr), kgo.MaxVersions(nil), kgo.RequestTimeoutOverhead(time.Second))
	if err != nil {
		a.t.Fatal(err)
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(a.t.Context(), 5*time.Second)
	defer cancel()
	return cl.SeedBrokers()[0].Request(ctx, req)
}

func (a *streamsApp) add() {
	id, none := fmt.Sprint("m", len(a.threads)), []kmsg.TaskIDs{}
	a.threads = append(a.threads, &kmsg.StreamsGroupHeartbeatRequest{
		Group: "app", MemberID: id, ProcessID: &id, RebalanceTimeoutMillis: 600_000, ActiveTasks: none, StandbyTasks: none, WarmupTasks: none,
		Topology: &kmsg.StreamsGroupHeartbeatRequestTopology{Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{
			{SubtopologyID: "0", SourceTopics: []string{"in"}},
		}},
	})
}

// heartbeat tries the brokers in turn. No member may be fenced, and no epoch may decrease.
func (a *streamsApp) heartbeat(req *kmsg.StreamsGroupHeartbeatRequest) (resp *kmsg.StreamsGroupHeartbeatResponse) {
	testkit.Eventually(a.t, "a coordinator", func() bool {
		if reply, err := a.request(req); err == nil {
			if resp = reply.(*kmsg.StreamsGroupHeartbeatResponse); !kerr.IsRetriable(kerr.ErrorForCode(resp.ErrorCode)) {
				return true
			}
		}
		a.at = (a.at + 1) % len(a.brokers)
		return false
	})
	if resp.ErrorCode != 0 || resp.MemberEpoch < req.MemberEpoch {
		a.t.Fatalf("%s at epoch %d gets %+v", req.MemberID, req.MemberEpoch, resp)
	}
	req.MemberEpoch, req.Topology = resp.MemberEpoch, nil
	return resp
}

// step lets each thread act on one response, the newest thread first. It reports whether the tasks
// are evenly divided.
func (a *streamsApp) step() (even bool) {
	for _, req := range slices.Backward(a.threads) {
		if resp := a.heartbeat(req); resp.ActiveTasks != nil {
			req.ActiveTasks = resp.ActiveTasks
		}
		owners, shares := map[int32]string{}, make([]int, len(a.threads))
		for i, thread := range a.threads {
			for _, tasks := range thread.ActiveTasks {
				for _, p := range tasks.Partitions {
					if owners[p] != "" {
						a.t.Fatalf("%s and %s both run task %d", owners[p], thread.MemberID, p)
					}
					owners[p], shares[i] = thread.MemberID, shares[i]+1
				}
			}
		}
		even = len(owners) == streamsTasks && slices.Min(shares) == streamsTasks/len(shares)
	}
	return even
}

// Each fault hits the coordinator while a member still runs tasks that the coordinator has revoked.
func TestStreamsGroupSurvivesCoordinatorFailures(t *testing.T) {
	testkit.Slow(t)
	c := newCluster(t, "offsets.topic.num.partitions=1", "group.streams.initial.rebalance.delay.ms=0",
		"group.streams.assignment.interval.ms=0", "group.streams.session.timeout.ms=600000")
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "in", "-p", fmt.Sprint(streamsTasks))
	a := &streamsApp{t: t, brokers: c.Brokers}
	a.add()
	testkit.Eventually(t, "the first assignment", a.step)

	restart := func(b *proc.Broker) { b.Start() }
	for _, fault := range []struct{ begin, end func(*proc.Broker) }{
		{(*proc.Broker).Kill, restart},
		{func(b *proc.Broker) { b.Signal(syscall.SIGSTOP) }, func(b *proc.Broker) { b.Signal(syscall.SIGCONT) }},
		{func(b *proc.Broker) { b.Stop() }, restart},
	} {
		c.AwaitHealth()
		a.add()
		a.heartbeat(a.threads[len(a.threads)-1])
		testkit.Eventually(t, "a revocation", func() bool { return a.heartbeat(a.threads[0]).ActiveTasks != nil })
		coordinator := a.brokers[a.at]
		fault.begin(coordinator)
		testkit.Eventually(t, "an even assignment", a.step)
		fault.end(coordinator)
	}
	c.AwaitHealth()
	if output := c.MustKctl("group", "describe", "app"); !strings.Contains(output, "members 4") {
		t.Error(output)
	}
}
