package archive_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

func frequentGC() testcluster.Option {
	return testcluster.WithSettings("karst.store.sweep.interval.ms=100")
}

// awaitNoGarbage waits until topics/ contains only one catalog of that many bytes and its data
// objects. With 0 bytes it may also be empty.
func (s *testCluster) awaitNoGarbage(bytes int64) {
	s.T.Helper()
	ctx := s.Ctx()
	s.Eventually(func() error {
		names := s.list(archive.TopicsPrefix)
		var want []string
		var sum int64
		if i := slices.IndexFunc(names, func(n string) bool { return strings.HasSuffix(n, ".catalog") }); i >= 0 {
			key, _ := archive.ParseObjectKey(names[i])
			c, err := storereader.PartitionReader{Store: s.store, ID: key.Partition}.ReadCatalog(ctx, key.Name)
			if err != nil {
				return err
			}
			want = append(want, names[i])
			for _, p := range c.DataObjects {
				want, sum = append(want, archive.DataObjectKey(key.Partition, p.Name)), sum+p.Bytes
			}
		}
		slices.Sort(want)
		if !slices.Equal(names, want) || sum != bytes {
			return fmt.Errorf("the store has %v; its first catalog needs %v with %d bytes of %d", names, want, sum, bytes)
		}
		return nil
	})
}

func (s *testCluster) leaderOf(topic string) int32 {
	s.T.Helper()
	leader := int32(-1)
	s.Eventually(func() error {
		for _, a := range s.describe(topic) {
			if len(a.Topics) > 0 && a.Topics[0].LedPartitions > 0 {
				leader = a.Broker
				return nil
			}
		}
		return fmt.Errorf("nobody leads %s", topic)
	})
	return leader
}

func TestLateUploadsOfAStoppedLeaderLeaveNoGarbage(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3, frequentGC())
	s.CreateTopic("clicks", 1, tiered, keepsNone)
	s.fill("clicks", 0, 0, 100)
	s.awaitTiered("clicks", 0, 100)

	var first atomic.Bool
	held, release := make(chan string, 1), make(chan struct{})
	s.s3.SetFaultFunc(func(r objstoretest.Request) objstoretest.Fault {
		if r.Op == objstore.OpPut && strings.HasSuffix(r.Name, ".catalog") && !first.Swap(true) {
			held <- r.Name
			return objstoretest.Fault{Hold: release, Late: true}
		}
		return objstoretest.Fault{}
	})
	s.fill("clicks", 0, 100, 150)
	s.Eventually(func() error { return testkit.ErrorUnless(len(held) == 1, "no catalog is being written") })
	s.Brokers[s.leaderOf("clicks")-1].Stop()
	s.fill("clicks", 0, 150, 200)
	bytes := s.awaitTiered("clicks", 0, 200).ArchivedBytes
	s.awaitNoGarbage(bytes)

	// Garbage collection must wait, or it could delete the late catalog before the test has seen
	// it.
	s.s3.SetFaultFunc(func(r objstoretest.Request) (f objstoretest.Fault) {
		if r.Op != objstore.OpGet {
			f.Err = objstoretest.ErrUnavailable
		}
		return f
	})
	close(release)
	late := <-held
	s.Eventually(func() error {
		return testkit.ErrorUnless(slices.Contains(s.list(archive.TopicsPrefix), late), "it has not landed")
	})
	s.s3.SetFaultFunc(nil)
	s.awaitNoGarbage(bytes)
	s.checkFilled("clicks", 0, 0, 200)
}

func TestProducersContinueWhileUploadsFail(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, testcluster.WithSettings("karst.store.timeout.ms=1000"))
	s.CreateTopic("clicks", 1, tiered, keepsNone)
	s.s3.SetFault(objstoretest.Fault{Hold: make(chan struct{})}, objstore.OpPut)
	s.fill("clicks", 0, 0, 100)
	s.await("clicks", 0, "a lag", func(p kctlmsg.ArchivedPartition) bool { return p.LagMs > 200 && p.LagBytes > 20_000 })
	s.s3.SetFault(objstoretest.Fault{Err: objstore.ErrDenied})
	s.await("clicks", 0, "an error, with all records still local", func(p kctlmsg.ArchivedPartition) bool {
		return p.Error != "" && p.LocalStart == 0 && p.ArchivedEnd == -1 && p.LocalBytes == p.LagBytes
	})
	s.fill("clicks", 0, 100, 150)
	s.checkFilled("clicks", 0, 0, 150)

	s.s3.SetFaultFunc(nil)
	s.await("clicks", 0, "the end of the lag", func(p kctlmsg.ArchivedPartition) bool {
		return p.LocalStart == 150 && p.UploadStatus == kctlmsg.UploadStatus{}
	})
	s.checkFilled("clicks", 0, 0, 150)
}

func TestUploadRateLimitChangesAtRunTime(t *testing.T) {
	testkit.SlowParallel(t)
	const rate = "remote.log.manager.copy.max.bytes.per.second"
	s := startCluster(t, 1, testcluster.WithSettings(rate+"=1")) // one data object passes, and the next takes an hour
	s.CreateTopic("clicks", 1, tiered)
	s.fill("clicks", 0, 0, 100)
	s.await("clicks", 0, "a lag", func(p kctlmsg.ArchivedPartition) bool { return p.LagMs > 300 })
	if written := s.s3.BytesTransferred(objstore.OpPut); written > 10_000 {
		t.Errorf("%d bytes were written at one a second", written)
	}
	s.AlterConfigs("", rate+"=100000000")
	s.awaitArchived("clicks", 0, 100)
}

