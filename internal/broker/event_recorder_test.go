package broker

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
)

func TestEveryMutatingAPIRecordsEvents(t *testing.T) {
	changesNothing := []string{
		"UpdateFeatures", "KarstCheckStore", "KarstVerifyBackup", "KarstNotifyTest", "KarstCheckPassword",
	}
	all := eventBuilders()
	for key, row := range permissions {
		for _, op := range row.needs {
			changes := isAdminChange(key, acl.Request{Operation: op}) && !slices.Contains(changesNothing, row.name)
			if changes && all[key] == nil {
				t.Errorf("%s has no describer", row.name)
			}
		}
	}
}

func TestEventsFollowTheErrorCodeOfEachResponseEntry(t *testing.T) {
	q := &kmsg.AlterPartitionAssignmentsRequest{Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: "t"}}}
	a := &kmsg.AlterPartitionAssignmentsResponse{Topics: []kmsg.AlterPartitionAssignmentsResponseTopic{{Topic: "t"}}}
	for i, code := range []int16{codeNone, codeUnknownTopic, codeNone, codeRequestTimedOut} {
		q.Topics[0].Partitions = append(q.Topics[0].Partitions,
			kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: int32(i), Replicas: []int32{7}})
		a.Topics[0].Partitions = append(a.Topics[0].Partitions,
			kmsg.AlterPartitionAssignmentsResponseTopicPartition{Partition: int32(i), ErrorCode: code})
	}
	var l eventList
	reassignmentEvents(&l, q, a)
	const done = "topic t began to move: partition 0 to brokers 7; partition 2 to brokers 7"
	if len(l.events) != 2 || l.events[0].Text != done || l.events[0].Unconfirmed || !l.events[1].Unconfirmed {
		t.Errorf("%+v", l.events)
	}
}
