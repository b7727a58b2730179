package console_test

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// A move that started first would run at full speed, although the operator had set a rate.
func TestConsoleStartsNoMoveThatItCannotThrottle(t *testing.T) {
	testkit.Slow(t)
	c := karsttest.StartCluster(t, 2, settings(secured...)...)
	admin := kadm.NewClient(connect(t, c.Bootstrap()))
	retry(t, func() error {
		_, err := admin.CreateTopic(t.Context(), 1, 1, nil, "t")
		if errors.Is(err, kerr.TopicAlreadyExists) {
			return nil
		}
		return err
	})
	rate := []kadm.AlterConfig{{Name: "leader.replication.throttled.rate", Value: new("1048576")}}
	app := kadm.UpsertSCRAM{User: "app", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "one"}
	allow := func() *kadm.ACLBuilder {
		return kadm.NewACLs().Allow("User:app").ResourcePatternType(kadm.ACLPatternLiteral)
	}
	retry(t, func() error {
		_, err1 := admin.AlterBrokerConfigs(t.Context(), rate)
		_, err2 := admin.CreateACLs(t.Context(), allow().Topics("t").Operations(kadm.OpDescribe))
		_, err3 := admin.CreateACLs(t.Context(), allow().Clusters().Operations(kadm.OpAlter, kadm.OpDescribeConfigs))
		r, err4 := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{app})
		return cmp.Or(err1, err2, err3, err4, r.Error())
	})
	u := newUser(t, c.Broker(1))
	retry(t, func() error {
		if status, body := u.send("/topics", u.signed("do=Log in&user=app&password=one")); status != 200 {
			return errors.New(body)
		}
		return nil
	})
	u.await(200, "/moves", "1.0 MiB/s")
	u.await(200, "/topic?name=t&format=csv", "\n0,")
	u.await(200, "/brokers?format=csv", "\n2,")
	status, body := u.send("/moves", u.signed("do=Move partition&topic=t&partition=0&brokers=1,2"))
	if status != 403 || !strings.Contains(body, "nothing was moved") {
		t.Errorf("status %d: %s", status, body)
	}
	// The controller answers this, so it cannot be stale. A move that has ended shows in the replicas.
	running, err := admin.ListPartitionReassignments(t.Context(), kadm.TopicsSet{"t": {0: {}}})
	if err != nil || len(running["t"][0].AddingReplicas) > 0 {
		t.Errorf("%+v, %v", running, err)
	}
	topics, err := kadm.NewClient(connect(t, c.Bootstrap())).ListTopics(t.Context(), "t")
	if err != nil || len(topics["t"].Partitions[0].Replicas) > 1 {
		t.Errorf("%+v, %v", topics, err)
	}
}

// A list of this topic's replicas would exceed the size limit of a config value.
func TestConsoleThrottlesATopicWithThousandsOfPartitions(t *testing.T) {
	testkit.Slow(t)
	const partitions = 2700
	c := karsttest.StartCluster(t, 3, settings(on, loopback)...)
	client, u := connect(t, c.Bootstrap()), newUser(t, c.Broker(1))
	large := kmsg.CreateTopicsRequestTopic{Topic: "large", NumPartitions: -1, ReplicationFactor: -1}
	var moves kadm.AlterPartitionAssignmentsReq
	for p := range int32(partitions) {
		large.ReplicaAssignment = append(large.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: p, Replicas: []int32{1, 2}})
		moves.Assign("large", p, []int32{1, 3})
	}
	small := kmsg.CreateTopicsRequestTopic{
		Topic: "small", NumPartitions: 1, ReplicationFactor: 1,
		Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "leader.replication.throttled.replicas", Value: new("*")}},
	}
	create := &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{large, small}, TimeoutMillis: 60_000}
	if r, err := create.RequestWith(t.Context(), client); err != nil || r.Topics[0].ErrorCode+r.Topics[1].ErrorCode != 0 {
		t.Fatal(r, err)
	}
	awaitVoters(t, u)
	c.Broker(3).Stop() // so that the moves cannot finish
	retry(t, func() error {
		started, err := kadm.NewClient(client).AlterPartitionAssignments(t.Context(), moves)
		return cmp.Or(err, started.Error())
	})
	u.await(200, "/moves?format=json", fmt.Sprintf(`"moving_partitions":%d`, partitions))

	const lists = "/topic/settings?format=csv&name="
	changeMoves(t, u, "do=Set throttle&rate=2")
	u.await(200, lists+"large", "leader.replication.throttled.replicas,*,")
	u.await(200, lists+"large", `follower.replication.throttled.replicas,"0:3,`)
	changeMoves(t, u, "do=Remove throttle")
	u.await(200, lists+"large", "leader.replication.throttled.replicas,,default")
	u.await(200, lists+"large", "follower.replication.throttled.replicas,,default")
	u.await(200, lists+"small", "leader.replication.throttled.replicas,*,")
}