func TestDeletedRecordsAreRemovedFromTheStore(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, frequentGC(), testcluster.WithSettings("karst.backup.retention.ms=1000"))
	s.CreateTopic("clicks", 1, tiered, keepsNone)
	s.fill("clicks", 0, 0, 200)
	s.awaitTiered("clicks", 0, 200)

	deleted, err := s.Admin.DeleteRecords(s.Ctx(), kadm.Offsets{"clicks": {0: {Topic: "clicks", At: 52}}})
	s.Must(err)
	s.Must(deleted.Error())
	s.checkFilled("clicks", 0, 52, 200)

	s.AlterConfigs("clicks", "retention.bytes=10000")
	kept := s.await("clicks", 0, "retention", func(p kctlmsg.ArchivedPartition) bool { return p.ArchivedBytes < 16_000 })
	start := s.offset("clicks", 0, logStart)
	if kept.ArchivedBytes < 10_000 || start <= 52 {
		t.Errorf("the log starts at %d, and the status is %+v", start, kept)
	}
	s.awaitNoGarbage(kept.ArchivedBytes)
	s.checkFilled("clicks", 0, start, 200)

	s.AlterConfigs("clicks", "retention.bytes=-1", "remote.storage.enable=false", "remote.log.delete.on.disable=true")
	s.awaitOffset("clicks", 0, logStart, 200)
	s.awaitNoGarbage(0)
	s.fill("clicks", 0, 200, 250)
	s.AlterConfigs("clicks", tiered)
	s.awaitNoGarbage(s.awaitTiered("clicks", 0, 250).ArchivedBytes)
	s.checkFilled("clicks", 0, 200, 250)

	_, err = s.Admin.DeleteTopic(s.Ctx(), "clicks")
	s.Must(err)
	s.Client.PurgeTopicsFromClient("clicks")
	s.CreateTopic("clicks", 1, tiered, keepsNone)
	s.Produce("clicks", 0, "new")
	s.awaitNoGarbage(s.awaitTiered("clicks", 0, 1).ArchivedBytes)
	if got := s.Read("clicks", 0, 1); got[0] != "0:new" {
		t.Errorf("the new topic has %v", got)
	}
}

// inTurn returns an option that applies the next of the given options to each successive broker.
func inTurn[F ~func(T), T any](options ...F) F {
	return func(o T) {
		options[0](o)
		options = options[1:]
	}
}

func TestBrokerWithADirectoryOfItsOwnNeitherUploadsNorDeletes(t *testing.T) {
	testkit.SlowParallel(t)
	where, elsewhere := directory(t), t.TempDir()
	shared := testcluster.WithSettings("karst.store=" + where["karst.store"])
	own := testcluster.WithSettings("karst.store=file://" + elsewhere)
	s := startClusterOn(t, where, 2, inTurn(shared, own))
	s.CreateTopic("clicks", 2, tiered, keepsNone)
	s.fill("clicks", 0, 0, 50)
	s.fill("clicks", 1, 0, 50)
	s.Eventually(func() error {
		all := s.describe("clicks")
		if len(all[0].Topics)+len(all[1].Topics) < 2 {
			return fmt.Errorf("the status is %+v", all)
		}
		first, second := all[0].Topics[0], all[1].Topics[0]
		ok := first.LedPartitions+second.LedPartitions == 2 && strings.Contains(all[1].HaltReason, "the same mounted shared directory")
		for _, p := range first.Partitions {
			ok = ok && p.LocalStart == 50
		}
		for _, p := range second.Partitions {
			ok = ok && p.Error == all[1].HaltReason && p.LocalStart == 0
		}
		return testkit.ErrorUnless(ok, "the status is %+v", all)
	})
	if written, err := os.ReadDir(elsewhere); len(written) > 0 || err != nil {
		t.Errorf("the second broker's directory has %v (%v)", written, err)
	}

	// It has kept its replica of the partition that the other broker has archived.
	dirs, err := s.Admin.DescribeBrokerLogDirs(s.Ctx(), 2, nil)
	s.Must(err)
	for partition := range int32(2) {
		if p, _ := dirs.LookupPartition("clicks", partition); p.Size < 10_000 {
			t.Errorf("broker 2 has only %d bytes of partition %d", p.Size, partition)
		}
	}
}

func TestFormerlyCompactedTopicIsReadAcrossItsGaps(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, testcluster.WithSettings("log.cleaner.backoff.ms=20"))
	s.CreateTopic("table", 1, "cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0")
	var want []string
	for i := range 60 { // only every seventh key stays
		key := "again"
		if i%7 == 3 || i == 59 {
			key, want = fmt.Sprint(i), append(want, fmt.Sprintf("%d:%s", i, valueAt(int64(i))))
		} else if i == 58 {
			want = append(want, fmt.Sprintf("%d:%s", i, valueAt(int64(i))))
		}
		r := &kgo.Record{Topic: "table", Key: []byte(key), Value: []byte(valueAt(int64(i)))}
		s.Must(s.Client.ProduceSync(s.Ctx(), r).FirstErr())
	}
	compacted := func() error {
		got := s.Read("table", 0, len(want))
		return testkit.ErrorUnless(slices.Equal(got, want), "the topic has %v", got)
	}
	s.Eventually(compacted)
	s.AlterConfigs("table", "cleanup.policy=delete")
	s.AlterConfigs("table", tiered, keepsNone)
	s.awaitTiered("table", 0, 60)
	s.Must(compacted())
}
