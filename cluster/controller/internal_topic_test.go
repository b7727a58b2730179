package controller

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

func TestOffsetsTopicWithoutCompactionIsCorrected(t *testing.T) {
	v := View{Image: metadata.EmptyImage(), Self: 1}
	apply := func(c metadata.Command) {
		t.Helper()
		var err error
		if v.Image, _, err = v.Image.Apply(v.Image.Index()+1, c); err != nil {
			t.Fatal(err)
		}
	}
	apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}})
	topic, err := v.ImportTopic(ImportTopic{Name: metadata.OffsetsTopic, Partitions: 1}, TopicRandomness{ID: uuid.UUID{2}})
	if err != nil || topic.Configs[cleanupPolicy] != "compact" {
		t.Fatalf("imported with %v, %v", topic.Configs, err)
	}
	topic.Configs = nil
	apply(topic)
	fix, ok := v.EnforceCompaction(metadata.OffsetsTopic)
	if !ok || fix.Set[cleanupPolicy] != "compact" || len(fix.Set) != 1 {
		t.Fatalf("correction %+v, %v", fix, ok)
	}
	apply(fix)
	if again, ok := v.EnforceCompaction(metadata.OffsetsTopic); ok {
		t.Errorf("corrected twice: %+v", again)
	}
}
