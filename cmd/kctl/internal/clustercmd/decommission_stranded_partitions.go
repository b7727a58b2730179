package clustercmd

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// printStranded lists the replicas that cannot be reassigned off a broker. Consecutive partitions
// of a topic share a line if abandoning their replicas has the same outcome.
func printStranded(s *ui.Session, id int32, all []kctlmsg.StrandedReplica) {
	if len(all) == 0 {
		return
	}
	s.Info("%s of broker %d cannot be moved. With --give-up, each partition is affected as follows:",
		humanize.Count(len(all), "replica"), id)
	for len(all) > 0 {
		first := all[0]
		var partitions []int32
		for len(all) > 0 && all[0].Topic == first.Topic && outcomeIfAbandoned(all[0]) == outcomeIfAbandoned(first) {
			partitions, all = append(partitions, all[0].Partition), all[1:]
		}
		s.Info("  %s:%s  %s", first.Topic, humanize.IDs(partitions), outcomeIfAbandoned(first))
	}
}

// outcomeIfAbandoned describes what happens to a partition if the decommission abandons a replica
// that cannot be reassigned.
func outcomeIfAbandoned(r kctlmsg.StrandedReplica) (text string) {
	switch {
	case !r.Lost && len(r.AlsoDown) > 0:
		return "loses this replica, and remains leaderless while waiting for " + health.FormatBrokerIDs(r.AlsoDown)
	case !r.Lost:
		return "keeps its records but has one replica fewer, because no other broker can host the replica"
	case r.ArchiveEnd > max(0, r.LiveEnd):
		text = fmt.Sprintf("is restored from the object store up to offset %d; any later records are lost", r.ArchiveEnd-1)
	case r.LiveEnd > 0:
		text = fmt.Sprintf("continues from a stale replica that ends at offset %d; any later records are lost", r.LiveEnd-1)
	case r.LiveEnd < 0:
		text = "continues from a stale replica whose end offset is unknown; any later records are lost"
	default:
		text = "restarts empty; all its records are lost"
	}
	if held := internalTopicContents[r.Topic]; held != "" {
		text += " (these records contain " + held + ")"
	}
	if len(r.AlsoDown) > 0 {
		text += fmt.Sprintf(". The offline replicas on %s are also abandoned; if possible, bring them back "+
			"online first", health.FormatBrokerIDs(r.AlsoDown))
	}
	return text
}

// internalTopicContents describes, for each internal topic, what its records hold.
var internalTopicContents = map[string]string{
	"__consumer_offsets":  "the committed offsets of some groups",
	"__share_group_state": "the delivery state of some share groups",
	"_schemas":            "registered schemas, whose IDs will then be reused",
}

// awaitServing waits until the partitions that lost their replicas serve clients again. Copying
// from the object store takes as long as a reassignment, so only an explicit --timeout limits the
// wait.
func awaitServing(s *ui.Session, c *cli.Context, l *admin.Client, abandoned []kctlmsg.StrandedReplica) error {
	var waiting []ops.TopicPartition
	for _, r := range abandoned {
		if r.Lost {
			waiting = append(waiting, ops.TopicPartition{Topic: r.Topic, Partition: r.Partition})
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	if err := s.Flush(); err != nil {
		return err
	}
	all, progress, ctx := len(waiting), s.ProgressPrinter(), c.Context
	if c.IsSet("timeout") {
		var cancel context.CancelFunc
		ctx, cancel = l.WithTimeout(c)
		defer cancel()
	}
	for {
		var why error
		waiting, why = partitionops.UnhealthyPartitions(ctx, l.OpsClient(), waiting)
		if exit.IsDenied(why) {
			s.Warn("cannot verify that the partitions with abandoned replicas are available: %s", exit.ErrorText(why))
			return nil
		}
		if len(waiting) == 0 {
			_, err := fmt.Fprintf(s.Out, "done: clients can again produce to and consume from %s whose "+
				"replicas were lost\n", humanize.Count(all, "partition"))
			return err
		}
		text := fmt.Sprintf("%d of %d partitions are not available yet (%s)", len(waiting), all, exit.ErrorText(why))
		progress(text + "; run `kctl doctor` to see why")
		if !timeutil.Sleep(ctx.Done(), 200*time.Millisecond) {
			return &exit.Error{
				Text: text, Advice: "run `kctl doctor` to see why the partitions are unavailable",
				Err: ctx.Err(),
			}
		}
	}
}
