package karsttest_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestClusterKeepsRecordsWhenABrokerStops(t *testing.T) {
	testkit.Slow(t)
	c := karsttest.StartCluster(t, 3, karsttest.Topic("orders", 3))
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Bootstrap()...), kgo.ConsumeTopics("orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	topics, err := kadm.NewClient(client).ListTopics(t.Context(), "orders")
	if err != nil || topics["orders"].Partitions.NumReplicas() != 3 {
		t.Fatalf("replicas: %d, %v", topics["orders"].Partitions.NumReplicas(), err)
	}
	const n = 300
	for i := range n {
		if i == n/2 {
			c.Broker(2).Stop()
		}
		if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte(strconv.Itoa(i))}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	seen := map[string]bool{}
	for len(seen) < n {
		fetches := client.PollFetches(t.Context())
		if fetches.IsClientClosed() || t.Context().Err() != nil {
			t.Fatal("no more records")
		}
		fetches.EachRecord(func(r *kgo.Record) { seen[string(r.Value)] = true })
	}
	c.Stop()
}

func TestNewClusterToleratesLossOfItsFirstBroker(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	c := karsttest.StartCluster(t, 3)
	c.Broker(1).Stop()
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Broker(2).Bootstrap()...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	testkit.Eventually(t, "the two others create a topic", func() bool {
		_, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 2, nil, "t")
		return err == nil || errors.Is(err, kerr.TopicAlreadyExists)
	})
}

func TestRollingRestart(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for _, place := range []string{"memory", "disk"} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			options := []karsttest.Option{karsttest.Topic("t", 1)}
			if place == "disk" {
				options = append(options, karsttest.OnDisk(t.TempDir()))
			}
			c := karsttest.StartCluster(t, 3, options...)
			connect := func(seeds []string, opts ...kgo.Opt) *kgo.Client {
				client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(seeds...), kgo.MetadataMinAge(10*time.Millisecond))...)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(client.Close)
				return client
			}
			written := connect(c.Bootstrap()).ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("kept")})
			if err := written.FirstErr(); err != nil {
				t.Fatal(err)
			}
			for id := 1; id <= 3; id++ {
				c.Broker(id).Restart()
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			fetches := connect(c.Broker(1).Bootstrap(), kgo.ConsumeTopics("t")).PollFetches(ctx)
			if records := fetches.Records(); len(records) != 1 || string(records[0].Value) != "kept" {
				t.Errorf("%d records, %v", len(records), fetches.Err())
			}
		})
	}
}

func TestRestartOfAllBrokers(t *testing.T) {
	testkit.SlowParallel(t)
	inTurn := func(c *karsttest.Cluster) {
		for _, id := range []int{2, 1, 3} {
			c.Broker(id).Restart()
		}
	}
	for name, restart := range map[string]func(*karsttest.Cluster){
		"together": (*karsttest.Cluster).Restart, "in turn": inTurn,
	} {
		for _, place := range []string{"memory", "disk"} {
			t.Run(name+"/"+place, func(t *testing.T) {
				t.Parallel()
				options, kept := []karsttest.Option{karsttest.Topic("t", 1)}, []string(nil)
				if place == "disk" {
					options, kept = append(options, karsttest.OnDisk(t.TempDir())), []string{"before"}
				}
				c := karsttest.StartCluster(t, 3, options...)
				seeds := c.Bootstrap()
				write(t, seeds, "before")
				c.Stop()
				restart(c)
				if !slices.Equal(c.Bootstrap(), seeds) {
					t.Errorf("the addresses were %v and are %v", seeds, c.Bootstrap())
				}
				c.Broker(1).Stop() // the others are a majority, and have the topic's replicas
				requireRecords(t, seeds[1:], kept...)
			})
		}
	}
}

func TestClusterRestartsFromItsDataDirectory(t *testing.T) {
	testkit.SlowParallel(t)
	options := []karsttest.Option{karsttest.Topic("t", 1), karsttest.OnDisk(t.TempDir())}
	first := karsttest.StartCluster(t, 3, options...)
	write(t, first.Bootstrap(), "before")
	first.Stop()
	requireRecords(t, karsttest.StartCluster(t, 3, options...).Bootstrap(), "before")
}
