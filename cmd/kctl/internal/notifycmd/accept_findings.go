package notifycmd

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/health"
)

type acceptRow struct{ entry, status string }

func acceptCommand(s *ui.Session, ids func() []string) *cli.Command {
	columns := []output.Column[acceptRow]{
		{Key: "entry", Doc: "entry in karst.findings.accepted", Value: func(r acceptRow) any { return r.entry }},
		{Key: "status", Doc: "done, planned or unconfirmed", Value: func(r acceptRow) any { return r.status }},
	}
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "accept", Usage: "accept a finding, so that its warnings no longer trigger alerts or fail checks",
		ArgsUsage: "FINDING [SUBJECT...]",
		Description: cmdline.BuildDescription("Silences a finding by adding it to the cluster-wide setting "+
			"karst.findings.accepted. Specify FINDING and SUBJECT as `kctl doctor` shows them. Without a SUBJECT, "+
			"the finding is accepted for all subjects.\n\n"+
			"Critical findings are always reported, even if they are accepted.",
			"kctl notify accept group-stopped 'group nightly'",
			"kctl notify accept low-min-isr",
			"kctl notify accept low-min-isr --undo"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "undo", Usage: "stop silencing the specified finding"},
			cmdline.NoWaitFlag(),
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, columns, func(s *ui.Session, c *cli.Context) ([]acceptRow, error) {
			return accept(s, c, ids())
		}),
	})
}

func parseEntries(args cli.Args, ids []string) (entries []string, _ error) {
	id := args.First()
	switch {
	case id == "":
		return nil, exit.Usagef("missing FINDING")
	case !slices.Contains(ids, id):
		return nil, exit.Usagef("unknown finding %q%s", id, exit.DidYouMean(id, ids))
	case args.Len() == 1:
		return []string{id}, nil
	}
	for _, subject := range args.Tail() {
		if strings.TrimSpace(subject) == "" {
			return nil, exit.Usagef("SUBJECT must not be empty")
		}
		entries = append(entries, health.AcceptedFindingEntry(id, subject))
	}
	return entries, nil
}

func accept(s *ui.Session, c *cli.Context, ids []string) (rows []acceptRow, _ error) {
	entries, err := parseEntries(c.Args(), ids)
	if err != nil {
		return nil, err
	}
	l, err := admin.Connect(s, c)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	if c.NArg() > 1 && !c.Bool("undo") {
		for _, entry := range l.OpsClient().UnmatchedAcceptedFindings(c.Context, c.Args().First(), entries) {
			s.Warn("no current finding matches %s; run `kctl doctor` to check that SUBJECT is spelled "+
				"correctly", entry)
		}
	}
	status, err := l.Run(c, l.OpsClient().AcceptFindingsChange(entries, c.Bool("undo")))
	if status == "" {
		return nil, err
	}
	for _, entry := range entries {
		rows = append(rows, acceptRow{entry, status})
	}
	return rows, err
}
