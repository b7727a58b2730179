package archive_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// joinConsumers waits until a new member of a KIP-848 group has the partition of the topic t.
func (s *testCluster) joinConsumers(member string) {
	s.T.Helper()
	q, ctx := kmsg.NewPtrConsumerGroupHeartbeatRequest(), s.Ctx()
	q.Group, q.MemberID, q.RebalanceTimeoutMillis, q.SubscribedTopicNames = "consumers", member, 600_000, []string{"t"}
	q.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	s.Eventually(func() error {
		a, err := q.RequestWith(ctx, s.Client)
		if err != nil {
			return err
		}
		return testkit.ErrorUnless(a.Assignment != nil && len(a.Assignment.Topics) > 0, "%s is told %+v", member, a)
	})
}

// joinStreams is joinConsumers for a streams group.
func (s *testCluster) joinStreams(member string) {
	s.T.Helper()
	q, ctx := kmsg.NewPtrStreamsGroupHeartbeatRequest(), s.Ctx()
	q.Group, q.MemberID, q.ProcessID, q.RebalanceTimeoutMillis = "app", member, &member, 600_000
	q.ActiveTasks, q.StandbyTasks, q.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
	q.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
		Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{
			SubtopologyID: "0", SourceTopics: []string{"t"}, StateChangelogTopics: []kmsg.TopicInfo{{Topic: "app-log"}},
		}},
	}
	s.Eventually(func() error {
		a, err := q.RequestWith(ctx, s.Client.SeedBrokers()[0])
		if err != nil {
			return err
		}
		return testkit.ErrorUnless(len(a.ActiveTasks) > 0, "%s is told %+v", member, a)
	})
}

// The group members in the backup disappeared with the old cluster, and never left their groups.
func TestGroupsReplaceTheirOldMembersAfterATakeover(t *testing.T) {
	testkit.SlowParallel(t)
	quick := []string{"group.streams.initial.rebalance.delay.ms=0"}
	old := startClusterOn(t, directory(t), 1, restorable(testcluster.WithSettings(quick...))...)
	old.CreateTopic("t", 1)
	old.Produce("t", 0, "a", "b")
	old.commitOffset("consumers", "t", 1)
	old.commitOffset("app", "t", 2)
	old.joinConsumers("old")
	old.joinStreams("old")
	old.createCompleteBackup()
	old.loseCluster()

	for _, kind := range []string{"group.consumer.", "group.streams."} {
		quick = append(quick, kind+"min.heartbeat.interval.ms=50", kind+"heartbeat.interval.ms=50",
			kind+"min.session.timeout.ms=300", kind+"session.timeout.ms=300")
	}
	s := old.successor(1, restorable(testcluster.WithSettings(quick...))...)
	s.restore(kctlmsg.RestoreRequest{TakeOver: true})
	s.joinConsumers("new")
	s.joinStreams("new")
	s.wantOffset("consumers", "t", 1)
	s.wantOffset("app", "t", 2)
}

// The producers have not been restarted, and the new cluster listens at the old one's address.
func TestProducersOfALostClusterNeitherLoseNorDuplicateRecords(t *testing.T) {
	t.Parallel()
	s := startClusterOn(t, directory(t), 1, restorable()...)
	var address atomic.Pointer[string]
	address.Store(&s.Addresses()[0])
	follows := kgo.Dialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
		if to := address.Load(); to != nil {
			return new(net.Dialer).DialContext(ctx, network, *to)
		}
		return nil, &net.OpError{Op: "dial", Err: errors.New("the cluster is lost")}
	})
	write := func(c *kgo.Client, value string) error {
		return c.ProduceSync(s.Ctx(), kgo.StringRecord(value)).FirstErr()
	}
	transact := func(c *kgo.Client, value string) {
		s.Must(errors.Join(c.BeginTransaction(), write(c, value), c.EndTransaction(s.Ctx(), kgo.TryCommit)))
	}
	transactor := func(id string, versions *kversion.Versions) *kgo.Client {
		return s.NewClient(follows, kgo.DefaultProduceTopic(id), kgo.TransactionalID(id), kgo.MaxVersions(versions),
			kgo.TransactionTimeout(10*time.Minute))
	}
	protocols := map[string]*kversion.Versions{"v1": kversion.V3_5_0(), "v2": kversion.Stable()}
	survivors := map[string]*kgo.Client{}
	for id, versions := range protocols {
		s.CreateTopic(id, 1)
		c := transactor(id, versions)
		transact(c, "committed")
		s.Must(errors.Join(c.BeginTransaction(), write(c, "open")))
		survivors[id] = c
	}
	s.CreateTopic("plain", 1)
	level, ahead := s.NewClient(follows, kgo.DefaultProduceTopic("plain")),
		s.NewClient(follows, kgo.DefaultProduceTopic("plain"))
	s.Must(errors.Join(write(level, "a"), write(ahead, "b")))
	s.createCompleteBackup()
	s.Must(write(ahead, "after the point"))
	address.Store(nil)
	s.loseCluster()

	s = s.successor(1, restorable()...)
	s.restore(kctlmsg.RestoreRequest{TakeOver: true})
	address.Store(&s.Addresses()[0])
	s.Produce("plain", 0, "c") // the first producer id of this cluster
	s.Must(errors.Join(write(level, "d"), write(ahead, "e")))
	s.wantValues("plain", "a", "b", "c", "d", "e")

	for id, survivor := range survivors {
		successor := transactor(id, protocols[id])
		s.Must(errors.Join(successor.BeginTransaction(), write(successor, "new")))
		err := errors.Join(write(survivor, "second half"), survivor.EndTransaction(s.Ctx(), kgo.TryCommit))
		if !errors.As(err, new(*kerr.Error)) {
			t.Errorf("%s: the transaction of the old cluster ends with %v", id, err)
		}
		s.Must(successor.EndTransaction(s.Ctx(), kgo.TryCommit))
		s.wantValues(id, "committed", "new")
	}
}
