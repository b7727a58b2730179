package groups

import (
	"encoding/hex"
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

var kafka = flag.String("kafka", "", "record the transcript from the Apache Kafka at this address, started with wireSettings")

var wireSettings = []karsttest.Option{
	karsttest.Setting("offsets.topic.num.partitions", "1"),
	karsttest.Setting("group.initial.rebalance.delay.ms", "0"),
	karsttest.Setting("group.consumer.assignment.interval.ms", "0"),
}

// The transcript holds the responses of Apache Kafka 4.4, and the bytes of the records that it
// wrote.
func TestConsumerProtocolMatchesKafka(t *testing.T) {
	const path = "testdata/consumer-kafka-4.4.txt"
	w := &rawClient{t: t, addr: *kafka}
	if w.addr == "" {
		w.addr = karsttest.Start(t, wireSettings...).Bootstrap()[0]
	}
	w.connect()
	for i, scenario := range []func(*rawClient){
		partitionTransfer, unusualRequests, staticMember, regularExpression, upgradeAndDowngrade, emptyGroups,
	} {
		w.group = fmt.Sprintf("%s-%d", w.topic, i)
		scenario(w)
		w.log("")
	}
	got := strings.NewReplacer(w.masks...).Replace(strings.Join(w.lines, "\n"))
	if *kafka != "" {
		check(t, os.WriteFile(path, []byte(got), 0o644))
	}
	want, err := os.ReadFile(path)
	check(t, err)
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("-Kafka +Karst:\n%s", diff)
	}
}

func partitionTransfer(w *rawClient) {
	w.join("m1")
	w.records()
	w.beat("m1", 2, w.owns(0, 1, 2, 3))
	w.join("m2", func(r *heartbeat) { r.RackID = new("east") })
	w.beat("m2", 3)
	w.beat("m1", 2)
	w.beat("m1", 2, w.owns(0, 1, 2, 3))
	w.beat("m1", 2)
	w.beat("m2", 3)
	w.describe()
	w.records()
	w.commit("m1", 2, 3)
	w.beat("m1", 2, w.owns(0, 1))
	w.beat("m2", 3)
	w.beat("m1", 2)
	w.beat("m1", 2, w.owns(0, 1, 2))
	w.beat("m1", 2, w.subscribes, w.owns(0, 1))
	w.beat("m1", 4)
	for epoch := range int32(4) {
		w.commit("m1", epoch+1, 0)
		w.commit("m1", epoch+1, 3)
	}
	w.commit("nobody", 3, 0)
	w.commit("", -1, 0)
	w.delete()
	w.join("m1")
	w.beat("m1", 3, func(r *heartbeat) { r.SubscribedTopicNames = []string{} })
	w.beat("m1", 3, w.owns())
	w.beat("m1", -1)
	w.beat("m1", -1)
	w.describe()
	w.beat("m2", 3)
	w.beat("m2", -1)
	w.describe()
	w.commit("", -1, 0)
}

func unusualRequests(w *rawClient) {
	w.beat("m1", 1)
	w.beat("m1", -1)
	w.beat("m1", -3)
	w.join("")
	w.join("owns", w.owns(0))
	w.join("owns-null", func(r *heartbeat) { r.Topics = nil })
	w.join("no-timeout", func(r *heartbeat) { r.RebalanceTimeoutMillis = -1 })
	w.join("no-topics", func(r *heartbeat) { r.SubscribedTopicNames = nil })
	w.join("blank-group", func(r *heartbeat) { r.Group = " " })
	w.join("empty-instance", instance(""))
	w.join("empty-rack", func(r *heartbeat) { r.RackID = new("") })
	w.join("assignor", func(r *heartbeat) { r.ServerAssignor = new("best") })
	w.join("open-class", regex("a["))
	w.join("look-ahead", regex("(?!a)"))
	w.describe()
	w.join("nothing", regex(""))
	w.beat("nothing", -2)
	w.join("odd-names", func(r *heartbeat) { r.SubscribedTopicNames = []string{"no such topic", "no such topic"} })
	w.describe()
}

func staticMember(w *rawClient) {
	w.join("m1", instance("i"), func(r *heartbeat) { r.ServerAssignor = new("range") })
	w.records()
	w.join("m2", instance("i"))
	w.beat("m1", -2, instance("other"))
	w.beat("m1", -2, instance("i"))
	w.beat("m1", 2, instance("i"))
	w.describe()
	w.records()
	w.join("m2", instance("i"), func(r *heartbeat) { r.ServerAssignor = new("range") })
	w.beat("m1", 2, instance("i"))
	w.beat("m1", 2)
	w.records()
	leave := &kmsg.LeaveGroupRequest{Group: w.group, Members: []kmsg.LeaveGroupRequestMember{{InstanceID: new("i")}}}
	w.log("remove instance: %s", name(sendRequest[*kmsg.LeaveGroupResponse](w, w.client, leave).Members[0].ErrorCode))
	w.describe()
	w.delete()
	w.records()
}

