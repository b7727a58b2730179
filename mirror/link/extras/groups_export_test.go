package extras

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/group"
)

// ReadShareStart returns where a share group of the source goes on in partition 0 of a topic.
func ReadShareStart(ctx context.Context, source *kgo.Client, id, topic string) (int64, error) {
	g := unlistedGroup(id, true)
	groupQuery{topics: map[string]bool{topic: true}}.fetch(ctx, source, []*sourceGroup{g})
	return g.offsets[group.TopicPartition{Topic: topic}].Offset, g.err
}
