// Package archive_test tests tiered storage, backups, restores and the recovery of deleted topics
// on an in-process cluster.
package archive_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// Topic settings. A topic with both keeps nothing on the local disks for longer than a moment.
const (
	tiered    = "remote.storage.enable=true"
	keepsNone = "local.retention.ms=1"
)

// testCluster is a cluster with an object store and a client. Its methods fail the test on any
// error.
type testCluster struct {
	testcluster.Cluster
	s3    *s3test.Server // injects faults and counts the brokers' requests; nil after startClusterOn
	store objstore.Store // direct access for the test, without injected faults
	where map[string]string
}

// startCluster starts n brokers with their own S3 server, and waits until they may upload.
func startCluster(t *testing.T, n int, opts ...testcluster.Option) *testCluster {
	t.Helper()
	server := s3test.Start(t)
	s := startClusterOn(t, server.BrokerSettings(), n, opts...)
	s.s3, s.store = server, server.DirectClient(nil)
	s.awaitOwner()
	return s
}

// directory returns the settings of a new store in a directory.
func directory(t *testing.T) map[string]string {
	return map[string]string{"karst.store": "file://" + t.TempDir()}
}

// startClusterOn starts n brokers on the store that the settings in where describe, such as another
// cluster's; nil means no store. It does not wait until the cluster owns the store. Data objects
// have 4 KiB, records wait 50 ms for an upload, and backups are made only on request. The caller's
// options override these settings.
func startClusterOn(t *testing.T, where map[string]string, n int, opts ...testcluster.Option) *testCluster {
	t.Helper()
	all := []string{
		"karst.store.piece.bytes=4096", "karst.store.block.bytes=1024", "karst.store.upload.interval.ms=50",
		"remote.log.manager.task.interval.ms=20", "log.retention.check.interval.ms=50", "karst.backup.interval.ms=0",
	}
	for name, value := range where {
		all = append(all, name+"="+value)
	}
	s := &testCluster{where: where}
	if where != nil {
		s.store = s3test.Open(t, where)
	}
	s.Cluster = testcluster.Start(t, n, testcluster.WithLoopbackPort, testcluster.Lightweight,
		testcluster.WithSettings(all...), testcluster.CombineOptions(opts...))
	return s
}

// with returns the cluster for use in a subtest.
func (s *testCluster) with(t *testing.T) *testCluster {
	sub := *s
	sub.T = t
	return &sub
}

// valueAt is what fill writes at an offset: 200 bytes, so that about 20 records fill a data object.
func valueAt(offset int64) string { return fmt.Sprintf("%0200d", offset) }

// fill writes the offsets [from, end) in batches of up to five. The partition's end offset must be
// from.
func (s *testCluster) fill(topic string, partition int32, from, end int64) {
	s.T.Helper()
	for ctx := s.Ctx(); from < end; {
		var records []*kgo.Record
		for ; from < end && len(records) < 5; from++ {
			records = append(records, &kgo.Record{Topic: topic, Partition: partition, Value: []byte(valueAt(from))})
		}
		s.Must(s.Client.ProduceSync(ctx, records...).FirstErr())
	}
}

// checkFilled checks that a partition begins with the records that fill wrote at [from, end).
func (s *testCluster) checkFilled(topic string, partition int32, from, end int64) {
	s.T.Helper()
	for i, r := range s.Records(topic, partition, int(end-from)) {
		if want := from + int64(i); r.Offset != want || string(r.Value) != valueAt(want) {
			s.T.Fatalf("%s-%d has %q at offset %d, want the record of offset %d", topic, partition, r.Value, r.Offset, want)
		}
	}
}

// These are the special timestamps with which ListOffsets requests a position in the log.
const (
	logEnd       = -1
	logStart     = -2
	localStart   = -4
	lastArchived = -5
)

