// Package archive_test runs tiering, backups and restores on whole brokers in this process.
package archive_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/objects/objectstest/s3test"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/private"
)

// patience bounds each wait. It is generous, for overloaded machines.
const patience = time.Minute

// Topic settings. A topic with both keeps nothing on the local disks for longer than a moment.
const (
	tiered    = "remote.storage.enable=true"
	keepsNone = "local.retention.ms=1"
)

// site is a cluster with a store and a client. Its methods fail the test on any error.
type site struct {
	t       *testing.T
	brokers []*karsttest.Broker // broker n is at n-1
	client  *kgo.Client         // it produces to the partition that a record names
	admin   *kadm.Client
	s3      *s3test.Server // sets faults and counts the brokers' requests; nil after startSiteOn
	store   objects.Store  // the test's own way into the store: it meets no fault
	where   map[string]string
}

// startSite starts n brokers on an S3 server of their own, and waits until they may upload.
func startSite(t *testing.T, n int, opts ...karsttest.Option) *site {
	t.Helper()
	server := s3test.Start(t)
	s := startSiteOn(t, server.Settings(), n, opts...)
	s.s3, s.store = server, server.Store(nil)
	s.awaitOwner()
	return s
}

// directory returns the settings of a new store in a directory.
func directory(t *testing.T) map[string]string {
	return map[string]string{"karst.store": "file://" + t.TempDir()}
}

// startSiteOn starts n brokers on the store that where names, such as another site's; nil is no
// store. It does not wait for a claim. Pieces have 4 KiB, records wait 50 ms for an upload, and
// points are made only on request. The caller's options come last, and win.
func startSiteOn(t *testing.T, where map[string]string, n int, opts ...karsttest.Option) *site {
	t.Helper()
	all := settings(
		"karst.store.piece.bytes=4096", "karst.store.block.bytes=1024", "karst.store.upload.interval.ms=50",
		"remote.log.manager.task.interval.ms=20", "log.retention.check.interval.ms=50",
		"karst.backup.interval.ms=0", "offsets.topic.num.partitions=2",
	)
	maps.Copy(all, where)
	for name, value := range all {
		opts = slices.Insert(slices.Clip(opts), 0, karsttest.Setting(name, value))
	}
	s := &site{t: t, where: where}
	if where != nil {
		s.store = s3test.Open(t, where)
	}
	if n == 1 {
		s.brokers = append(s.brokers, karsttest.Start(t, opts...))
	} else {
		c := karsttest.StartCluster(t, n, opts...)
		for id := 1; id <= n; id++ {
			s.brokers = append(s.brokers, c.Broker(id))
		}
	}
	s.connect()
	return s
}

// connect gives the site a new client.
func (s *site) connect() {
	s.client = s.newClient()
	s.admin = kadm.NewClient(s.client)
	s.admin.SetTimeoutMillis(int32(patience.Milliseconds()))
}

// with returns the site for a subtest.
func (s *site) with(t *testing.T) *site {
	sub := *s
	sub.t = t
	return &sub
}

func (s *site) addresses() (all []string) {
	for _, b := range s.brokers {
		all = append(all, b.Bootstrap()...)
	}
	return all
}

func (s *site) newClient(opts ...kgo.Opt) *kgo.Client {
	s.t.Helper()
	c, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(s.addresses()...), kgo.MaxVersions(nil),
		kgo.SoftwareNameAndVersion("kctl", "test"), // only kctl is offered the private requests
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.UnknownTopicRetries(-1), kgo.FetchMaxWait(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
		kgo.RequestRetries(3000), kgo.RetryTimeout(patience), kgo.RequestTimeoutOverhead(patience),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0),
	}, opts...)...)
	s.must(err)
	s.t.Cleanup(c.Close)
	return c
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	s.t.Cleanup(cancel)
	return ctx
}

