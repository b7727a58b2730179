package verify

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestMirrorTopicIsAwaitedUntilClientsSeeItsPartitions(t *testing.T) {
	var j Job
	j.Mirror.Topics = []kctlmsg.MirrorTopic{
		{Name: "t", State: kctlmsg.MirrorStateMirroring, PartitionCount: 2}, {Name: "gone", State: kctlmsg.MirrorStateFailed, PartitionCount: 1},
	}
	for shown := range 3 {
		local := []kmsg.MetadataResponseTopic{
			{Topic: new("t"), Partitions: make([]kmsg.MetadataResponseTopicPartition, shown)},
		}
		if awaited := j.isOpeningPartitions(local[:min(shown, 1)]); awaited != (shown < 2) {
			t.Errorf("with %d partitions: %v", shown, awaited)
		}
	}
}
