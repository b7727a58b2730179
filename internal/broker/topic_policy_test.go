package broker_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/karsttest"
)

type alteredResource = kmsg.IncrementalAlterConfigsRequestResource

// changeOf changes a topic, or the cluster default if topic is empty. A setting without = is
// deleted.
func changeOf(topic string, settings ...string) alteredResource {
	r := alteredResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
	if topic == "" {
		r.ResourceType = kmsg.ConfigResourceTypeBroker
	}
	for _, s := range settings {
		name, value, set := strings.Cut(s, "=")
		kind := kmsg.IncrementalAlterConfigOpDelete
		if set {
			kind = kmsg.IncrementalAlterConfigOpSet
		}
		r.Configs = append(r.Configs, op(kind, name, value))
	}
	return r
}

// wantAltered validates and then sends a request. Both must give the code for the last resource,
// and no error for the others.
func wantAltered(w *wire, what string, code int16, resources ...alteredResource) {
	w.t.Helper()
	for _, validate := range []bool{true, false} {
		req := &kmsg.IncrementalAlterConfigsRequest{Resources: resources, ValidateOnly: validate}
		got := ask[*kmsg.IncrementalAlterConfigsResponse](w, 1, req).Resources
		for _, r := range got[:len(got)-1] {
			want(w.t, what, r.ErrorCode, 0)
		}
		want(w.t, what, got[len(got)-1].ErrorCode, code)
	}
}

func TestProtectedTopicKeepsItsRecords(t *testing.T) {
	violation := kerr.PolicyViolation.Code
	w := dial(t, karsttest.Start(t, karsttest.Topic("orders", 1, "retention.ms", "30d"),
		karsttest.Topic("orders-app-repartition", 1, "retention.ms", "-1"), karsttest.Topic("scratch", 1)))
	wantAltered(w, "protect", 0, changeOf("", "karst.topic.protected=orders.*"))

	del := &kmsg.DeleteTopicsRequest{
		TopicNames: []string{"orders"}, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: topicID(w, "orders")}},
	}
	for _, version := range []int16{5, 6} { // by name and by id
		got := ask[*kmsg.DeleteTopicsResponse](w, version, del).Topics[0]
		if got.ErrorCode != violation || !strings.Contains(*got.ErrorMessage, "karst.topic.protected") {
			t.Fatalf("DeleteTopics v%d: %+v", version, got)
		}
	}
	want(t, "DeleteRecords", deleteAllRecords(w, "orders", 0), violation)
	want(t, "DeleteRecords by Kafka Streams", deleteAllRecords(w, "orders-app-repartition", 0), 0)
	want(t, "DeleteRecords in another topic", deleteAllRecords(w, "scratch", 0), 0)
	want(t, "DeleteRecords in a missing topic", deleteAllRecords(w, "orders-eu", 0), kerr.UnknownTopicOrPartition.Code)
	replace := &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "orders"},
	}}
	want(t, "AlterConfigs", ask[*kmsg.AlterConfigsResponse](w, 2, replace).Resources[0].ErrorCode, violation)

	wantAltered(w, "the same retention", 0, changeOf("orders", "retention.ms=30d"))
	wantAltered(w, "a shorter retention", violation, changeOf("orders", "retention.ms=29d"))
	wantAltered(w, "move the retention to the default", 0,
		changeOf("orders", "retention.ms"), changeOf("", "log.retention.ms=30d"))
	wantAltered(w, "unprotect and lower the default", violation,
		changeOf("", "karst.topic.protected", "log.retention.ms=1d"))
	wantAltered(w, "move the retention to the topic", 0,
		changeOf("", "log.retention.ms=1d"), changeOf("orders", "retention.ms=30d"))
	wantAltered(w, "an empty list", kerr.InvalidConfig.Code, changeOf("", "karst.topic.protected="))
	wantAltered(w, "unprotect and shorten", violation,
		changeOf("", "karst.topic.protected"), changeOf("orders", "retention.ms=1"))

	wantAltered(w, "shorten without protection", 0, changeOf("orders", "retention.ms=1"))
	want(t, "DeleteTopics without protection", ask[*kmsg.DeleteTopicsResponse](w, 6, del).Topics[0].ErrorCode, 0)
}

func TestTopicLimitsApplyToEveryRequest(t *testing.T) {
	violation := kerr.PolicyViolation.Code
	w := dial(t, withGroups(t, karsttest.Topic("wide", 5), karsttest.Topic("narrow", 1)))
	grow := func(topic string, count int32) int16 {
		req := kmsg.NewPtrCreatePartitionsRequest()
		req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: count}}
		return ask[*kmsg.CreatePartitionsResponse](w, 3, req).Topics[0].ErrorCode
	}
	assign := func(r *kmsg.CreateTopicsRequest) {
		topic := &r.Topics[0]
		topic.NumPartitions, topic.ReplicationFactor = -1, -1
		for p := range int32(3) {
			topic.ReplicaAssignment = append(topic.ReplicaAssignment,
				kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: p, Replicas: []int32{1}})
		}
	}
	validate := func(r *kmsg.CreateTopicsRequest) { r.ValidateOnly = true }
	for _, settings := range [][]string{
		{"karst.topic.max.partitions=2"}, {"karst.topic.max.partitions", "karst.topic.min.replication.factor=2"},
	} {
		wantAltered(w, "set the limit", 0, changeOf("", settings...))
		for _, change := range []func(*kmsg.CreateTopicsRequest){nil, assign, validate} {
			want(t, "a new topic", create(w, 7, change, "new")[0].ErrorCode, violation)
			want(t, "an existing topic", create(w, 7, change, "wide")[0].ErrorCode, kerr.TopicAlreadyExists.Code)
		}
	}
	want(t, "automatic creation", metadataOf(w, 1, "new").Topics[0].ErrorCode, violation)

	wantAltered(w, "set both limits", 0, changeOf("", "karst.topic.max.partitions=2"))
	want(t, "grow beyond the limit", grow("narrow", 3), violation)
	want(t, "grow a topic with one replica to the limit", grow("narrow", 2), 0)
	want(t, "keep the count", grow("wide", 5), kerr.InvalidPartitions.Code)
	awaitCoordinator(w, "g") // the internal topic violates both limits
}