// eventually waits until check returns nil.
func (s *site) eventually(check func() error) {
	s.t.Helper()
	deadline := time.Now().Add(patience)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			s.t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func unless(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// settings makes a map of "name=value".
func settings(pairs ...string) map[string]string {
	values := map[string]string{}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		values[name] = value
	}
	return values
}

// createTopic gives each partition a replica on up to three brokers. Settings are "name=value".
func (s *site) createTopic(topic string, partitions int32, pairs ...string) {
	s.t.Helper()
	configs := map[string]*string{}
	for name, value := range settings(pairs...) {
		configs[name] = &value
	}
	created, err := s.admin.CreateTopic(s.ctx(), partitions, int16(min(3, len(s.brokers))), configs, topic)
	if err != nil {
		s.t.Fatalf("create %s: %v: %s", topic, err, created.ErrMessage)
	}
	s.awaitImage()
}

// alter sets "name=value" for a topic, or for all brokers if topic is empty.
func (s *site) alter(topic string, pairs ...string) {
	s.t.Helper()
	var changes []kadm.AlterConfig
	for name, value := range settings(pairs...) {
		changes = append(changes, kadm.AlterConfig{Name: name, Value: &value})
	}
	var answers kadm.AlterConfigsResponses
	var err error
	if topic == "" {
		answers, err = s.admin.AlterBrokerConfigs(s.ctx(), changes)
	} else {
		answers, err = s.admin.AlterTopicConfigs(s.ctx(), changes, topic)
	}
	s.must(err)
	if a := answers[0]; a.Err != nil {
		s.t.Fatalf("set %v: %v: %s", pairs, a.Err, a.ErrMessage)
	}
	s.awaitImage()
}

// running returns the brokers that were not stopped, by their place. Another test may have the port
// of a stopped one by now.
func (s *site) running() (places []int) {
	for i, b := range s.brokers {
		select {
		case <-b.Broker().Done():
		default:
			places = append(places, i)
		}
	}
	return places
}

// awaitImage waits until every broker knows what any of them knows now, so that any may be asked.
func (s *site) awaitImage() {
	s.t.Helper()
	if len(s.brokers) == 1 {
		return
	}
	indexes := func() (all []float64) {
		for _, i := range s.running() {
			all = append(all, s.metricOf(i, "karst_quorum_image_index", ""))
		}
		return all
	}
	newest := slices.Max(indexes())
	s.eventually(func() error { return unless(slices.Min(indexes()) >= newest, "a broker lacks image %v", newest) })
}

// metricOf returns a counter or a gauge, with the given value of its only label.
func (s *site) metricOf(broker int, name, label string) float64 {
	s.t.Helper()
	families, err := s.brokers[broker].Broker().Metrics().Gather()
	s.must(err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name && (label == "" || m.GetLabel()[0].GetValue() == label) {
				return m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	s.t.Fatalf("there is no metric %s %s", name, label)
	return 0
}

// produce writes one batch for each value, which is also the key.
func (s *site) produce(topic string, partition int32, values ...string) {
	s.t.Helper()
	for _, v := range values {
		r := &kgo.Record{Topic: topic, Partition: partition, Key: []byte(v), Value: []byte(v)}
		s.must(s.client.ProduceSync(s.ctx(), r).FirstErr())
	}
}

// valueAt is what fill writes at an offset: 200 bytes, so that about 20 records fill a piece.
func valueAt(offset int64) string { return fmt.Sprintf("%0200d", offset) }

// fill writes the offsets [from, end), at which the partition must stand, in batches of up to five.
func (s *site) fill(topic string, partition int32, from, end int64) {
	s.t.Helper()
	for ctx := s.ctx(); from < end; {
		var records []*kgo.Record
		for ; from < end && len(records) < 5; from++ {
			records = append(records, &kgo.Record{Topic: topic, Partition: partition, Value: []byte(valueAt(from))})
		}
		s.must(s.client.ProduceSync(ctx, records...).FirstErr())
	}
}

// records returns the first n committed records of a partition.
func (s *site) records(topic string, partition int32, n int) (got []*kgo.Record) {
	s.t.Helper()
	from := map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}
	c := s.newClient(kgo.ConsumePartitions(from), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer c.Close()
	for ctx := s.ctx(); len(got) < n; {
		got = append(got, c.PollRecords(ctx, n-len(got)).Records()...)
		if ctx.Err() != nil {
			s.t.Fatalf("%s-%d has %d records, want %d", topic, partition, len(got), n)
		}
	}
	return got
}

// read is records as offset:value.
func (s *site) read(topic string, partition int32, n int) (got []string) {
	s.t.Helper()
	for _, r := range s.records(topic, partition, n) {
		got = append(got, fmt.Sprintf("%d:%s", r.Offset, r.Value))
	}
	return got
}

// checkFilled checks that a partition begins with the records that fill wrote at [from, end).
func (s *site) checkFilled(topic string, partition int32, from, end int64) {
	s.t.Helper()
	for i, r := range s.records(topic, partition, int(end-from)) {
		if want := from + int64(i); r.Offset != want || string(r.Value) != valueAt(want) {
			s.t.Fatalf("%s-%d has %q at offset %d, want the record of offset %d", topic, partition, r.Value, r.Offset, want)
		}
	}
}

// The timestamps with which ListOffsets asks for a place in the log.
const (
	logEnd       = -1
	logStart     = -2
	localStart   = -4
	lastArchived = -5
)

// offset answers ListOffsets. It waits out a change of the leader.
func (s *site) offset(topic string, partition int32, timestamp int64) (offset int64) {
	s.t.Helper()
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition, p.Timestamp = partition, timestamp
	q, ctx := kmsg.NewPtrListOffsetsRequest(), s.ctx()
	q.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	s.eventually(func() error {
		a, err := q.RequestWith(ctx, s.client)
		if err != nil {
			return err
		}
		offset = a.Topics[0].Partitions[0].Offset
		return kerr.ErrorForCode(a.Topics[0].Partitions[0].ErrorCode)
	})
	return offset
}

// awaitOffset waits until ListOffsets gives want.
func (s *site) awaitOffset(topic string, partition int32, timestamp, want int64) {
	s.t.Helper()
	s.eventually(func() error {
		if got := s.offset(topic, partition, timestamp); got != want {
			return fmt.Errorf("ListOffsets(%d) of %s-%d is %d, want %d", timestamp, topic, partition, got, want)
		}
		return nil
	})
}

// describe returns the status of each running broker. With a topic, it has that topic's partitions.
func (s *site) describe(topic string) (all []private.Archive) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, i := range s.running() {
		s.eventually(func() error { // a restart has closed the connection
			a, err := private.DescribeArchive.Call(ctx, s.client.SeedBrokers()[i], private.ArchiveRequest{Topic: topic})
			if err == nil {
				all = append(all, a)
			}
			return err
		})
	}
	return all
}

// controller returns the controller once the brokers agree on one.
func (s *site) controller() *karsttest.Broker {
	s.t.Helper()
	var claims []private.Archive
	s.eventually(func() error {
		claims = slices.DeleteFunc(s.describe(""), func(a private.Archive) bool { return a.Backups == nil })
		return unless(len(claims) == 1, "%d brokers are the controller", len(claims))
	})
	return s.brokers[claims[0].Broker-1]
}

// awaitOwner waits until every broker knows that the store is this cluster's.
func (s *site) awaitOwner() {
	s.t.Helper()
	s.eventually(func() error {
		for _, a := range s.describe("") {
			if a.Halted != "" {
				return fmt.Errorf("broker %d is halted: %s", a.Broker, a.Halted)
			}
		}
		return nil
	})
}

// await returns the first status that a partition's leader gives and for which ok holds.
func (s *site) await(topic string, partition int32, what string, ok func(private.ArchivedPartition) bool,
) (found private.ArchivedPartition) {
	s.t.Helper()
	s.eventually(func() error {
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
func (s *site) awaitArchived(topic string, partition int32, end int64) private.ArchivedPartition {
	s.t.Helper()
	return s.await(topic, partition, fmt.Sprint("the archived end ", end),
		func(p private.ArchivedPartition) bool { return p.ArchivedEnd >= end })
}

// awaitTiered waits until the records below end have left the leader's disk.
func (s *site) awaitTiered(topic string, partition int32, end int64) private.ArchivedPartition {
	s.t.Helper()
	return s.await(topic, partition, fmt.Sprint("the local start ", end),
		func(p private.ArchivedPartition) bool { return min(p.LocalStart, p.ArchivedEnd) >= end })
}

// list returns the sorted names of the objects below dir, which is empty or ends in a slash.
func (s *site) list(dir string) (names []string) {
	s.t.Helper()
	s.must(s.store.List(s.ctx(), dir, func(o objects.Object) error {
		names = append(names, o.Name)
		return nil
	}))
	slices.Sort(names)
	return names
}
