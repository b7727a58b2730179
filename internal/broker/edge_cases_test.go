package broker_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestOffsetFetchBeforeTheOffsetsTopicExists(t *testing.T) {
	w := dial(t, withGroups(t))
	want(t, "OffsetFetch", ask[*kmsg.OffsetFetchResponse](w, 7, &kmsg.OffsetFetchRequest{Group: "g"}).ErrorCode, 16)
}

func TestGroupWithAnEmptyNameCanBeDeleted(t *testing.T) {
	w := dial(t, withGroups(t))
	testkit.Eventually(t, "a commit", func() bool { return codes(ask[*kmsg.OffsetCommitResponse](w, 8, commitReq(w, 8, "", 5, 0)))[0] == 0 })
	want(t, "DeleteGroups", ask[*kmsg.DeleteGroupsResponse](w, 2, &kmsg.DeleteGroupsRequest{Groups: []string{""}}).Groups[0].ErrorCode, 0)
	if got, _ := seenOffsets(w, "", false); got[0] != -1 {
		t.Errorf("offset %d is left", got[0])
	}
}

func TestSyncGroupV5RequiresTheProtocol(t *testing.T) {
	w := dial(t, withGroups(t))
	awaitCoordinator(w, "sync")
	m := joinAlone(w, 9, "sync", nil)
	req := &kmsg.SyncGroupRequest{Group: m.group, MemberID: m.id, Generation: m.resp.Generation}
	want(t, "v4", ask[*kmsg.SyncGroupResponse](w, 4, req).ErrorCode, 0)
	want(t, "v5", ask[*kmsg.SyncGroupResponse](w, 5, req).ErrorCode, 23)
}

// Kafka treats "" as an instance id, so all clients that send it instead of null fence each other.
func TestEmptyInstanceIDMeansADynamicMember(t *testing.T) {
	w := dial(t, withGroups(t))
	awaitCoordinator(w, "dynamic")
	first := ask[*kmsg.JoinGroupResponse](w, 5, joinReq("dynamic", "", new("")))
	want(t, "first join", first.ErrorCode, 79)
	want(t, "second join", ask[*kmsg.JoinGroupResponse](w, 5, joinReq("dynamic", first.MemberID, new(""))).ErrorCode, 0)
}

func TestCommitsToAnUnknownGroup(t *testing.T) {
	w := dial(t, withGroups(t))
	awaitCoordinator(w, "unknown")
	req := commitReq(w, 9, "unknown", 1, 0)
	req.MemberID, req.Generation = "m", 5
	want(t, "OffsetCommit v8", codes(ask[*kmsg.OffsetCommitResponse](w, 8, req))[0], 22)
	want(t, "OffsetCommit v9", codes(ask[*kmsg.OffsetCommitResponse](w, 9, req))[0], 69)

	p := newTxnProducer(w, "x")
	inTxn := func(version int16, generation int32) int16 {
		return p.offsets(version, "unknown", 1, func(r *kmsg.TxnOffsetCommitRequest) { r.MemberID, r.Generation = "m", generation })
	}
	want(t, "TxnOffsetCommit v3 with a generation", inTxn(3, 5), 22)
	want(t, "TxnOffsetCommit v6 with a generation", inTxn(6, 5), 69)
	want(t, "TxnOffsetCommit without one", inTxn(3, -1), 0)
	want(t, "TxnOffsetCommit with a generation, once the group has pending offsets", inTxn(3, 5), 25)
}

func TestDescribeTopicPartitionsChecksCursorAndLimit(t *testing.T) {
	w := dial(t, withGroups(t))
	req := &kmsg.DescribeTopicPartitionsRequest{Topics: []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: "t"}}}
	if r := ask[*kmsg.DescribeTopicPartitionsResponse](w, 0, req); len(r.Topics[0].Partitions) != 1 || r.NextCursor == nil {
		t.Errorf("limit 0: %+v", r)
	}
	for _, req.Cursor = range []*kmsg.DescribeTopicPartitionsRequestCursor{{Topic: "t", Partition: -1}, {Topic: "other"}} {
		want(t, fmt.Sprint(req.Cursor), ask[*kmsg.DescribeTopicPartitionsResponse](w, 0, req).Topics[0].ErrorCode, 42)
	}
}

func TestFinalizedFeaturesEpochIncreases(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	req := &kmsg.ApiVersionsRequest{ClientSoftwareName: "test", ClientSoftwareVersion: "1"}
	before := ask[*kmsg.ApiVersionsResponse](w, 3, req).FinalizedFeaturesEpoch
	create(w, 7, nil, "epoch")
	if after := ask[*kmsg.ApiVersionsResponse](w, 3, req).FinalizedFeaturesEpoch; before <= 0 || after <= before {
		t.Errorf("epoch %d, then %d", before, after)
	}
}

func TestDescribeTransactionsRejectsAnEmptyID(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	states := ask[*kmsg.DescribeTransactionsResponse](w, 0, &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"", "none"}}).TransactionStates
	want(t, "empty", states[0].ErrorCode, 42)
	want(t, "unknown", states[1].ErrorCode, 105)
}

func TestFetchSessionOverADeletedTopic(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	req := kmsg.NewPtrFetchRequest()
	req.SessionEpoch = 0
	if req.SessionID = ask[*kmsg.FetchResponse](w, 13, req).SessionID; req.SessionID == 0 {
		t.Fatal("a full fetch without partitions gets no session")
	}
	next := func() int16 {
		req.SessionEpoch++
		return ask[*kmsg.FetchResponse](w, 13, req).Topics[0].Partitions[0].ErrorCode
	}
	req.Topics = []kmsg.FetchRequestTopic{{
		TopicID: create(w, 7, nil, "again")[0].TopicID, Partitions: []kmsg.FetchRequestTopicPartition{kmsg.NewFetchRequestTopicPartition()},
	}}
	want(t, "while it exists", next(), 0)
	ask[*kmsg.DeleteTopicsResponse](w, 5, &kmsg.DeleteTopicsRequest{TopicNames: []string{"again"}, TimeoutMillis: 10_000})
	want(t, "deleted", next(), 3)
	create(w, 7, nil, "again")
	want(t, "created again", next(), 103)
	req.SessionID, req.SessionEpoch = 0, -1
	want(t, "in a new session", next(), 100)
}

func TestFetchListsOnlyAbortedTransactionsInReturnedRange(t *testing.T) {
	w := dial(t, withGroups(t))
	p := newTxnProducer(w, "x")
	const aborts = 120
	for range aborts {
		testkit.Eventually(t, "a write", func() bool { return p.write(12, 0, "v") == 0 })
		want(t, "EndTxn", p.end(5, false), 0)
	}
	req, part := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	part.PartitionMaxBytes = 500 // four transactions; the sparse index may add one interval of 4 KiB
	req.IsolationLevel, req.Topics = 1, []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{part}}}
	if n := len(ask[*kmsg.FetchResponse](w, 12, req).Topics[0].Partitions[0].AbortedTransactions); n < 3 || n > aborts/3 {
		t.Errorf("%d aborted transactions are listed", n)
	}
}
