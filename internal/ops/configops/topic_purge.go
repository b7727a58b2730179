package configops

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// PurgeTopicsChange deletes topics as DeleteTopicsChange does, and erases their logs and those of
// some topics that are already deleted.
func PurgeTopicsChange(ctx context.Context, c *archiveops.Client, topics []kmsg.MetadataResponseTopic,
	deleted []kctlmsg.DeletedTopic, onOutcome func(ops.TopicOutcome) error,
) ops.Change {
	var refs []kctlmsg.TopicRef
	var lines []string
	for _, t := range deleted {
		refs = append(refs, t.TopicRef)
		lines = append(lines, fmt.Sprintf("the topic %s that was deleted at %s (%s) will be erased",
			t.Name, humanize.Timestamp(t.DeletedMs), humanize.Size(t.Bytes)))
	}
	ch := ops.Change{Losses: ops.KnownLosses(), AlwaysShowLosses: true}
	if len(topics) > 0 {
		ch = deletion(ctx, c.Client, topics, func(o ops.TopicOutcome) error {
			i := slices.IndexFunc(topics, func(t kmsg.MetadataResponseTopic) bool { return *t.Topic == o.Topic })
			if i >= 0 && o.Err == nil {
				refs = append(refs, kctlmsg.TopicRef{Name: o.Topic, ID: ops.TopicID(topics[i].TopicID)})
			}
			return onOutcome(o)
		})
	}
	lines = append(lines, "`kctl topic undelete` cannot restore a purged topic")
	if n := len(topics) + len(deleted); n > 1 {
		ch.ApprovalWord = fmt.Sprintf("%d topics", n)
	} else if len(deleted) == 1 {
		ch.ApprovalWord = deleted[0].Name
	}
	thenPurge := func(first ops.ChangeStep, dryRun bool) ops.ChangeStep {
		return func(ctx context.Context) error {
			failed := first.Then(nil)(ctx) // the topics that were deleted are purged in any case
			return cmp.Or(c.PurgeDeletedTopics(ctx, refs, dryRun), failed)
		}
	}
	ch.Losses = withLosses(ch.Losses, lines...)
	ch.DryRun, ch.Apply = thenPurge(ch.DryRun, true), thenPurge(ch.Apply, false)
	return ch
}

func withLosses(losses func(context.Context) ([]string, error), more ...string) func(context.Context) ([]string, error) {
	return func(ctx context.Context) ([]string, error) {
		lines, err := losses(ctx)
		return append(lines, more...), err
	}
}
