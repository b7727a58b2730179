// Package mirror_test runs whole mirrors between brokers in this process, with Karst as the source.
package mirror_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/private"
)

// patience bounds each wait. It is generous, for overloaded machines.
const patience = time.Minute

// site is a cluster with a client. Its methods fail the test on any error.
type site struct {
	t       *testing.T
	brokers []*karsttest.Broker
	client  *kgo.Client // it produces to the partition that a record names
	admin   *kadm.Client
}

// startSite starts n brokers whose mirrors poll often. The caller's options come last, and win.
func startSite(t *testing.T, n int, opts ...karsttest.Option) *site {
	t.Helper()
	opts = append([]karsttest.Option{
		karsttest.Setting("mirror.metadata.refresh.interval.ms", "200"),
		karsttest.Setting("offsets.topic.num.partitions", "2"),
	}, opts...)
	s := &site{t: t}
	if n == 1 {
		s.brokers = append(s.brokers, karsttest.Start(t, opts...))
	} else {
		c := karsttest.StartCluster(t, n, opts...)
		for id := 1; id <= n; id++ {
			s.brokers = append(s.brokers, c.Broker(id))
		}
	}
	s.client = s.newClient()
	s.admin = kadm.NewClient(s.client)
	return s
}

func (s *site) address() string {
	var all []string
	for _, b := range s.brokers {
		all = append(all, b.Bootstrap()...)
	}
	return strings.Join(all, ",")
}

func (s *site) newClient(opts ...kgo.Opt) *kgo.Client {
	s.t.Helper()
	c, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(s.address(), ",")...), kgo.MaxVersions(nil),
		kgo.SoftwareNameAndVersion("kctl", "test"), // only kctl is offered the private requests
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.UnknownTopicRetries(-1), kgo.FetchMaxWait(100 * time.Millisecond),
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
		time.Sleep(20 * time.Millisecond)
	}
}

// produce writes one batch for each value.
func (s *site) produce(topic string, partition int32, values ...string) {
	s.t.Helper()
	for _, v := range values {
		r := &kgo.Record{Topic: topic, Partition: partition, Key: []byte(v), Value: []byte(v)}
		s.must(s.client.ProduceSync(s.ctx(), r).FirstErr())
	}
}

// read returns the first n committed records of a partition as offset:value.
func (s *site) read(topic string, partition int32, n int) (got []string) {
	s.t.Helper()
	from := map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}
	c := s.newClient(kgo.ConsumePartitions(from), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer c.Close()
	for ctx := s.ctx(); len(got) < n; {
		c.PollRecords(ctx, n-len(got)).EachRecord(func(r *kgo.Record) {
			got = append(got, fmt.Sprintf("%d:%s", r.Offset, r.Value))
		})
		if ctx.Err() != nil {
			s.t.Fatalf("%s-%d has %v, want %d records", topic, partition, got, n)
		}
	}
	return got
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

// tryCreate asks for a mirror of a source. Settings are "name=value".
func (s *site) tryCreate(name string, from *site, dryRun bool, pairs ...string) private.MirrorPlan {
	s.t.Helper()
	q := private.CreateMirrorRequest{
		Name: name, DryRun: dryRun, Settings: settings(append([]string{"bootstrap.servers=" + from.address()}, pairs...)...),
	}
	plan, err := private.CreateMirror.Call(s.ctx(), s.client, q)
	s.must(err)
	return plan
}

// create waits for the cluster level that mirrors need, which a new cluster reaches in a moment.
func (s *site) create(name string, from *site, pairs ...string) (plan private.MirrorPlan) {
	s.t.Helper()
	s.eventually(func() error {
		if plan = s.tryCreate(name, from, false, pairs...); strings.Contains(plan.Reason, "cluster level") {
			return plan.Err()
		}
		return nil
	})
	s.must(plan.Err())
	return plan
}

// try sends a change, whose answer may be a refusal.
func (s *site) try(q private.ChangeMirrorRequest) private.MirrorChanged {
	s.t.Helper()
	answer, err := private.ChangeMirror.Call(s.ctx(), s.client, q)
	s.must(err)
	return answer
}

func (s *site) change(name string, action private.MirrorAction, topics ...string) private.MirrorChanged {
	s.t.Helper()
	answer := s.try(private.ChangeMirrorRequest{Name: name, Action: action, Topics: topics})
	s.must(answer.Err())
	return answer
}

// await returns the first status of a mirror, with all partitions, for which ok holds.
func (s *site) await(name, what string, ok func(private.Mirror) bool) (m private.Mirror) {
	s.t.Helper()
	q := private.MirrorsRequest{Name: name, Partitions: true}
	s.eventually(func() error {
		a, err := private.DescribeMirrors.Call(s.ctx(), s.client, q)
		if err != nil || a.Err() != nil {
			return fmt.Errorf("status of %s: %v %s", name, err, a.Reason)
		}
		if m = a.Mirrors[0]; !ok(m) {
			return fmt.Errorf("waited for %s, and the status is %+v", what, m)
		}
		return nil
	})
	return m
}

func (s *site) status(name string) private.Mirror {
	s.t.Helper()
	return s.await(name, "an answer", func(private.Mirror) bool { return true })
}

func (s *site) awaitState(name, state string) private.Mirror {
	s.t.Helper()
	return s.await(name, state, func(m private.Mirror) bool { return m.State == state })
}

// awaitEnd waits until a copy's high watermark is end, and its leader knows that it has no lag.
func (s *site) awaitEnd(name, topic string, partition int32, end int64) private.Mirror {
	s.t.Helper()
	return s.await(name, fmt.Sprintf("%s-%d to end at %d", topic, partition, end), func(m private.Mirror) bool {
		all := topicOf(m, topic).Partitions
		return int(partition) < len(all) && all[partition].HighWatermark == end && all[partition].LagRecords == 0
	})
}

// topicOf returns the zero value if the mirror lacks the topic.
func topicOf(m private.Mirror, name string) private.MirrorTopic {
	for _, t := range m.Topics {
		if t.Name == name {
			return t
		}
	}
	return private.MirrorTopic{}
}
