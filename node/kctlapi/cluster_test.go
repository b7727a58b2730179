package kctlapi

import (
	"testing"

	"github.com/karstlog/karst/archive/backup/restore/plan"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

func TestOnlyPartitionsThatNoRestoreWillOpenCountAsUnserved(t *testing.T) {
	topic, failure, closed := uuid.UUID{4}, metadata.RestoreNote{Text: "gone"}, new(plan.Copy(metadata.CopyRunning))
	for name, c := range map[string]struct {
		restore             metadata.Restore
		copy                *metadata.Copy
		waiting, unrestored int
	}{
		"no restore":              {metadata.Restore{Phase: metadata.RestoreDone}, nil, 1, 0},
		"a running restore":       {metadata.Restore{Whole: true}, closed, 0, 0},
		"a failed restore":        {metadata.Restore{Whole: true, Failure: failure}, closed, 0, 2},
		"failed, but opened":      {metadata.Restore{Whole: true, Failure: failure}, nil, 1, 0},
		"failed, of only a topic": {metadata.Restore{Failure: failure}, closed, 0, 0},
	} {
		c.restore.ID, c.restore.Topics = "r", []metadata.RestoredTopic{{Name: "t", ID: topic}}
		im, _, err := metadata.Empty().Apply(1, metadata.AlterRestore{Restore: c.restore, With: []metadata.Command{
			metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}},
			metadata.CreateTopic{ID: topic, Name: "t", Partitions: [][]metadata.BrokerID{{1}, {1}}, Copy: c.copy},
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
