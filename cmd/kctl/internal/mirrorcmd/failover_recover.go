package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A failover and a recovery can lose records. Both commands show what will be lost and ask for
// confirmation.

// loss describes the records that one partition loses in a failover or a recovery.
type loss struct {
	kctlmsg.MirrorLoss
	status string
}

func losses(changed kctlmsg.ChangeMirrorResponse, status string) (rows []loss) {
	for _, l := range changed.Losses {
		rows = append(rows, loss{l, status})
	}
	return rows
}

func lossColumns(own ...output.Column[loss]) []output.Column[loss] {
	return slices.Concat([]output.Column[loss]{
		{Key: "topic", Doc: "topic name", Value: func(l loss) any { return l.Topic }},
		{Key: "partition", Right: true, Doc: "partition number", Value: func(l loss) any { return l.Partition }},
	}, own, []output.Column[loss]{
		{Key: "status", Doc: "planned, started or done", Value: func(l loss) any { return l.status }},
	})
}

func failoverCommand(s *ui.Session) *cli.Command {
	columns := lossColumns(output.Column[loss]{
		Key: "lag_records", Head: "LAST KNOWN LAG", Right: true,
		Doc:   "number of offsets not yet copied when the source last responded; null if unknown",
		Value: func(l loss) any { return output.NilIfNegative(l.LagRecords) },
		Text: func(l loss) string {
			return output.FormatOrUnknown(output.NilIfNegative(l.LagRecords), humanize.Number)
		},
	}, output.Column[loss]{
		Key: "aborted_transactions", Doc: "open transactions that the failover aborts, each with producer_id and " +
			"start_offset",
		Value: func(l loss) any { return l.aborted() }, Text: loss.abortedText,
	})
	columns = append(columns, output.Column[loss]{
		Key: "reason", Doc: "why the partition may have diverged from the source, apart from its lag",
		Value: func(l loss) any { return l.Reason },
	})
	return cmdline.KindDestructive.Command(&cli.Command{
		Name: "failover", Usage: "make the topics writable immediately, without contacting the source cluster",
		ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("Fails over to this cluster when the source cluster is lost. Records that have "+
			"not been copied yet are lost, and groups resume from their last copied offsets. If the source is still "+
			"running, use `kctl mirror cutover` instead.\n\n"+
			"Open transactions are aborted. A transaction that was committed on the source can therefore end up "+
			"committed in one partition and aborted in another.",
			"kctl mirror failover old --dry-run", "kctl mirror failover old --topics clicks"),
		Flags: cmdline.JoinFlags([]cli.Flag{topicsFlag()},
			output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, columns, changeAction(kctlmsg.MirrorActionFailover, failover)),
	})
}

func (l loss) aborted() []output.OrderedObject {
	txns := []output.OrderedObject{}
	for _, t := range l.Aborted {
		txns = append(txns,
			output.OrderedObject{{Key: "producer_id", Value: t.ProducerID}, {Key: "start_offset", Value: t.Start}})
	}
	return txns
}

func (l loss) abortedText() string {
	var txns []string
	for _, t := range l.Aborted {
		txns = append(txns, fmt.Sprintf("producer %d from offset %d", t.ProducerID, t.Start))
	}
	return strings.Join(txns, ", ")
}

func failover(s *ui.Session, c *cli.Context, ch change) ([]loss, error) {
	var ended mirrorops.EndMirroringResult
	ending := ch.endMirroringChange(s, &ended)
	ending.DryRun = nil // the losses come from a dry run
	ending.Losses = func(context.Context) (_ []string, err error) {
		ended.ChangeMirrorResponse, err = ch.preview(c)
		reportNotes(s, ended.Notes)
		ended.Notes = nil
		return failoverSummary(ended.ChangeMirrorResponse), err
	}
	status, err := ch.run(s, c, ending)
	ch.reportEnd(s, ended, status, err)
	return losses(ended.ChangeMirrorResponse, status), err
}

