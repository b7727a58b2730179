package console_test

import (
	"cmp"
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/config"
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

func TestConsoleThrottlesAWholeLargeTopicIfItsListWouldBeTooLong(t *testing.T) {
	testkit.Slow(t)
	const leaders, followers = "leader.replication.throttled.replicas", "follower.replication.throttled.replicas"
	c := karsttest.StartCluster(t, 2, settings(on, loopback)...)
	admin, u := kadm.NewClient(connect(t, c.Bootstrap())), newUser(t, c.Broker(1))
	longest := strings.Repeat("0", config.MaxValueBytes-2) + ":1"
	_, err1 := admin.CreateTopic(t.Context(), 500, 1, map[string]*string{leaders: &longest}, "large")
	_, err2 := admin.CreateTopic(t.Context(), 1, 1, map[string]*string{leaders: new("*")}, "small")
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	const lists = "/topic/settings?format=csv&name="
	u.await(200, lists+"small", leaders+",*,")
	u.post(200, "/moves", "do=Set throttle&rate=2")
	u.await(200, "/moves", "2.0 MiB/s")
	u.post(200, "/moves", "do=Move partition&topic=large&partition=1&brokers=1,2")
	u.await(200, lists+"large", leaders+",*,")
	u.await(200, lists+"large", followers+",1:")

	u.post(200, "/moves", "do=Remove throttle")
	u.await(200, lists+"large", leaders+",,default")
	u.await(200, lists+"large", followers+",,default")
	u.await(200, lists+"small", leaders+",*,")
}
