package groupcmd

import (
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/groupops"
)

type lossRow struct {
	groupops.MissedRecords
	status string
}

func lossColumns() []output.Column[lossRow] {
	return []output.Column[lossRow]{
		{Key: "group", Doc: "the group", Value: func(l lossRow) any { return l.Group }},
		{Key: "topic", Doc: "the topic", Value: func(l lossRow) any { return l.Topic }},
		{
			Key: "records", Right: true, Doc: "number of records that were deleted before the group consumed them",
			Value: func(l lossRow) any { return l.Records },
		},
		{Key: "noticed", Doc: "when the group last skipped deleted records", Value: func(l lossRow) any {
			return time.UnixMilli(l.LastMs).UTC().Format(time.RFC3339)
		}},
		{
			Key: "status", Doc: "done, failed or planned (with --dry-run)",
			Value: func(l lossRow) any { return l.status },
		},
	}
}

func groupDismissLossCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "dismiss-loss",
		Usage:     "stop reporting that records were deleted before a group consumed them",
		ArgsUsage: "GROUP",
		Description: cmdline.BuildDescription("When records are deleted before a group consumes them, the brokers keep "+
			"reporting the loss until you dismiss it. Dismissing it does not change any offsets, and the group may "+
			"have active members.",
			"kctl group dismiss-loss billing --dry-run",
			"kctl group dismiss-loss billing --yes"),
		Flags:  cmdline.JoinFlags(output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, lossColumns(), groupDismissLoss),
	})
}

func groupDismissLoss(s *ui.Session, c *cli.Context) (rows []lossRow, _ error) {
	if err := cmdline.CheckArgCount(c, 1, 1, "group"); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	group := c.Args().First()
	losses, err := groupops.ListMissedRecords(ctx, l.OpsClient(), group)
	if err != nil {
		return nil, err
	}
	if len(losses) == 0 {
		s.Info("the group has no reported data loss to dismiss")
		return nil, nil
	}
	status, err := l.Run(c, groupops.DismissMissedRecordsChange(l.OpsClient(), group, losses))
	for _, loss := range losses {
		rows = append(rows, lossRow{loss, status})
	}
	return rows, err
}
