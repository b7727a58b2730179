package archive_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// readCluster is a testCluster for tests that send their own Fetch and ListOffsets requests.
type readCluster struct {
	*testCluster
	raw *kgo.Broker // the first broker, at the last Fetch version that names topics
}

func startReadCluster(t *testing.T, n int, pairs ...string) readCluster {
	return readCluster{testCluster: startCluster(t, n, testcluster.WithSettings(pairs...))}.sub(t)
}

// sub returns the cluster for use in a subtest, with its own connection.
func (s readCluster) sub(t *testing.T) readCluster {
	s.testCluster = s.with(t)
	s.raw = s.upTo(kmsg.Fetch, 12).SeedBrokers()[0]
	return s
}

// upTo returns a client that supports an API only up to a version.
func (s readCluster) upTo(key kmsg.Key, version int16, opts ...kgo.Opt) *kgo.Client {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.ListOffsets), 11)
	versions.SetMaxKeyVersion(int16(key), version)
	return s.NewClient(append(opts, kgo.MaxVersions(versions))...)
}

// tier creates a topic whose records below the offset archived are only in the store. The rest, up
// to end, stay local.
func (s readCluster) tier(topic string, archived, end int64) {
	s.T.Helper()
	s.CreateTopic(topic, 1, tiered, keepsNone)
	s.fill(topic, 0, 0, archived)
	s.keepFrom(topic, archived)
	s.fill(topic, 0, archived, end)
}

// keepFrom waits until a log has no local records, and then disables its local retention.
func (s readCluster) keepFrom(topic string, end int64) {
	s.T.Helper()
	s.awaitTiered(topic, 0, end)
	s.AlterConfigs(topic, "local.retention.ms=-2")
}

// blockObjectReads makes reads of the topics' objects hang until release is called.
func (s readCluster) blockObjectReads() (release func()) {
	hold := make(chan struct{})
	s.s3.SetFaultFunc(func(r objstoretest.Request) objstoretest.Fault {
		if r.Op == "get" && strings.HasSuffix(r.Name, ".piece") {
			return objstoretest.Fault{Hold: hold}
		}
		return objstoretest.Fault{}
	})
	s.T.Cleanup(func() { s.s3.SetFaultFunc(nil) })
	return func() { close(hold) }
}

// fetchOf builds a request for 1 MiB from the first partition of each topic. Its maximum wait is
// longer than the test.
func fetchOf(offset int64, topics ...string) *kmsg.FetchRequest {
	q := kmsg.NewPtrFetchRequest()
	q.MinBytes, q.MaxWaitMillis = 1, int32(2*testcluster.RequestTimeout/time.Millisecond)
	for _, topic := range topics {
		p := kmsg.NewFetchRequestTopicPartition()
		p.FetchOffset, p.PartitionMaxBytes = offset, 1<<20
		q.Topics = append(q.Topics, kmsg.FetchRequestTopic{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{p}})
	}
	return q
}

func (s readCluster) fetch(q *kmsg.FetchRequest) (all []kmsg.FetchResponseTopicPartition) {
	s.T.Helper()
	a, err := q.RequestWith(s.Ctx(), s.raw)
	s.Must(err)
	for _, t := range a.Topics {
		all = append(all, t.Partitions...)
	}
	return all
}

// spanOf returns the offset range in a response, or 0, 0 if it has no records.
func spanOf(p kmsg.FetchResponseTopicPartition) (first, end int64) {
	for b, rest, err := batch.SplitFirst(p.RecordBatches); err == nil; b, rest, err = batch.SplitFirst(rest) {
		if end == 0 {
			first = b.BaseOffset()
		}
		end = b.NextOffset()
	}
	return first, end
}

func lookupOf(topic string, timestamp int64) *kmsg.ListOffsetsRequest {
	p, q := kmsg.NewListOffsetsRequestTopicPartition(), kmsg.NewPtrListOffsetsRequest()
	p.Timestamp, p.MaxNumOffsets = timestamp, 10
	q.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	return q
}

func (s readCluster) lookUp(q *kmsg.ListOffsetsRequest) kmsg.ListOffsetsResponseTopicPartition {
	s.T.Helper()
	a, err := q.RequestWith(s.Ctx(), s.raw)
	s.Must(err)
	return a.Topics[0].Partitions[0]
}

// poll returns the next n records.
func (s readCluster) poll(c *kgo.Client, n int) (got []*kgo.Record) {
	s.T.Helper()
	for ctx := s.Ctx(); len(got) < n; {
		fetches := c.PollRecords(ctx, n-len(got))
		got = append(got, fetches.Records()...)
		if fetches.Err() != nil {
			s.T.Fatalf("after %d of %d records: %v", len(got), n, fetches.Err())
		}
	}
	return got
}

// pollFilled checks that a client gets the first n records that fill wrote.
func (s readCluster) pollFilled(c *kgo.Client, n int) []*kgo.Record {
	s.T.Helper()
	got := s.poll(c, n)
	for i, r := range got {
		if r.Offset != int64(i) || string(r.Value) != valueAt(r.Offset) {
			s.T.Fatalf("record %d has offset %d and the value %q", i, r.Offset, r.Value)
		}
	}
	return got
}

// metric returns a counter or a gauge of the first broker, with the given value of its only label.
func (s readCluster) metric(name, label string) float64 { return s.Metric(0, name, label) }

func (s readCluster) awaitMetric(name, label string, ok func(float64) bool) {
	s.T.Helper()
	s.Eventually(func() error {
		if v := s.metric(name, label); !ok(v) {
			return fmt.Errorf("%s %s is %v", name, label, v)
		}
		return nil
	})
}

func (s readCluster) equal(got, want any) {
	s.T.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		s.T.Errorf("got %v, want %v", got, want)
	}
}

// dataObjects returns the names of all data objects.
func (s readCluster) dataObjects() []string {
	return slices.DeleteFunc(s.list("topics/"), func(name string) bool { return !strings.HasSuffix(name, ".piece") })
}
