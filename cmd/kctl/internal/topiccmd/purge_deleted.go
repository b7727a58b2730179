package topiccmd

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/ops/configops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// topicPurge is `topic delete --purge`.
func topicPurge(ctx context.Context, l *admin.Client, c *cli.Context) ([]change, error) {
	topics, missing, err := chosenTopics(ctx, l, c)
	if noMatch, ok := errors.AsType[*exit.Error](err); err != nil && (!ok || noMatch.Status != exit.NotFound) {
		return nil, err
	}
	cluster, openErr := archiveops.Open(l.OpsClient())
	if openErr != nil {
		return nil, openErr
	}
	defer cluster.Close()
	deleted, missing, listErr := chosenDeleted(l, c, cluster, missing)
	switch {
	case listErr != nil:
		return nil, listErr
	case len(missing) > 0 && !c.Bool("if-exists"):
		return nil, exit.ForEach(missing, ops.MissingTopicError)
	case len(topics)+len(deleted) == 0:
		return unchangedRows(missing, "purge"), err
	}
	rows, err := runDeletion(ctx, l, c, topics, purgeRows(deleted), func(onOutcome func(ops.TopicOutcome) error) ops.Change {
		return configops.PurgeTopicsChange(ctx, cluster, topics, deleted, onOutcome)
	})
	if err != nil { // a topic that was only deleted must not be reported as purged
		return nil, err
	}
	for i := range rows {
		rows[i].action = "purge"
	}
	return append(rows, unchangedRows(missing, "purge")...), nil
}

// chosenDeleted returns the deleted topics to purge, and the names that match neither an existing
// nor a deleted topic. The name of an existing topic refers only to that topic, so that purging a
// topic that a producer has recreated does not erase the original.
func chosenDeleted(l *admin.Client, c *cli.Context, cluster *archiveops.Client, absent []string,
) (deleted []kctlmsg.DeletedTopic, missing []string, _ error) {
	list, err := matchingDeleted(c, cluster)
	if err != nil || c.String("regex") != "" {
		var named []kmsg.MetadataResponseTopic
		for _, t := range list.Topics {
			named = append(named, kmsg.MetadataResponseTopic{Topic: &t.Name})
		}
		return list.Topics, nil, errors.Join(err, checkWholeNameMatch(c.String("regex"), named))
	}
	for _, name := range absent {
		found := archiveops.MatchDeletedTopics(list, name)
		deleted = append(deleted, found...)
		if len(found) == 0 {
			missing = append(missing, name)
		}
	}
	if len(missing) > 0 && len(list.Unresponsive) > 0 {
		return nil, nil, &operr.Error{
			Kind: operr.KindPrecondition,
			Text: "cannot determine whether " + missing[0] + " is retained: " + strings.Join(list.Unresponsive, "; "),
		}
	}
	for _, t := range list.Topics {
		if !slices.Contains(deleted, t) {
			l.Warn("an earlier topic named %s was deleted at %s and is not erased; to erase it too, run `%s`", t.Name,
				humanize.Timestamp(t.DeletedMs), humanize.Command("kctl topic delete %s --purge", t.ID))
		}
	}
	return deleted, missing, nil
}

func purgeRows(deleted []kctlmsg.DeletedTopic) (rows []change) {
	for _, t := range deleted {
		details := output.OrderedObject{{Key: "partitions", Value: t.Partitions}, {Key: "size_bytes", Value: t.Bytes}}
		rows = append(rows, change{topic: t.Name, details: details})
	}
	return rows
}
