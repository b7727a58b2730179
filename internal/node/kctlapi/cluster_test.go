package kctlapi

import (
	"fmt"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/util/uuid"
)

func TestUnservedCountExcludesPartitionsBeingRestored(t *testing.T) {
	topic, failure, closed := uuid.UUID{4}, metadata.RestoreNote{Text: "gone"}, new(plan.IngestState(metadata.IngestPhaseRunning))
	for name, c := range map[string]struct {
		restore             metadata.Restore
		copy                *metadata.Ingest
		waiting, unrestored int
	}{
		"no restore":              {metadata.Restore{Phase: metadata.RestorePhaseDone}, nil, 1, 0},
		"a running restore":       {metadata.Restore{WholeCluster: true}, closed, 0, 0},
		"a failed restore":        {metadata.Restore{WholeCluster: true, Failure: failure}, closed, 0, 2},
		"failed, but opened":      {metadata.Restore{WholeCluster: true, Failure: failure}, nil, 1, 0},
		"failed, of only a topic": {metadata.Restore{Failure: failure}, closed, 0, 0},
	} {
		c.restore.ID, c.restore.Topics = "r", []metadata.RestoredTopic{{Name: "t", ID: topic}}
		im, _, err := metadata.EmptyImage().Apply(1, metadata.AlterRestore{Restore: c.restore, With: []metadata.Command{
			metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}},
			metadata.CreateTopic{ID: topic, Name: "t", Partitions: [][]metadata.BrokerID{{1}, {1}}, Ingest: c.copy},
		}})
		if err != nil {
			t.Fatal(name, err)
		}
		waiting, unrestored := countUnserved(1, []metadata.PartitionID{{Topic: topic}}, im)
		if waiting != c.waiting || unrestored != c.unrestored {
			t.Errorf("%s: %d leaders wait, and %d partitions are unrestored", name, waiting, unrestored)
		}
	}
}

// BenchmarkScaleBrokerLoads measures the counts that every broker computes for each health check,
// with 99 brokers and 200,000 partitions.
func BenchmarkScaleBrokerLoads(b *testing.B) {
	const brokers, topics = 99, 2000
	im := metadata.EmptyImage()
	apply := func(c metadata.Command) {
		var err error
		if im, _, err = im.Apply(im.Index()+1, c); err != nil {
			b.Fatal(err)
		}
	}
	for id := range metadata.BrokerID(brokers) {
		apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: id, Incarnation: uuid.UUID{1, byte(id)}}})
	}
	for i := range topics {
		c := metadata.CreateTopic{ID: uuid.UUID{1, byte(i), byte(i >> 8)}, Name: fmt.Sprint("topic-", i)}
		for p := range metadata.BrokerID(100) {
			c.Partitions = append(c.Partitions, []metadata.BrokerID{p % brokers, (p + 1) % brokers, (p + 2) % brokers})
		}
		apply(c)
	}
	for b.Loop() {
		if load := loadsOf(im)[50]; load != (brokerLoad{leaders: topics, replicas: 3 * topics}) {
			b.Fatalf("broker 50 has %+v", load)
		}
	}
}
