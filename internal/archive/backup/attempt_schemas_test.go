package backup

import (
	"context"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Before each step of the data topic's leader, the test writes a new schema and a record that uses
// it.
func TestBackupContainsTheSchemaOfEveryRecord(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		schemas := metadata.PartitionID{Topic: uuid.UUID{3}}
		r.apply(metadata.CreateTopic{
			ID: schemas.Topic, Name: "_schemas", Partitions: [][]metadata.BrokerID{{2}},
			Configs: map[string]string{config.RegistryOwnerKey: "true"},
		})
		r.onStep(func(_ context.Context, to metadata.BrokerID, _ int32) error {
			if to == 3 {
				time.Sleep(time.Millisecond) // broker 2 executes its step first
				r.write(schemas, false)
				r.write(data, false)
			}
			return nil
		})
		p, _ := r.backUp()
		if known, records := endOf(p, schemas), endOf(p, data); p.Partial || records == 0 || known < records {
			t.Errorf("the point has %d schemas for %d records; partial: %v", known, records, p.Partial)
		}
	})
}
