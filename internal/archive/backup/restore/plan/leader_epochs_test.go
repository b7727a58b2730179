package plan

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// New clusters restore from one store, a minute apart, and none of them writes to it.
func TestEachRestoreUsesHigherLeaderEpochsThanEarlierOnes(t *testing.T) {
	for _, q := range []kctlmsg.RestoreRequest{{}, {Topic: "orders"}} {
		var last metadata.LeaderEpoch
		producerIDs := map[int64]bool{}
		for i := range byte(20) {
			backup := backupWith(t, 0, 10, map[string]string{config.RegistryOwnerKey: "true"})
			var newestMillis int64 // only a whole restore reads it
			if q.Topic == "" {
				newestMillis = time.Hour.Milliseconds()
				backup.TimeMillis = int64(i%2) * newestMillis // the newest backup, or an older one
			}
			im := apply(t, metadata.EmptyImage(), metadata.SetClusterID{ID: uuid.UUID{2, i}},
				metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{9}}})
			p, err := Make(Input{
				View: controller.View{Image: im, Self: 1}, Request: q, Source: SourceBackups{Base: backup},
				Newest: backup.Image, NewestMillis: newestMillis,
				NowMillis:       (24*time.Hour + time.Duration(i)*time.Minute).Milliseconds(),
				NewRandomInputs: func() controller.TopicRandomness { return controller.TopicRandomness{ID: uuid.UUID{8}} },
			})
			if err != nil {
				t.Fatal(err)
			}
			im = apply(t, im, p.Begin)
			topic, _ := im.Topic("orders")
			epoch := topic.Partitions[0].LeaderEpoch + im.EpochJumpAtIngestEnd()
			if epoch < last+1000 || producerIDs[im.NextProducerID()] {
				t.Fatalf("restore %d of %q has the leader epoch %d after %d, and the producer id %d after %v",
					i, q.Topic, epoch, last, im.NextProducerID(), producerIDs)
			}
			last, producerIDs[im.NextProducerID()] = epoch, true
		}
	}
}
