package plan

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

// A restore opens its topics only when they are synced on all in-sync replicas.
func TestTopicsOpenWhenSyncedAndGroupsLast(t *testing.T) {
	r := &metadata.Restore{Generation: 2, Topics: []metadata.RestoredTopic{
		{Name: metadata.OffsetsTopic, ID: uuid.UUID{1}}, {Name: "orders", ID: uuid.UUID{2}},
	}}
	pending := metadata.Claim{State: metadata.ClaimPending, Generation: 2}
	im := apply(t, emptyCluster(t), metadata.SetClaim{Claim: pending})
	for _, topic := range r.Topics {
		im = apply(t, im, metadata.CreateTopic{
			ID: topic.ID, Name: topic.Name, Partitions: [][]metadata.BrokerID{{1}}, Copy: new(Copy(metadata.CopyRunning)),
		})
	}
	// next checks the controller's next step, and then changes the copy state of that step's
	// topics.
	next := func(c Counts, want Step, names string, steps ...metadata.CopyStep) (topics []metadata.RestoredTopic) {
		t.Helper()
		step, topics := Next(r, im, c)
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
	next(Counts{}, Seize, "")
	held := metadata.Claim{State: metadata.ClaimHeld, Generation: 2}
	im = apply(t, im, metadata.SetClaim{Previous: pending, Claim: held})
	next(Counts{Copying: 1, Unsynced: 1}, AwaitCopies, "")
	next(Counts{Unsynced: 1}, Drain, "orders"+metadata.OffsetsTopic, metadata.UpdateCopy)
	next(Counts{Unsynced: 1}, AwaitSyncs, "")
	for _, name := range []string{"orders", metadata.OffsetsTopic} {
		opened := next(Counts{}, Open, name, metadata.EndCopy)
		next(Counts{}, AwaitOpening, "")
		im = change(t, im, opened[0], metadata.ClearCopy)
	}
	next(Counts{}, WritePoint, "")
	r.Generation = 0
	next(Counts{}, Finish, "")
}

func change(t *testing.T, im *metadata.Image, topic metadata.RestoredTopic, step metadata.CopyStep) *metadata.Image {
	now, _ := im.TopicByID(topic.ID)
	return apply(t, im, metadata.AlterCopies{Changes: []metadata.CopyChange{
		{TopicID: topic.ID, Step: step, Copy: Copy(metadata.CopyDraining), LeaderEpoch: now.Partitions[0].LeaderEpoch},
	}})
}