// offset returns the result of ListOffsets. It retries during a leader change.
func (s *testCluster) offset(topic string, partition int32, timestamp int64) (offset int64) {
	s.T.Helper()
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition, p.Timestamp = partition, timestamp
	q, ctx := kmsg.NewPtrListOffsetsRequest(), s.Ctx()
	q.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	s.Eventually(func() error {
		a, err := q.RequestWith(ctx, s.Client)
		if err != nil {
			return err
		}
		offset = a.Topics[0].Partitions[0].Offset
		return kerr.ErrorForCode(a.Topics[0].Partitions[0].ErrorCode)
	})
	return offset
}

// awaitOffset waits until ListOffsets gives want.
func (s *testCluster) awaitOffset(topic string, partition int32, timestamp, want int64) {
	s.T.Helper()
	s.Eventually(func() error {
		if got := s.offset(topic, partition, timestamp); got != want {
			return fmt.Errorf("ListOffsets(%d) of %s-%d is %d, want %d", timestamp, topic, partition, got, want)
		}
		return nil
	})
}

// describe returns the status of each running broker. With a topic, it has that topic's partitions.
func (s *testCluster) describe(topic string) (all []kctlmsg.ArchiveStatus) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.RequestTimeout)
	defer cancel()
	for _, i := range s.RunningBrokers() {
		s.Eventually(func() error { // a restart has closed the connection
			a, err := kctlmsg.DescribeArchive.Call(ctx, s.Client.SeedBrokers()[i], kctlmsg.DescribeArchiveRequest{Topic: topic})
			if err == nil {
				all = append(all, a)
			}
			return err
		})
	}
	return all
}

// controller returns the controller once the brokers agree on one.
func (s *testCluster) controller() *testcluster.Broker {
	s.T.Helper()
	var claims []kctlmsg.ArchiveStatus
	s.Eventually(func() error {
		claims = slices.DeleteFunc(s.describe(""), func(a kctlmsg.ArchiveStatus) bool { return a.Backups == nil })
		return testkit.ErrorUnless(len(claims) == 1, "%d brokers are the controller", len(claims))
	})
	return s.Brokers[claims[0].Broker-1]
}

// awaitOwner waits until every broker knows that this cluster owns the store.
func (s *testCluster) awaitOwner() {
	s.T.Helper()
	s.Eventually(func() error {
		for _, a := range s.describe("") {
			if a.HaltReason != "" {
				return fmt.Errorf("broker %d is halted: %s", a.Broker, a.HaltReason)
			}
		}
		return nil
	})
}

// await returns the first status from a partition's leader for which ok returns true.
func (s *testCluster) await(topic string, partition int32, what string, ok func(kctlmsg.ArchivedPartition) bool,
) (found kctlmsg.ArchivedPartition) {
	s.T.Helper()
	s.Eventually(func() error {
		all := s.describe(topic)
		for _, a := range all {
			for _, t := range a.Topics {
				for _, found = range t.Partitions {
					if found.Partition == partition && ok(found) {
						return nil
					}
				}
			}
		}
		return fmt.Errorf("waited for %s of %s-%d, and the status is %+v", what, topic, partition, all)
	})
	return found
}

// awaitArchived waits until the records below end are in the store.
func (s *testCluster) awaitArchived(topic string, partition int32, end int64) kctlmsg.ArchivedPartition {
	s.T.Helper()
	return s.await(topic, partition, fmt.Sprint("the archived end ", end),
		func(p kctlmsg.ArchivedPartition) bool { return p.ArchivedEnd >= end })
}

// awaitTiered waits until the records below end have left the leader's disk.
func (s *testCluster) awaitTiered(topic string, partition int32, end int64) kctlmsg.ArchivedPartition {
	s.T.Helper()
	return s.await(topic, partition, fmt.Sprint("the local start ", end),
		func(p kctlmsg.ArchivedPartition) bool { return min(p.LocalStart, p.ArchivedEnd) >= end })
}

// list returns the sorted names of the objects below dir, which is empty or ends in a slash.
func (s *testCluster) list(dir string) (names []string) {
	s.T.Helper()
	s.Must(s.store.List(s.Ctx(), dir, func(o objstore.Object) error {
		names = append(names, o.Name)
		return nil
	}))
	slices.Sort(names)
	return names
}
