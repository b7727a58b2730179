package brokerops

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

func TestDrainWarningUsesAnApplicationTopicAsExample(t *testing.T) {
	lines := drainObstacles([]partitionops.PartitionRow{
		{Topic: "Orders", Leader: 1, Replicas: []int32{1, 2}, ISR: []int32{1, 2}},
		{Topic: metadata.OffsetsTopic, Leader: 1, Replicas: []int32{1}, ISR: []int32{1}},
		{Topic: "solo", Leader: 1, Replicas: []int32{1}, ISR: []int32{1}},
	}, 1)
	if len(lines) != 1 || !strings.Contains(lines[0], "solo-0 and 1 other") || !strings.Contains(lines[0], "reassign solo") {
		t.Errorf("obstacles: %q", lines)
	}
}
