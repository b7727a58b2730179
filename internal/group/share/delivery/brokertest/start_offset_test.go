package brokertest

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestStartOffsetIsFixedAtSubscriptionWhileALeaderIsDown(t *testing.T) {
	testkit.Slow(t)
	c := karsttest.StartCluster(t, 3, append(shareOptions(), karsttest.OnDisk(t.TempDir()))...)
	r := newShareFixture(t, c.Bootstrap(), "other")
	r.want(r.reset(0), nil) // creates the internal topics
	topic := kmsg.CreateTopicsRequestTopic{Topic: "jobs", NumPartitions: -1, ReplicationFactor: -1}
	topic.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{1}}}
	made := r.request(&kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{topic}, TimeoutMillis: 60_000})
	r.name, r.id = "jobs", made.(*kmsg.CreateTopicsResponse).Topics[0].TopicID
	write := func(skew time.Duration) {
		r.want(r.client().ProduceSync(t.Context(), &kgo.Record{Timestamp: time.Now().Add(skew)}).FirstErr(), nil)
	}
	write(30 * time.Minute)
	c.Broker(1).Stop()
	r.await(true, func() any {
		join := &kmsg.ShareGroupHeartbeatRequest{GroupID: "jobs", MemberID: "a", SubscribedTopicNames: []string{"jobs"}}
		a, err := join.RequestWith(t.Context(), r.cl)
		return err == nil && a.Assignment != nil && len(a.Assignment.TopicPartitions) == 1
	})
	c.Broker(1).Restart()
	r.seeds = c.Bootstrap()
	write(-time.Hour)
	r.await("1+1", r.position) // before any fetch
	r.want(r.session("a").next(10), "1-1#1")
}

func TestTopicCreatedAfterSubscriptionIsReadFromTheBeginning(t *testing.T) {
	r := newShareFixture(t, karsttest.Start(t, shareOptions()...).Bootstrap(), "other")
	r.want(r.reset(0), nil) // creates the internal topics
	r.name = "jobs"
	r.await(0, func() any { return r.heartbeat("a", 0).ErrorCode })
	_, err := r.adm.CreateTopic(t.Context(), 1, 1, nil, "jobs")
	r.want(err, nil)
	r.produce(r.client(), "0", "1")
	r.await("0+2", func() any { r.heartbeat("a", 0); return r.position() })
}

func TestGroupWithoutMembersSkipsUndeliverableOffsets(t *testing.T) {
	seeds := karsttest.Start(t, shareOptions()...).Bootstrap()
	for level, want := range map[string]int{"read_committed": 4, "read_uncommitted": 2} {
		r := newShareFixture(t, seeds, level, "share.isolation.level="+level)
		cl := r.client(kgo.TransactionalID(level))
		for i := range 3 {
			r.want(cl.BeginTransaction(), nil)
			r.produce(cl, "x")
			r.want(cl.EndTransaction(r.Context(), i != 1), nil)
		}
		r.want(r.reset(1), nil)
		r.await(fmt.Sprintf("%d+%d", want, 6-want), r.position)
	}
}