// Kafka resolves the regular expression after it has responded, so only the outcome is compared.
func regularExpression(w *rawClient) {
	before := len(w.lines)
	a := w.join("m1", regex(w.topic+"|w"))
	testkit.Eventually(w.t, "partitions", func() bool {
		a = w.beat("m1", a.MemberEpoch, w.subscribes, regex(w.topic+"|w"), w.owns())
		if a.Assignment == nil {
			w.t.Fatalf("no assignment in answer to a full heartbeat:\n%s", strings.Join(w.lines, "\n"))
		}
		return len(a.Assignment.Topics) > 0
	})
	w.lines = w.lines[:before]
	w.records(5, 7, 16)
	w.beat("m1", -1)
	w.records(5, 7, 16)
}

func upgradeAndDowngrade(w *rawClient) {
	id, generation := w.classicJoin("")
	w.classicSync(id, generation, 0, 1, 2, 3)
	w.describe()
	w.join("m2")
	w.describe()
	w.records()
	w.classicBeat(id, generation)
	w.commit(id, generation, 0)
	w.commit(id, generation+1, 0)
	_, generation = w.classicJoin(id, 0, 1, 2, 3)
	w.classicSync(id, generation)
	w.classicBeat(id, generation)
	w.beat("m2", 2)
	_, generation = w.classicJoin(id, 0, 1)
	w.classicSync(id, generation)
	w.classicBeat(id, generation)
	w.classicBeat(id, generation-1)
	w.beat("m2", 2)
	w.records()
	w.beat("m2", -1)
	w.describe()
	w.records()
	w.classicBeat(id, generation)
	_, generation = w.classicJoin(id, 0, 1)
	w.classicSync(id, generation, 0, 1, 2, 3)
	w.describe()
}

func emptyGroups(w *rawClient) {
	w.commit("", -1, 1)
	w.describe()
	w.join("m1")
	w.beat("m1", -1)
	w.classicJoin("")
	w.describe()
	w.records()
	w.commit("", -1, 1)
}

// rawClient sends raw requests and records a transcript.
type rawClient struct {
	t            *testing.T
	addr         string
	client, old  *kgo.Client // old uses the API versions from before member epochs
	topic, group string
	topicID      [16]byte
	producer     *kmsg.InitProducerIDResponse
	lines        []string
	masks        []string // pairs of a random name and its placeholder
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (w *rawClient) dial(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(w.addr))...)
	check(w.t, err)
	w.t.Cleanup(cl.Close)
	return cl
}

func (w *rawClient) connect() {
	w.client, w.old = w.dial(kgo.MaxVersions(nil)), w.dial(kgo.MaxVersions(kversion.V3_0_0()))
	w.topic = fmt.Sprintf("w%06d", time.Now().Unix()%1e6)
	created, err := kadm.NewClient(w.client).CreateTopic(w.t.Context(), 4, 1, nil, w.topic)
	check(w.t, err)
	w.topicID = created.ID
	w.mask(w.topic, "<topic>")
	w.mask(string(w.topicID[:]), "<id>")
	init := &kmsg.InitProducerIDRequest{TransactionalID: &w.topic, TransactionTimeoutMillis: 600_000, ProducerID: -1, ProducerEpoch: -1}
	testkit.Eventually(w.t, "coordinators that know the topic", func() bool {
		w.producer = sendRequest[*kmsg.InitProducerIDResponse](w, w.client, init)
		a := w.join("probe", func(r *heartbeat) { r.Group = w.topic }).Assignment
		return w.producer.ErrorCode == 0 && a != nil && len(a.Topics) > 0
	})
	w.lines = nil
}

func (w *rawClient) mask(text, placeholder string) {
	w.masks = append(w.masks, text, placeholder, hex.EncodeToString([]byte(text)), placeholder)
}

func (w *rawClient) log(format string, args ...any) {
	w.lines = append(w.lines, fmt.Sprintf(format, args...))
}

func sendRequest[R kmsg.Response](w *rawClient, cl *kgo.Client, req kmsg.Request) R {
	w.t.Helper()
	var resp kmsg.Response
	var err error
	testkit.Eventually(w.t, "a coordinator", func() bool {
		resp, err = cl.Request(w.t.Context(), req)
		return !kerr.IsRetriable(err)
	})
	check(w.t, err)
	return resp.(R)
}

func name(code int16) string {
	if code == 0 {
		return "ok"
	}
	return kerr.TypedErrorForCode(code).Message
}

type heartbeat = kmsg.ConsumerGroupHeartbeatRequest

func instance(id string) func(*heartbeat) { return func(r *heartbeat) { r.InstanceID = &id } }

