package broker_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

const offsetsTopic = "__consumer_offsets"

// deleteAllRecords deletes all records of a partition and returns the error code.
func deleteAllRecords(w *wire, topic string, partition int32) int16 {
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{
		Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: partition, Offset: -1}},
	}}
	return ask[*kmsg.DeleteRecordsResponse](w, 2, req).Topics[0].Partitions[0].ErrorCode
}

func withConfig(name, value string) func(*kmsg.CreateTopicsRequest) {
	return func(r *kmsg.CreateTopicsRequest) {
		r.Topics[0].Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: name, Value: &value}}
	}
}

func TestDeleteRecordsFollowsTheCleanupPolicy(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	for policy, code := range map[string]int16{"compact": 44, "compact,delete": 0, "delete": 0, "": 0} {
		topic := fmt.Sprint("policy-", len(policy))
		want(t, "CreateTopics", create(w, 7, withConfig("cleanup.policy", policy), topic)[0].ErrorCode, 0)
		want(t, "DeleteRecords with policy "+policy, deleteAllRecords(w, topic, 0), code)
	}
}

func TestClientsCannotDestroyCommittedOffsets(t *testing.T) {
	b := withGroups(t, karsttest.OnDisk(t.TempDir()))
	w := dial(t, b)
	awaitCoordinator(w, "g")
	ask[*kmsg.OffsetCommitResponse](w, 9, commitReq(w, 9, "g", 42, 0, 1))

	for p := range int32(3) {
		want(t, "DeleteRecords", deleteAllRecords(w, offsetsTopic, p), 17)
	}
	for kind, value := range map[kmsg.IncrementalAlterConfigOp]string{
		kmsg.IncrementalAlterConfigOpSet: "delete", kmsg.IncrementalAlterConfigOpAppend: "delete",
		kmsg.IncrementalAlterConfigOpSubtract: "compact", kmsg.IncrementalAlterConfigOpDelete: "",
	} {
		want(t, fmt.Sprint(kind, " cleanup.policy"), alter(w, offsetsTopic, op(kind, "cleanup.policy", value)).ErrorCode, 40)
	}
	// The topic must get the compact cleanup policy, or later changes to its settings would be
	// rejected.
	replace := kmsg.NewPtrAlterConfigsRequest()
	replace.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: offsetsTopic}}
	want(t, "AlterConfigs without the policy", ask[*kmsg.AlterConfigsResponse](w, 2, replace).Resources[0].ErrorCode, 0)
	want(t, "another setting", alter(w, offsetsTopic, op(kmsg.IncrementalAlterConfigOpSet, "segment.ms", "600000")).ErrorCode, 0)

	p := newTxnProducer(w, "x")
	add := kmsg.NewPtrAddPartitionsToTxnRequest()
	add.TransactionalID, add.ProducerID, add.ProducerEpoch = p.id, p.pid, p.epoch
	add.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: offsetsTopic, Partitions: []int32{0}}, {Topic: "t", Partitions: []int32{0}}}
	added := ask[*kmsg.AddPartitionsToTxnResponse](w, 3, add).Topics
	want(t, "AddPartitionsToTxn", added[0].Partitions[0].ErrorCode, 29)
	want(t, "AddPartitionsToTxn, the other topic", added[1].Partitions[0].ErrorCode, 55)

	del := kmsg.NewPtrDeleteTopicsRequest()
	del.TopicNames, del.Topics = []string{offsetsTopic}, []kmsg.DeleteTopicsRequestTopic{{TopicID: topicID(w, offsetsTopic)}}
	want(t, "DeleteTopics by name", ask[*kmsg.DeleteTopicsResponse](w, 5, del).Topics[0].ErrorCode, 17)
	want(t, "DeleteTopics by id", ask[*kmsg.DeleteTopicsResponse](w, 6, del).Topics[0].ErrorCode, 17)

	b.Restart()
	w = dial(t, b)
	awaitCoordinator(w, "g")
	if got, _ := seenOffsets(w, "g", false); got[0] != 42 {
		t.Errorf("the offset is %d after a restart, want 42", got[0])
	}
}

func TestOffsetsTopicIsCompactedWhoeverCreatesIt(t *testing.T) {
	for name, cause := range map[string]func(w *wire){
		"Metadata": func(w *wire) { metadataOf(w, 1, offsetsTopic) },
		"CreateTopics": func(w *wire) {
			want(w.t, "with another policy", create(w, 7, withConfig("cleanup.policy", "delete"), offsetsTopic)[0].ErrorCode, 40)
			want(w.t, "without a policy", create(w, 7, nil, offsetsTopic)[0].ErrorCode, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := dial(t, withGroups(t, karsttest.Setting("num.partitions", "1")))
			cause(w)
			testkit.Eventually(t, "the topic", func() bool { return metadata(w, offsetsTopic).ErrorCode == 0 })
			policy, _ := setting(w, offsetsTopic, "cleanup.policy")
			if n := len(metadata(w, offsetsTopic).Partitions); policy != "compact" || n != 3 {
				t.Errorf("policy %q, %d partitions", policy, n)
			}
		})
	}
}

// A topic whose name collides with an internal one would keep that one from ever being created.
func TestNamesOfInternalTopicsAreReserved(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	for _, name := range []string{"__consumer.offsets", "__Consumer_Offsets", "__transaction_state", "__share.group.state", "__cluster_metadata"} {
		want(t, name, create(w, 7, nil, name)[0].ErrorCode, 17)
	}
}
