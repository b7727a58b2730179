package retained

import (
	"fmt"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
)

func TestMergeNotesKeepsTheNewestOffsetAndTheFirstOutcome(t *testing.T) {
	a := &wire.PbRetainedNotes{
		Offsets: []*wire.PbRetainedOffset{{Group: []byte("g"), Offset: 9, CommitMillis: 1}},
		Txns:    []*wire.PbRetainedTxn{{ProducerId: 1, Revision: 5}, {ProducerId: 2, Revision: 8}},
	}
	b := &wire.PbRetainedNotes{
		Offsets: []*wire.PbRetainedOffset{{Group: []byte("g"), Offset: 3, CommitMillis: 2}}, // a reset
		Txns: []*wire.PbRetainedTxn{
			{ProducerId: 1, Revision: 6, Commit: true}, {ProducerId: 2, Revision: 7, Commit: true},
		},
	}
	for _, merged := range []*wire.PbRetainedNotes{mergeNotes(a, b), mergeNotes(b, a)} {
		committed := (&DeletedTopic{Notes: merged}).ProducersWithCommittedTxns()
		if len(merged.Offsets) != 1 || merged.Offsets[0].Offset != 3 || fmt.Sprint(committed) != "[2]" {
			t.Errorf("the merged notes are %v", merged)
		}
	}
}

func TestTopicListsBestLogFirstAndUsesNewestMetadata(t *testing.T) {
	log := func(partitions int32, index uint64, role wire.PbRetainedLog_Role, end int64) *wire.PbRetainedAnswer {
		return &wire.PbRetainedAnswer{Logs: []*wire.PbRetainedLog{{
			TopicId: []byte{1}, Partitions: partitions, MetadataIndex: index, Role: role, End: end, LeftMillis: end,
		}}}
	}
	topic := topicsOf(responses{
		1: log(1, 10, wire.PbRetainedLog_OUT_OF_SYNC, 9), // it has diverged, and missed the second partition
		2: log(2, 20, wire.PbRetainedLog_IN_SYNC, 4),
		3: log(2, 20, wire.PbRetainedLog_LEADER, 5),
	})[0]
	var order []metadata.BrokerID
	for _, c := range topic.Logs[0] {
		order = append(order, c.Broker)
	}
	if fmt.Sprint(order) != "[3 2 1]" || topic.IncompletePartitions() != 1 || topic.TimeUntilExpiry() != 5*time.Millisecond {
		t.Errorf("order %v, %d incomplete partitions, %v left", order, topic.IncompletePartitions(), topic.TimeUntilExpiry())
	}
}

func TestObserverTracksLastTopicOfNameUntilSnapshot(t *testing.T) {
	first, second := &metadata.Topic{Name: "t", ID: uuid.UUID{1}}, &metadata.Topic{Name: "t", ID: uuid.UUID{2}}
	o := NewMetadataObserver(1)
	for _, step := range []struct {
		deleted *metadata.Topic
		exact   bool
		want    string
	}{{first, true, "true false"}, {second, true, "false true"}, {first, false, "false false"}} {
		o.noteNames([]metadata.TopicChange{{Before: step.deleted}}, step.exact)
		if got := fmt.Sprint(o.wasLastWithName(first.ID, "t"), o.wasLastWithName(second.ID, "t")); got != step.want {
			t.Errorf("after %+v: %s", step, got)
		}
	}
}