func regex(s string) func(*heartbeat) {
	return func(r *heartbeat) { r.SubscribedTopicNames, r.SubscribedTopicRegex = nil, &s }
}

func (w *rawClient) subscribes(r *heartbeat) {
	r.RebalanceTimeoutMillis, r.SubscribedTopicNames = 600_000, []string{w.topic}
}

func (w *rawClient) owns(partitions ...int32) func(*heartbeat) {
	return func(r *heartbeat) {
		r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: w.topicID, Partitions: partitions}}[:min(1, len(partitions))]
	}
}

func (w *rawClient) join(member string, with ...func(*heartbeat)) *kmsg.ConsumerGroupHeartbeatResponse {
	return w.beat(member, 0, append([]func(*heartbeat){w.subscribes, w.owns()}, with...)...)
}

func (w *rawClient) beat(member string, epoch int32, with ...func(*heartbeat)) *kmsg.ConsumerGroupHeartbeatResponse {
	r := &heartbeat{Group: w.group, MemberID: member, MemberEpoch: epoch, RebalanceTimeoutMillis: -1}
	for _, f := range with {
		f(r)
	}
	a := sendRequest[*kmsg.ConsumerGroupHeartbeatResponse](w, w.client, r)
	assigned := "null"
	if a.Assignment != nil {
		assigned = "none"
		for _, t := range a.Assignment.Topics {
			assigned = fmt.Sprint(t.Partitions)
		}
	}
	w.log("heartbeat %s epoch %d: %s epoch %d %s", member, epoch, name(a.ErrorCode), a.MemberEpoch, assigned)
	return a
}

// commit commits an offset with and without a transaction, each with the newest API version and an
// old one, and then fetches the offset.
func (w *rawClient) commit(member string, epoch, partition int32) {
	p := w.producer
	add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: w.topic, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, Group: w.group}
	check(w.t, kerr.ErrorForCode(sendRequest[*kmsg.AddOffsetsToTxnResponse](w, w.client, add).ErrorCode))
	var results []string
	for _, cl := range []*kgo.Client{w.client, w.old} {
		plain := sendRequest[*kmsg.OffsetCommitResponse](w, cl, &kmsg.OffsetCommitRequest{
			Group: w.group, MemberID: member, Generation: epoch, Topics: []kmsg.OffsetCommitRequestTopic{{
				Topic: w.topic, TopicID: w.topicID, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: 10 + int64(epoch)}},
			}},
		})
		txn := sendRequest[*kmsg.TxnOffsetCommitResponse](w, cl, &kmsg.TxnOffsetCommitRequest{
			TransactionalID: w.topic, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch,
			Group: w.group, MemberID: member, Generation: epoch, Topics: []kmsg.TxnOffsetCommitRequestTopic{{
				Topic: w.topic, TopicID: w.topicID, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: partition}},
			}},
		})
		results = append(results, fmt.Sprintf("v%d %s, txn v%d %s",
			plain.Version, name(plain.Topics[0].Partitions[0].ErrorCode), txn.Version, name(txn.Topics[0].Partitions[0].ErrorCode)))
	}
	w.log("commit %s epoch %d partition %d: %s", member, epoch, partition, strings.Join(results, ", "))
	q := kmsg.OffsetFetchRequestGroup{Group: w.group, MemberEpoch: epoch, Topics: []kmsg.OffsetFetchRequestGroupTopic{
		{Topic: w.topic, TopicID: w.topicID, Partitions: []int32{partition}},
	}}
	if member != "" {
		q.MemberID = &member
	}
	g := sendRequest[*kmsg.OffsetFetchResponse](w, w.client, &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{q}}).Groups[0]
	if g.ErrorCode != 0 {
		w.log("  fetch: %s", name(g.ErrorCode))
		return
	}
	w.log("  fetch: %d", g.Topics[0].Partitions[0].Offset)
}

func (w *rawClient) delete() {
	offsets := sendRequest[*kmsg.OffsetDeleteResponse](w, w.client, &kmsg.OffsetDeleteRequest{
		Group: w.group, Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: w.topic, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}},
	})
	a := sendRequest[*kmsg.DeleteGroupsResponse](w, w.client, &kmsg.DeleteGroupsRequest{Groups: []string{w.group}})
	w.log("delete offset: %s, group: %s", name(offsets.Topics[0].Partitions[0].ErrorCode), name(a.Groups[0].ErrorCode))
}

