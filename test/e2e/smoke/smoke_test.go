// Package smoke is the part of `make test` that runs real processes. test/e2e/process and test/chaos go
// much further.
package smoke

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }

// testCluster is three brokers with one replicated partition, and the records that were
// acknowledged in it.
type testCluster struct {
	*testing.T
	*proc.Cluster
	ctx     context.Context
	client  *kgo.Client
	written []string
}

func formCluster(t *testing.T) *testCluster {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	s := &testCluster{T: t, Cluster: proc.NewCluster(t, 3), ctx: ctx}
	s.Start()
	s.AwaitHealth()
	s.MustKctl("topic", "create", "orders", "-p", "1")
	s.client = s.connect(kgo.DefaultProduceTopic("orders"), kgo.UnknownTopicRetries(-1))
	s.write()
	return s
}

func (s *testCluster) connect(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(s.BootstrapServers()...), kgo.MetadataMinAge(50*time.Millisecond),
		kgo.RequestRetries(500), kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }))...)
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(cl.Close)
	return cl
}

func (s *testCluster) write() {
	for range 10 {
		value := fmt.Sprint(len(s.written))
		if err := s.client.ProduceSync(s.ctx, kgo.StringRecord(value)).FirstErr(); err != nil {
			s.Fatal(err)
		}
		s.written = append(s.written, value)
	}
}

func (s *testCluster) requireAllRecords() {
	var read []string
	for cl := s.connect(kgo.ConsumeTopics("orders")); len(read) < len(s.written) && s.ctx.Err() == nil; {
		cl.PollFetches(s.ctx).EachRecord(func(r *kgo.Record) { read = append(read, string(r.Value)) })
	}
	if !slices.Equal(read, s.written) {
		s.Errorf("read %v, acknowledged %v", read, s.written)
	}
}

func TestKilledLeaderIsReplacedAndReturns(t *testing.T) {
	s := formCluster(t)
	var p kadm.PartitionDetail
	threeInSync := func() bool {
		topics, err := kadm.NewClient(s.client).ListTopics(s.ctx, "orders")
		p = topics["orders"].Partitions[0]
		return err == nil && len(p.ISR) == 3
	}
	testkit.Eventually(t, "three replicas are in sync", threeInSync)
	leader := s.Broker(int(p.Leader))
	leader.Kill()
	s.write()
	s.requireAllRecords()
	leader.Start()
	testkit.Eventually(t, "the killed broker is in sync again", threeInSync)
}

func TestRecordsSurviveAKillOfAllBrokers(t *testing.T) {
	s := formCluster(t)
	for _, b := range s.Brokers {
		b.Kill()
	}
	s.Start()
	s.write()
	s.requireAllRecords()
}
