package powerloss

import (
	"encoding/json"
	"errors"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// Broker 1 follows broker 2 and loses power. It then returns while broker 2 is down. It may lead only
// if it had synced every committed record, whatever the settings are by then.
func TestBrokerLeadsAfterAPowerLossOnlyIfItsRecordsWereSynced(t *testing.T) {
	testkit.SlowParallel(t)
	const cache, fsync = "karst.durability=" + unsynced, "karst.durability=" + synced
	nothing := func(*testCluster) {}
	configureFollower := func(s *testCluster) { s.Brokers[0].Settings = append(s.Brokers[0].Settings, fsync) }
	for name, c := range map[string]struct {
		static                       []string
		atFirst, afterWrite, whenOff func(*testCluster)
		leads                        bool
	}{
		"default settings": {nil, nothing, nothing, nothing, true},
		"another topic uses cache": {
			nil, func(s *testCluster) { s.create("other", unsynced) }, nothing, nothing, true,
		},
		"only the topic uses fsync": {
			[]string{cache}, func(s *testCluster) { s.AlterConfigs("t", fsync) }, nothing, nothing, true,
		},
		"the topic changes to fsync before the power loss": {
			nil, func(s *testCluster) { s.AlterConfigs("t", cache) }, func(s *testCluster) { s.AlterConfigs("t", fsync) }, nothing, true,
		},
		"the broker restarts with fsync": {[]string{cache}, nothing, nothing, configureFollower, false},
		"the topic changes to fsync while the broker is down": {
			nil, func(s *testCluster) { s.AlterConfigs("t", cache) }, nothing, func(s *testCluster) { s.AlterConfigs("t", fsync) }, false,
		},
		"the cluster changes to fsync while the broker is down": {
			[]string{cache}, nothing, nothing, func(s *testCluster) { s.AlterConfigs("", fsync) }, false,
		},
		"the leader's file has cache": {
			[]string{cache}, func(s *testCluster) { configureFollower(s); s.Brokers[0].Restart() }, nothing, nothing, false,
		},
		"the leader changes to cache": {
			nil, func(s *testCluster) { s.setBrokerDurability(2, unsynced) }, nothing, nothing, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newCluster(t, 3, c.static...)
			follower, leader := s.Brokers[0], s.Brokers[1]
			s.createOn("t", []int32{2, 1}, "unclean.leader.election.enable=false", "min.insync.replicas=2")
			s.AwaitLatestMetadata()
			c.atFirst(s)
			s.AwaitInSync()
			s.produce("t", "a", "b")
			c.afterWrite(s)
			if c.leads {
				s.awaitStoredAsSynced(follower, "t")
			}
			s.cutPower(follower)
			s.awaitFenced(follower)
			c.whenOff(s)
			s.Kill(leader)
			s.StartBrokers(follower)
			s.awaitFenced(leader)
			topics, err := s.admin().ListTopics(s.Ctx(), "t")
			s.Must(err)
			if leads := topics["t"].Partitions[0].Leader == 1; leads != c.leads {
				t.Errorf("broker 1 leads: %t, want %t", leads, c.leads)
			}
			s.StartBrokers(leader)
			s.AwaitInSync()
			s.want(s.read("t"), "[a b]")
		})
	}
}

// A follower with durability=cache syncs only in the background, and background syncs are disabled
// on these brokers.
func TestFollowerInCacheModeSyncsForALeaderInFsyncMode(t *testing.T) {
	testkit.SlowParallel(t)
	s := newCluster(t, 3)
	s.createOn("t", []int32{2, 1}, "min.insync.replicas=2")
	s.setBrokerDurability(1, unsynced)
	s.produce("t", "a", "b")
}

func (s *testCluster) setBrokerDurability(id int32, value string) {
	s.Helper()
	change := []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "karst.durability", Value: &value}}
	results, err := s.Admin.AlterBrokerConfigs(s.Ctx(), change, id)
	s.Must(err)
	s.Must(results[0].Err)
	s.AwaitLatestMetadata()
}

func (s *testCluster) awaitFenced(b *testcluster.Broker) {
	s.Helper()
	admin := s.admin()
	testkit.Eventually(s, "the broker is fenced", func() bool {
		brokers, err := admin.ListBrokers(s.Ctx())
		for _, listed := range brokers {
			if int(listed.NodeID) == b.ID {
				return false
			}
		}
		return err == nil
	})
	s.AwaitLatestMetadata()
}

func (s *testCluster) awaitStoredAsSynced(b *testcluster.Broker, topic string) {
	s.Helper()
	testkit.Eventually(s, "the topic is stored as synced", func() bool {
		var stored durability.SyncedTopics
		text, _, _ := vfs.ReadFile(b.Disk, filepath.Join(b.Data, "synced-topics.json"))
		return json.Unmarshal(text, &stored) == nil && stored.Contains(topic)
	})
}

// The records are written under cache, and the transaction is committed under fsync.
func TestTransactionAcrossAChangeToFsyncIsNotCommittedWithoutItsRecords(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		x := s.transactor("t", true)
		s.AlterConfigs("t", "karst.durability")
		x.write("a")
		s.cutAllPower()
		for _, b := range s.Brokers {
			b.Settings = append(b.Settings, "karst.durability="+synced)
		}
		s.start()
		if err := x.commitError(); !errors.Is(err, kerr.TransactionAbortable) {
			s.Errorf("commit: %v, want %v", err, kerr.TransactionAbortable)
		}
	}, allCached)
}

func TestOpenTransactionSurvivesAPowerLossWithDefaultSettings(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		x := s.transactor("t", true)
		x.write("a")
		x.sendOffset("t", 5)
		for _, b := range s.Brokers {
			s.awaitStoredAsSynced(b, "__consumer_offsets")
		}
		s.powerCycle()
		x.end(commit)
		x.wantOffset("t", 5)
		x.wantCommitted("[a]")
	})
}

// The leader of the transaction's only partition uses cache, and its coordinator uses fsync.
func TestCommitSyncsThePartitionsOfALeaderInCacheMode(t *testing.T) {
	testkit.SlowParallel(t)
	s := newCluster(t, 3)
	coordinator := s.admin().FindTxnCoordinators(s.Ctx(), "t")["t"]
	s.Must(coordinator.Err)
	leader := coordinator.NodeID%3 + 1
	s.createOn("t", []int32{leader})
	s.setBrokerDurability(leader, unsynced)
	x := s.transactorOn("t", true)
	x.write("a")
	x.end(commit)
	s.powerCycle()
	x.wantCommitted("[a]")
}
