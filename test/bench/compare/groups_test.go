//go:build compare && linux

package compare

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/test/internal/proc"
)

// TestMemoryOfManyGroups gives each group one member and ten offsets. All share a few connections.
func TestMemoryOfManyGroups(t *testing.T) {
	f := newMetricTable(t, "groups")
	const groups, warmUp, goal = 10_000, 200, 8
	for _, protocol := range []string{"classic", "consumer"} {
		t.Run(protocol, func(t *testing.T) {
			c := proc.NewCluster(t, 1, "group.initial.rebalance.delay.ms=0")
			c.Start()
			k := karst{c, process(c.Broker(1).PID()), c.Broker(1).Addr}
			m := members{t: t, client: connect(t, k.addr), classic: protocol == "classic"}
			createTopics(t, m.client, 10, "orders")
			described, err := kadm.NewClient(m.client).ListTopics(t.Context(), "orders")
			must(t, err)
			m.topic = described["orders"].ID
			await(t, "groups have a coordinator", func() bool {
				_, err := kadm.NewClient(m.client).FetchOffsets(t.Context(), "any")
				return err == nil
			})
			m.start(0, warmUp)
			resident, heap := k.residentMiB(t), liveHeap(t, k)
			m.start(warmUp, groups)
			resident = (k.residentMiB(t) - resident) * 1024 / groups // before the forced collection
			heap = (liveHeap(t, k) - heap) / 1024 / groups
			what := fmt.Sprintf("%s groups, %s protocol: ", thousands(groups), protocol)
			f.add(what+"resident memory per group", resident, "KiB").atMost(goal)
			f.add(what+"live heap per group", heap, "KiB")
		})
	}
}

// liveHeap returns the bytes that a collection leaves. The second one empties the pools.
func liveHeap(t *testing.T, k karst) (bytes float64) {
	for range 2 {
		resp, err := http.Get("http://" + k.Broker(1).HTTP + "/debug/pprof/heap?gc=1&debug=1")
		must(t, err)
		profile, err := io.ReadAll(resp.Body)
		must(t, err)
		must(t, resp.Body.Close())
		_, rest, _ := strings.Cut(string(profile), "# HeapAlloc = ")
		bytes, err = strconv.ParseFloat(strings.Fields(rest)[0], 64)
		must(t, err)
	}
	return bytes
}

// members starts groups as a client does, without its heartbeats.
type members struct {
	t       *testing.T
	client  *kgo.Client
	classic bool
	topic   [16]byte
}

var tenPartitions = []int32{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}

func (m members) start(first, n int) {
	const together = 50
	var running sync.WaitGroup
	for from := range together {
		running.Go(func() {
			for i := from; i < n && !m.t.Failed(); i += together {
				commit := kmsg.NewPtrOffsetCommitRequest()
				commit.Group = fmt.Sprint("application-", first+i)
				if m.classic {
					commit.MemberID, commit.Generation = m.joinClassic(commit.Group)
				} else {
					commit.MemberID, commit.Generation = m.joinConsumer(commit.Group)
				}
				m.commit(commit)
			}
		})
	}
	running.Wait()
	if m.t.Failed() {
		m.t.FailNow()
	}
}

// request returns an empty response if the request fails.
func (m members) request(req kmsg.Request) kmsg.Response {
	resp, err := m.client.Broker(1).Request(m.t.Context(), req)
	if err != nil {
		m.t.Error(err)
		return req.ResponseKind()
	}
	return resp
}

func (m members) succeeds(code int16) {
	if err := kerr.ErrorForCode(code); err != nil && !m.t.Failed() {
		m.t.Error(err)
	}
}

func (m members) joinClassic(group string) (id string, generation int32) {
	subscription := kmsg.ConsumerMemberMetadata{Version: 3, Topics: []string{"orders"}}
	join := &kmsg.JoinGroupRequest{
		Group: group, SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
	}
	join.MemberID = m.request(join).(*kmsg.JoinGroupResponse).MemberID
	joined := m.request(join).(*kmsg.JoinGroupResponse)
	m.succeeds(joined.ErrorCode)
	owned := kmsg.ConsumerMemberAssignment{
		Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "orders", Partitions: tenPartitions}},
	}
	m.succeeds(m.request(&kmsg.SyncGroupRequest{
		Group: group, Generation: joined.Generation, MemberID: join.MemberID,
		ProtocolType: joined.ProtocolType, Protocol: joined.Protocol,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{
			{MemberID: join.MemberID, MemberAssignment: owned.AppendTo(nil)},
		},
	}).(*kmsg.SyncGroupResponse).ErrorCode)
	return join.MemberID, joined.Generation
}

func (m members) joinConsumer(group string) (id string, epoch int32) {
	beat := &kmsg.ConsumerGroupHeartbeatRequest{
		Group: group, MemberID: rand.Text()[:22], RebalanceTimeoutMillis: 600_000,
		SubscribedTopicNames: []string{"orders"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	joined := m.request(beat).(*kmsg.ConsumerGroupHeartbeatResponse)
	m.succeeds(joined.ErrorCode)
	if joined.Assignment == nil || len(joined.Assignment.Topics) != 1 {
		m.t.Errorf("%s got the assignment %v", group, joined.Assignment)
	}
	beat.MemberEpoch = joined.MemberEpoch
	beat.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: m.topic, Partitions: tenPartitions}}
	m.succeeds(m.request(beat).(*kmsg.ConsumerGroupHeartbeatResponse).ErrorCode)
	return beat.MemberID, beat.MemberEpoch
}

func (m members) commit(req *kmsg.OffsetCommitRequest) {
	topic := kmsg.OffsetCommitRequestTopic{Topic: "orders", TopicID: m.topic}
	for _, p := range tenPartitions {
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: 1})
	}
	req.Topics = append(req.Topics, topic)
	for _, topic := range m.request(req).(*kmsg.OffsetCommitResponse).Topics {
		for _, p := range topic.Partitions {
			m.succeeds(p.ErrorCode)
		}
	}
}
