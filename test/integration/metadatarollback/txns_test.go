// Package metadatarollback tests transactions on brokers whose metadata has been rolled back, so
// that it is older than their partition logs.
package metadatarollback

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// testCluster has the topic t, with three partitions of one replica each.
type testCluster struct {
	testcluster.Cluster
	dir      string
	versions *kversion.Versions
}

func withBothProtocols(t *testing.T, brokers int, run func(*testCluster)) {
	testkit.SlowParallel(t)
	for name, versions := range map[string]*kversion.Versions{"old": kversion.V3_5_0(), "2": kversion.Stable()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &testCluster{dir: t.TempDir(), versions: versions}
			s.Cluster = testcluster.Start(t, brokers, testcluster.Lightweight, testcluster.OnDisk(s.dir))
			_, err := s.Admin.CreateTopic(s.Ctx(), 3, 1, nil, "t")
			s.Must(err)
			s.AwaitLatestMetadata()
			run(s)
		})
	}
}

func (s *testCluster) producer(id string) *kgo.Client {
	return s.NewClient(kgo.TransactionalID(id), kgo.MaxVersions(s.versions))
}

// write begins a transaction with a record in each partition.
func (s *testCluster) write(p *kgo.Client, value string) *kgo.Client {
	s.T.Helper()
	s.Must(p.BeginTransaction())
	for i := range int32(3) {
		s.Must(p.ProduceSync(s.Ctx(), &kgo.Record{Topic: "t", Partition: i, Value: []byte(value)}).FirstErr())
	}
	return p
}

func (s *testCluster) commit(p *kgo.Client) {
	s.T.Helper()
	s.Must(p.EndTransaction(s.Ctx(), kgo.TryCommit))
}

// addOffset adds the offset 7 of the group g to the transaction of the id x.
func (s *testCluster) addOffset(p *kgo.Client) {
	id, epoch, err := p.ProducerID(s.Ctx())
	s.Must(err)
	old := s.NewClient(kgo.MaxVersions(kversion.V3_5_0()))
	add := kmsg.AddOffsetsToTxnRequest{TransactionalID: "x", ProducerID: id, ProducerEpoch: epoch, Group: "g"}
	commit := kmsg.TxnOffsetCommitRequest{
		TransactionalID: "x", ProducerID: id, ProducerEpoch: epoch, Group: "g", Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic: "t", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 7, LeaderEpoch: -1}},
		}},
	}
	s.Eventually(func() error {
		_, err := add.RequestWith(s.Ctx(), old)
		s.Must(err)
		a, err := commit.RequestWith(s.Ctx(), old)
		if err == nil && a.Topics[0].Partitions[0].ErrorCode != 0 {
			err = fmt.Errorf("%+v", a)
		}
		return err
	})
}

func (s *testCluster) wantRead(want ...string) {
	s.T.Helper()
	for i := range int32(3) {
		var got []string
		for _, r := range s.Records("t", i, len(want)) {
			got = append(got, string(r.Value))
		}
		if !slices.Equal(got, want) {
			s.T.Errorf("partition %d has %v, want %v", i, got, want)
		}
	}
}

func (s *testCluster) wantReported(want int) {
	s.T.Helper()
	got := 0
	for _, path := range s.find("karst.losses") {
		text, err := os.ReadFile(path)
		s.Must(err)
		got += strings.Count(string(text), "a transaction of producer")
	}
	if got != want {
		s.T.Errorf("%d aborted transactions are told, want %d", got, want)
	}
}

func (s *testCluster) find(name string) (paths []string) {
	for _, depth := range []string{"", "*", "*/*"} {
		found, err := filepath.Glob(filepath.Join(s.dir, depth, name))
		s.Must(err)
		paths = append(paths, found...)
	}
	return paths
}

// snapshot copies a directory of an idle broker, and returns a function that restores the copy.
func (s *testCluster) snapshot(dir string) (restore func()) {
	var copied string
	s.Eventually(func() error { // a temporary file may disappear
		copied = s.T.TempDir()
		return os.CopyFS(copied, os.DirFS(dir))
	})
	return func() {
		s.Must(os.RemoveAll(dir))
		s.Must(os.CopyFS(dir, os.DirFS(copied)))
	}
}

func TestRecoveryEndsTransactionsAccordingToOtherBrokersMarkers(t *testing.T) {
	withBothProtocols(t, 3, func(s *testCluster) {
		p := s.write(s.producer("x"), "committed")
		undecided := s.write(s.producer("y"), "undecided")
		s.AwaitLatestMetadata()
		restore := s.snapshot(filepath.Join(s.dir, "1"))
		s.commit(p)
		s.write(p, "unknown")
		for _, b := range s.Brokers {
			b.Stop()
		}
		restore()
		_, err := node.RecoverQuorum(filepath.Join(s.dir, "1"), false)
		s.Must(err)
		for _, name := range []string{"2/raft", "2/cluster.json", "3/raft", "3/cluster.json"} {
			s.Must(os.RemoveAll(filepath.Join(s.dir, name)))
		}
		s.StartBrokers(s.Brokers...)
		s.AwaitInSync()
		if undecided.EndTransaction(s.Ctx(), kgo.TryCommit) == nil {
			s.T.Error("a producer from before the recovery has committed")
		}
		s.commit(s.write(s.producer("x"), "after"))
		s.wantRead("committed", "after")
		s.wantReported(3 + 2)
	})
}

func TestTransactionsInALogThatIsAheadOfTheMetadata(t *testing.T) {
	for _, recovers := range []bool{false, true} {
		t.Run(fmt.Sprint("recovers=", recovers), func(t *testing.T) {
			withBothProtocols(t, 1, func(s *testCluster) { logAhead(s, recovers) })
		})
	}
}

func logAhead(s *testCluster, recovers bool) {
	p := s.write(s.producer("x"), "committed")
	s.addOffset(p)
	restoreAll := s.snapshot(s.dir)
	s.commit(p)
	s.write(s.producer("x"), "unknown")
	restoreLog := s.snapshot(s.find("t-0")[0])
	s.Brokers[0].Stop()
	restoreAll()
	restoreLog()
	if recovers {
		_, err := node.RecoverQuorum(s.dir, false)
		s.Must(err)
	}
	s.Brokers[0].Restart()
	s.commit(s.write(s.producer("x"), "after"))
	s.wantRead("committed", "after")
	s.wantReported(1)
	s.Eventually(func() error {
		offsets, err := groupoffsets.Fetch(s.Ctx(), s.Admin, "g")
		if o, _ := offsets.Lookup("t", 0); err == nil && o.At != 7 {
			err = fmt.Errorf("the group is at offset %d", o.At)
		}
		return err
	})
}

func TestTransactionSurvivesAKill(t *testing.T) {
	withBothProtocols(t, 1, func(s *testCluster) {
		p := s.producer("x")
		s.commit(s.write(p, "first"))
		s.write(p, "second")
		restore := s.snapshot(s.dir)
		s.Brokers[0].Stop()
		restore()
		s.Brokers[0].Restart()
		s.commit(p)
		s.wantRead("first", "second")
		s.wantReported(0)
	})
}
