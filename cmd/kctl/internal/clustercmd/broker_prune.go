package clustercmd

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/brokerops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// prunedLog is a stray log on a broker's disk, with the status to print for it.
type prunedLog struct {
	kctlmsg.StrayLog
	status string
}

func brokerPruneCommand(s *ui.Session) *cli.Command {
	columns := []output.Column[prunedLog]{
		{Key: "topic", Doc: "topic name", Value: func(r prunedLog) any { return r.Topic }},
		{
			Key: "partition", Head: "P", Right: true, Doc: "partition number",
			Value: func(r prunedLog) any { return r.Partition },
		},
		{
			Key: "bytes", Right: true, Doc: "size of the log's files", Value: func(r prunedLog) any { return r.Bytes },
			Text: func(r prunedLog) string { return humanize.Size(r.Bytes) },
		},
		{
			Key: "status", Doc: "deleted, planned (with --dry-run), kept (the log is protected; see --kept), or failed",
			Value: func(r prunedLog) any { return r.status },
		},
		{
			Key: "reason", Doc: "why the broker had not deleted the log automatically",
			Value: func(r prunedLog) any { return r.Reason },
		},
		{Key: "path", Wide: true, Doc: "directory of the log on the broker", Value: func(r prunedLog) any { return r.Path }},
	}
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "prune",
		Usage:     "delete a broker's stray logs, optionally only for specific topics",
		ArgsUsage: "ID [TOPIC...]",
		Description: cmdline.BuildDescription("Deletes stray logs, which are partition logs that are no longer assigned to "+
			"the broker. A stray log may be the last copy of its records, so the command asks for confirmation. "+
			"Assigned replicas are never deleted.\n\n"+
			"A broker retains a stray log for one week, or deletes it sooner if it can verify that the log is not "+
			"needed. Protected logs (see --kept) do not expire.\n\n"+
			"To select a single log, specify the name of its -stray directory instead of a topic.",
			"kctl broker prune 2 --dry-run",
			"kctl broker prune 2 orders"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "kept", Usage: "also delete protected stray logs: those with a karst.keep file, " +
				"and the old log of a replica that is being rebuilt from the leader"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, columns, prune),
	})
}

func prune(s *ui.Session, c *cli.Context) ([]prunedLog, error) {
	if err := cmdline.CheckArgCount(c, 1, -1, "broker ID"); err != nil {
		return nil, err
	}
	id, err := brokerID(c.Args().First())
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	sn, err := admin.CollectClusterStatus(ctx, l)
	if err != nil {
		return nil, err
	}
	b, closeIt, err := dialBroker(l, sn, id)
	if err != nil {
		return nil, err
	}
	defer closeIt()
	if _, responded := sn.Nodes[id]; !responded { // another broker may have its address
		return nil, &exit.Error{Status: exit.Timeout, Text: fmt.Sprintf("broker %d did not respond",
			id), Advice: "start the broker"}
	}
	all, err := requestPrune(ctx, b, id, kctlmsg.PruneStrayLogsRequest{})
	if err != nil {
		return nil, err
	}
	rows, q, losses := choosePruned(all, c.Args().Tail(), c.Bool("kept"))
	switch {
	case len(q.Paths) < len(rows):
		s.Info("skipped %s; use --kept to delete protected logs too",
			humanize.Count(len(rows)-len(q.Paths), "protected log"))
	case len(rows) == 0:
		s.Info("broker %d has no matching stray logs", id)
	}
	if len(q.Paths) == 0 {
		return rows, nil
	}
	var deleted []kctlmsg.StrayLog
	status, err := l.Run(c, ops.Change{
		Losses: ops.KnownLosses(losses...), ApprovalWord: fmt.Sprint(id),
		Apply: func(ctx context.Context) (err error) {
			deleted, err = requestPrune(ctx, b, id, q)
			return err
		},
	})
	for i, r := range rows {
		if r.status == ops.ChangePlanned && status != ops.ChangePlanned {
			rows[i].status = "deleted"
			if err != nil && !slices.ContainsFunc(deleted, func(d kctlmsg.StrayLog) bool { return d.Path == r.Path }) {
				rows[i].status = "failed"
			}
		}
	}
	return rows, err
}

func requestPrune(ctx context.Context, b *kgo.Broker, id int32, q kctlmsg.PruneStrayLogsRequest) ([]kctlmsg.StrayLog, error) {
	a, err := kctlmsg.PruneStrayLogs.Call(ctx, b, q)
	return a.Strays, exit.Wrap(fmt.Sprint("broker ", id), brokerops.ResponseError(err, a.Failure))
}

// choosePruned selects the stray logs of the given topics or directories, or all if none is given.
// It returns the rows to print, the request, and the losses that the user must confirm.
func choosePruned(all []kctlmsg.StrayLog, topics []string, kept bool,
) (rows []prunedLog, q kctlmsg.PruneStrayLogsRequest, losses []string) {
	q.Kept = kept
	for _, stray := range all {
		switch {
		case len(topics) > 0 && !slices.Contains(topics, stray.Topic) && !slices.Contains(topics, filepath.Base(stray.Path)):
		case stray.Kept && !kept:
			rows = append(rows, prunedLog{stray, "kept"})
		default:
			rows, q.Paths = append(rows, prunedLog{stray, "planned"}), append(q.Paths, stray.Path)
			losses = append(losses,
				fmt.Sprintf("%s-%d, %s: %s", stray.Topic, stray.Partition, humanize.Size(stray.Bytes), stray.Reason))
		}
	}
	return rows, q, losses
}
