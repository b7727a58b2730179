package chaos

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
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
	at      int // the broker that answered last
}

const streamsTasks = 12

// ask uses a new connection, because a client keeps a broker's list of APIs.
func (a *streamsApp) ask(req kmsg.Request) (kmsg.Response, error) {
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

// heartbeat tries the brokers in turn. No member may be fenced, and no epoch may go back.
func (a *streamsApp) heartbeat(req *kmsg.StreamsGroupHeartbeatRequest) (resp *kmsg.StreamsGroupHeartbeatResponse) {
	testkit.Eventually(a.t, "a coordinator", func() bool {
		if answer, err := a.ask(req); err == nil {
			if resp = answer.(*kmsg.StreamsGroupHeartbeatResponse); !kerr.IsRetriable(kerr.ErrorForCode(resp.ErrorCode)) {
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

// step lets each thread follow one answer, the newest thread first. It reports whether the tasks are evenly divided.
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

// offers reports whether the broker lists any API or finalizes any feature of consumer, share or streams groups.
func (a *streamsApp) offers() (offered bool) {
	testkit.Eventually(a.t, "the broker's versions", func() bool {
		answer, err := a.ask(&kmsg.ApiVersionsRequest{ClientSoftwareName: "test", ClientSoftwareVersion: "1", NodeID: -1})
		if v, ok := answer.(*kmsg.ApiVersionsResponse); ok && err == nil {
			offered = len(v.FinalizedFeatures) > 3 ||
				slices.ContainsFunc(v.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == 68 || k.ApiKey >= 76 })
		}
		return err == nil
	})
	return offered
}

// refusal joins without looking at the broker's list of APIs, and returns the message of the UNSUPPORTED_VERSION.
func (a *streamsApp) refusal() string {
	conn, err := net.Dial("tcp", a.brokers[a.at].Addr)
	if err != nil {
		a.t.Fatal(err)
	}
	defer conn.Close()
	var header struct {
		Size, Correlation int32
		Tags              byte
	}
	_, err = conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, a.threads[0], 1))
	err = errors.Join(err, binary.Read(conn, binary.BigEndian, &header))
	body, readErr := io.ReadAll(io.LimitReader(conn, int64(header.Size)-5))
	var resp kmsg.StreamsGroupHeartbeatResponse
	if err := errors.Join(err, readErr, resp.ReadFrom(body)); err != nil || resp.ErrorCode != kerr.UnsupportedVersion.Code {
		a.t.Fatalf("%+v, %v", resp, err)
	}
	return *resp.ErrorMessage
}

// TestStreamsGroupOutlivesAnUpgradeAndItsCoordinators starts with an upgrade. Each fault then hits the coordinator while a member still
// runs tasks that it was told to give up.
//
// The APIs and features of new groups stay hidden beside an older broker.
func TestStreamsGroupOutlivesAnUpgradeAndItsCoordinators(t *testing.T) {
	c := newCluster(t, "offsets.topic.num.partitions=1", "group.streams.initial.rebalance.delay.ms=0",
		"group.streams.assignment.interval.ms=0", "group.streams.session.timeout.ms=600000")
	c.Broker(3).SetBinary(proc.Released(t))
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "in", "-p", fmt.Sprint(streamsTasks))
	a := &streamsApp{t: t, brokers: c.Brokers}
	if a.offers() {
		t.Fatal("new groups are offered beside a broker that cannot coordinate them")
	}
	a.add()
	testkit.Eventually(t, "a refusal that names the older broker", func() bool { return strings.Contains(a.refusal(), "start broker 3 with") })
	c.Broker(3).Stop()
	c.Broker(3).SetBinary(proc.Binary(t))
	c.Broker(3).Start()
	testkit.Eventually(t, "the new features", a.offers)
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
	if said := c.MustKctl("group", "describe", "app"); !strings.Contains(said, "members 4") {
		t.Error(said)
	}
}