func failoverSummary(planned kctlmsg.ChangeMirrorResponse) []string {
	var lag int64
	var unknown, aborted int
	for _, l := range planned.Losses {
		lag, aborted = lag+max(0, l.LagRecords), aborted+len(l.Aborted)
		if l.LagRecords < 0 {
			unknown++
		}
	}
	lines := []string{
		fmt.Sprintf("mirroring of %s stops permanently", humanize.Count(len(planned.Topics), "topic")),
		fmt.Sprintf("not copied: %s, plus anything written to the source since it last responded", humanize.Count(lag, "record")),
	}
	if unknown > 0 {
		lines = append(lines, "the lag is unknown for "+humanize.Count(unknown, "partition"))
	}
	if aborted > 0 {
		lines = append(lines, "aborted: "+humanize.Count(aborted, "open transaction"))
	}
	for _, l := range planned.Losses {
		if l.Reason != "" {
			lines = append(lines, ui.EscapeControlChars(fmt.Sprintf("%s-%d may also have diverged from the source: %s",
				l.Topic, l.Partition, l.Reason)))
		}
	}
	return lines
}

func recoverCommand(s *ui.Session) *cli.Command {
	columns := lossColumns([]output.Column[loss]{
		{
			Key: "from", Right: true, Doc: "first offset that is removed from this cluster",
			Value: func(l loss) any { return l.From },
		},
		{Key: "to", Right: true, Doc: "end of the removed offset range (exclusive)", Value: func(l loss) any { return l.To }},
		{
			Key: "anew", Doc: "whether the partition is copied again from the beginning",
			Value: func(l loss) any { return l.FromScratch },
		},
		{Key: "reason", Doc: "why the partition failed", Value: func(l loss) any { return l.Reason }},
	}...)
	return cmdline.KindDestructive.Command(&cli.Command{
		Name: "recover", Usage: "resume mirroring of FAILED partitions by removing records that the source no longer has",
		ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("A mirror partition fails when the source cluster has lost records that were "+
			"already copied. This command removes those records from this cluster, which may hold their last copy. "+
			"Save them with `kctl consume` first, or keep them by running `kctl mirror failover` instead.",
			"kctl mirror recover old --dry-run", "kctl mirror recover old --topics clicks"),
		Flags: cmdline.JoinFlags([]cli.Flag{topicsFlag(), &cli.BoolFlag{
			Name: "discard-older", Usage: "allow a partition to be copied again from the beginning, even if this " +
				"cluster then loses older records that the source no longer has",
		}}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, columns, changeAction(kctlmsg.MirrorActionRecover, recoverPartitions)),
	})
}

func recoverPartitions(s *ui.Session, c *cli.Context, ch change) ([]loss, error) {
	if c.Bool("discard-older") {
		ch.q.Deletions = kctlmsg.PendingDeletionApply
	}
	planned, err := ch.preview(c)
	if err != nil {
		return nil, err
	}
	reportNotes(s, planned.Notes)
	if len(planned.Losses) == 0 {
		s.Info("no partition has failed")
		return nil, nil
	}
	var lines []string
	for _, l := range planned.Losses {
		lines = append(lines, ui.EscapeControlChars(fmt.Sprintf("%s-%d loses %s starting at offset %d: %s",
			l.Topic, l.Partition, humanize.Count(l.To-l.From, "offset"), l.From, l.Reason)))
	}
	ch.q.Topics = mirrorops.ExactTopicPatterns(planned.Topics)
	changed := planned
	stale := &exit.Error{
		Status: exit.Conflict,
		Text:   "nothing was removed, because the offsets to remove changed while the command was running",
		Advice: "run the command again",
	}
	status, err := ch.run(s, c, ops.Change{
		Losses: ops.KnownLosses(lines...), ApprovalWord: ch.q.Name, Confirm: ch.WaitForMetadata,
		Apply: func(ctx context.Context) (err error) {
			// More partitions may have failed while the prompt was open, and the user has not agreed
			// to lose their records.
			if changed, err = ch.preview(c); err != nil {
				return err
			} else if !slices.EqualFunc(changed.Losses, planned.Losses, sameLoss) {
				return stale
			}
			changed, err = ch.ApplyAction(ctx, ch.q)
			return err
		},
	})
	switch {
	case errors.Is(err, stale):
		return losses(changed, ops.ChangePlanned), err
	case status == ops.ChangeFailed:
		return nil, err
	}
	reportNotes(s, slices.DeleteFunc(changed.Notes, func(n kctlmsg.MirrorNote) bool {
		return slices.Contains(planned.Notes, n)
	}))
	return losses(changed, status), err
}

func sameLoss(a, b kctlmsg.MirrorLoss) bool {
	return a.Topic == b.Topic && a.Partition == b.Partition && a.FromScratch == b.FromScratch &&
		(a.From == b.From && a.To == b.To || mirror.IsLosslessRecovery(b))
}
