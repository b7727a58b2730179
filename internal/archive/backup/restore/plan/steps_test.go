package plan

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// A restore opens its topics only when they are synced on all in-sync replicas.
func TestTopicsOpenWhenSyncedAndGroupsLast(t *testing.T) {
	r := &metadata.Restore{Generation: 2, Topics: []metadata.RestoredTopic{
		{Name: metadata.OffsetsTopic, ID: uuid.UUID{1}}, {Name: "orders", ID: uuid.UUID{2}},
	}}
	pending := metadata.StoreOwnership{State: metadata.OwnershipPending, Generation: 2}
	im := apply(t, emptyCluster(t), metadata.SetStoreOwnership{Next: pending})
	for _, topic := range r.Topics {
		im = apply(t, im, metadata.CreateTopic{
			ID: topic.ID, Name: topic.Name, Partitions: [][]metadata.BrokerID{{1}}, Ingest: new(IngestState(metadata.IngestPhaseRunning)),
		})
	}
	// next checks the controller's next step, and then changes the ingest state of that step's
	// topics.
	next := func(c PendingPartitionCounts, want RestoreStep, names string, steps ...metadata.IngestStep) (topics []metadata.RestoredTopic) {
		t.Helper()
		step, topics := NextStep(r, im, c)
		got := ""
		for _, topic := range topics {
			got += topic.Name
			for _, s := range steps {
				im = change(t, im, topic, s)
			}
		}
		if step != want || got != names {
			t.Fatalf("with %+v the step is %d for %q, want %d for %q", c, step, got, want, names)
		}
		return topics
	}
	next(PendingPartitionCounts{}, StepTakeOverStore, "")
	held := metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 2}
	im = apply(t, im, metadata.SetStoreOwnership{Previous: pending, Next: held})
	next(PendingPartitionCounts{Ingesting: 1, Unsynced: 1}, StepAwaitIngest, "")
	next(PendingPartitionCounts{Unsynced: 1}, StepRequestSync, "orders"+metadata.OffsetsTopic, metadata.IngestStepUpdate)
	next(PendingPartitionCounts{Unsynced: 1}, StepAwaitSync, "")
	for _, name := range []string{"orders", metadata.OffsetsTopic} {
		opened := next(PendingPartitionCounts{}, StepOpenTopics, name, metadata.IngestStepEnd)
		next(PendingPartitionCounts{}, StepAwaitTopicsOpen, "")
		im = change(t, im, opened[0], metadata.IngestStepClear)
	}
	next(PendingPartitionCounts{}, StepWriteBackup, "")
	r.Generation = 0
	next(PendingPartitionCounts{}, StepFinish, "")
}

func change(t *testing.T, im *metadata.Image, topic metadata.RestoredTopic, step metadata.IngestStep) *metadata.Image {
	now, _ := im.TopicByID(topic.ID)
	return apply(t, im, metadata.AlterIngest{Changes: []metadata.IngestChange{
		{TopicID: topic.ID, Step: step, Ingest: IngestState(metadata.IngestPhaseDraining), LeaderEpoch: now.Partitions[0].LeaderEpoch},
	}})
}
