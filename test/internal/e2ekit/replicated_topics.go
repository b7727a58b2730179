package e2ekit

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// ReplicatedTopics are topics with one partition each, whose leadership a test moves between the
// brokers of a cluster.
type ReplicatedTopics struct {
	*testing.T
	Cluster *proc.Cluster
	Client  *kgo.Client
	Topics  []string
}

// Must ends the test if err is not nil.
func (a *ReplicatedTopics) Must(err error) {
	a.Helper()
	if err != nil {
		a.Fatal(err)
	}
}

// Lead makes the first of the brokers the leader of all topics, once all are in sync.
func (a *ReplicatedTopics) Lead(brokers ...int32) {
	a.Helper()
	admin := kadm.NewClient(a.Client)
	var order kadm.AlterPartitionAssignmentsReq
	var partitions kadm.TopicsSet
	for _, topic := range a.Topics {
		order.Assign(topic, 0, brokers)
		partitions.Add(topic, 0)
	}
	_, err := admin.AlterPartitionAssignments(Within(a.T), order)
	a.Must(err)
	for _, id := range brokers { // a former leader accepts writes until it learns of the election
		testkit.Eventually(a, fmt.Sprint("broker ", id, " sees all in sync and the leader ", brokers[0]), func() bool {
			_, _ = admin.ElectLeaders(Within(a.T), kadm.ElectPreferredReplica, partitions) // fails while out of sync
			all, err := (&kmsg.MetadataRequest{}).RequestWith(Within(a.T), a.Client.Broker(int(id)))
			return err == nil && !slices.ContainsFunc(all.Topics, func(t kmsg.MetadataResponseTopic) bool {
				p := t.Partitions[0]
				return slices.Contains(a.Topics, *t.Topic) && (p.Leader != brokers[0] || len(p.ISR) < len(brokers))
			})
		})
	}
}