func (w *rawClient) describe() {
	g := sendRequest[*kmsg.ConsumerGroupDescribeResponse](w, w.client, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{w.group}}).Groups[0]
	w.log("describe: %s %q epochs %d %d %q", name(g.ErrorCode), g.State, g.Epoch, g.AssignmentEpoch, g.AssignorName)
	partitions := func(a kmsg.Assignment) (s string) {
		for _, t := range a.TopicPartitions {
			s += fmt.Sprint(t.Topic, t.Partitions)
		}
		return s
	}
	for _, m := range g.Members {
		w.log("  %s type %d epoch %d %s%s %q %q has %q target %q", m.MemberID, m.MemberType, m.MemberEpoch, m.ClientID, m.ClientHost,
			m.SubscribedTopics, *m.SubscribedTopicRegex, partitions(m.Assignment), partitions(m.TargetAssignment))
	}
	slices.Sort(w.lines[len(w.lines)-len(g.Members):])
	for _, cl := range []*kgo.Client{w.client, w.old} {
		a := sendRequest[*kmsg.DescribeGroupsResponse](w, cl, &kmsg.DescribeGroupsRequest{Groups: []string{w.group}})
		w.log("  classic v%d: %s %s", a.Version, name(a.Groups[0].ErrorCode), a.Groups[0].State)
	}
	for _, l := range sendRequest[*kmsg.ListGroupsResponse](w, w.client, &kmsg.ListGroupsRequest{}).Groups {
		if l.Group == w.group {
			w.log("  listed: %s %q %s", l.GroupType, l.ProtocolType, l.GroupState)
		}
	}
}

func (w *rawClient) classicJoin(member string, owned ...int32) (id string, generation int32) {
	sub := kmsg.ConsumerMemberMetadata{
		Version: 1, Topics: []string{w.topic}, OwnedPartitions: []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: w.topic, Partitions: owned}},
	}
	a := sendRequest[*kmsg.JoinGroupResponse](w, w.client, &kmsg.JoinGroupRequest{
		Group: w.group, MemberID: member, SessionTimeoutMillis: 300_000, RebalanceTimeoutMillis: 600_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "sticky", Metadata: sub.AppendTo(nil)}},
	})
	w.log("JoinGroup owning %v: %s generation %d leader %q", owned, name(a.ErrorCode), a.Generation, a.LeaderID)
	if a.ErrorCode == kerr.MemberIDRequired.Code {
		w.mask(a.MemberID, "<classic>")
		return w.classicJoin(a.MemberID)
	}
	return a.MemberID, a.Generation
}

func (w *rawClient) classicSync(member string, generation int32, assign ...int32) {
	own := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: w.topic, Partitions: assign}}}
	a := sendRequest[*kmsg.SyncGroupResponse](w, w.client, &kmsg.SyncGroupRequest{
		Group: w.group, MemberID: member, Generation: generation, ProtocolType: new("consumer"), Protocol: new("sticky"),
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member, MemberAssignment: own.AppendTo(nil)}},
	})
	w.log("SyncGroup: %s %x", name(a.ErrorCode), a.MemberAssignment)
}

func (w *rawClient) classicBeat(member string, generation int32) {
	a := sendRequest[*kmsg.HeartbeatResponse](w, w.client, &kmsg.HeartbeatRequest{Group: w.group, MemberID: member, Generation: generation})
	w.log("Heartbeat generation %d: %s", generation, name(a.ErrorCode))
}

// varying matches the hash, time and metadata version at the end of the records that have them.
var varying = regexp.MustCompile(`^(record [36] .*010008).{16}$|^(record 16 .*).{32}(00)$`)

// ownTag matches an assignment epoch with group.TagActivity or group.TagPartitionCounts, which Kafka skips.
var ownTag = regexp.MustCompile(`^(record 6 .*)0[23](0008.{16})(?:6643.{134})?(?:68..(?:.{40})+)?$`)

// records logs the newest value of each key of the group, for the given record types or all.
func (w *rawClient) records(types ...int16) {
	const topic = "__consumer_offsets"
	ends, err := kadm.NewClient(w.client).ListEndOffsets(w.t.Context(), topic)
	check(w.t, err)
	cl, newest := w.dial(kgo.ConsumeTopics(topic), kgo.KeepControlRecords()), map[group.RecordKey]string{}
	defer cl.Close()
	for next := int64(0); next < ends[topic][0].Offset; {
		fetches := cl.PollFetches(w.t.Context())
		check(w.t, fetches.Err())
		for _, raw := range fetches.Records() {
			next = raw.Offset + 1
			decoded, _ := group.DecodeRecord(raw.Key, raw.Value) // fails for transaction markers
			if r, ok := decoded.(*group.MembershipRecord); ok && r.Group == w.group && (types == nil || slices.Contains(types, r.Type)) {
				line := ownTag.ReplaceAllString(fmt.Sprintf("record %d %x %x", r.Type, raw.Key, raw.Value), "${1}01$2")
				newest[r.RecordKey] = varying.ReplaceAllString(line, "$1$2...$3")
				if r.Tombstone() {
					delete(newest, r.RecordKey)
				}
			}
		}
	}
	w.lines = append(w.lines, slices.Sorted(maps.Values(newest))...)
}
