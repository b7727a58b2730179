package configops

import (
	"context"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/util/humanize"
)

// DeleteTopicsChange returns the change that deletes one or more topics. onOutcome receives the
// outcome of each, as in ops.Client.TopicCreation.
func DeleteTopicsChange(ctx context.Context, c ops.Client, topics []kmsg.MetadataResponseTopic,
	onOutcome func(ops.TopicOutcome) error,
) ops.Change {
	ch := deletion(ctx, c, topics, onOutcome)
	if grace := archiveops.DeletedTopicRetention(ctx, c); grace > 0 {
		ch.Reversible = true
		ch.Losses = withLosses(ch.Losses, "the console (Topics > Deleted) or `kctl topic undelete` can restore the "+
			"records for "+humanize.Duration(grace)+", unless a disk fills up first")
	}
	return ch
}

func deletion(ctx context.Context, c ops.Client, topics []kmsg.MetadataResponseTopic,
	onOutcome func(ops.TopicOutcome) error,
) ops.Change {
	var names []string
	var losses []*loss
	for _, t := range topics {
		action := "will be deleted with all records in its " + humanize.Count(len(t.Partitions), "partition")
		names, losses = append(names, *t.Topic), append(losses, &loss{topic: *t.Topic, action: action, whole: true})
	}
	undeletable := sync.OnceValues(func() ([]ops.TopicOutcome, error) { return ops.UndeletableTopics(ctx, c, topics) })
	if notes := archiveops.RemainingArchiveNotes(ctx, c, names...); len(notes) > 0 {
		if rejected, _ := undeletable(); len(rejected) < len(topics) { // otherwise the deletion fails
			for _, note := range notes {
				c.Warn("%s", note)
			}
		}
	}
	mirrorops.WarnOfRecreatedTopics(ctx, c, names)
	ch := c.TopicDeletion(topics, undeletable, onOutcome)
	ch.Losses, ch.AlwaysShowLosses, ch.ApprovalWord = (&lossPlanner{Client: c, topics: topics}).lines(losses...), true, names[0]
	if len(names) > 1 {
		ch.ApprovalWord = fmt.Sprintf("%d topics", len(names))
	}
	return ch
}
