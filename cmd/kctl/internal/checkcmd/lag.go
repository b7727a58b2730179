package checkcmd

import (
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops/groupops"
)

// The other statuses of Nagios' convention.
const (
	ExitWarning = 1
	ExitUnknown = 3
)

func checkLagCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "lag",
		Usage:     "check a group's consumer lag against thresholds",
		ArgsUsage: "GROUP",
		Description: cmdline.BuildDescription("Compares a group's consumer lag with warning and critical thresholds. The "+
			"exit status is 0 for OK, 1 for warning, 2 for critical and 3 for unknown.\n\n"+
			"The output includes Nagios performance data after a | character.\n\n"+
			"The result is at least a warning if the PROGRESS column of `kctl group list` shows `lost` (records "+
			"were deleted before the group consumed them), `gave-up` (a share group discarded records) or "+
			"`no-dead-letters` (the dead-letter topic is unusable).",
			"kctl check lag billing --warn 1000 --crit 10000",
			"kctl check lag billing --time-lag 60s"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.Int64Flag{Name: "warn", Usage: "warn if the lag is at least `N` records"},
			&cli.Int64Flag{Name: "crit", Usage: "report critical if the lag is at least `N` records"},
			&cli.StringFlag{Name: "time-lag", Usage: "report critical if the time lag is at least `DURATION`, and " +
				"warn at half that value"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: action(s, checkLag),
	})
}

func checkLag(s *ui.Session, c *cli.Context, r *result) error {
	if err := cmdline.CheckArgCount(c, 1, 1, "group"); err != nil {
		return err
	}
	var limit time.Duration
	if t := c.String("time-lag"); t != "" {
		var err error
		if limit, err = units.ParseDuration(t); err != nil {
			return err
		}
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return err
	}
	defer closeClient()
	meter := groupops.LagMeter{TotalsOnly: true}
	groups, err := meter.MeasureGroups(ctx, l.OpsClient(), c.Args().Slice())
	if err != nil {
		return err
	}
	g := &groups[0]
	warning := g.DescribeLagUncertainty(limit > 0)
	unknown := fmt.Errorf("group %s %s", g.ID, warning)
	if g.LagExcludingDelayed() == nil {
		return unknown
	}
	lag, behind, age, measured := *g.LagExcludingDelayed(), 0.0, "an unknown time", "U" // U means unknown in Nagios
	if t := g.TimeLag(); t != nil {
		behind, age, measured = *t, fmt.Sprintf("%.1fs", *t), fmt.Sprintf("%.3fs", *t)
	}
	status := exit.OK
	if c.IsSet("warn") && lag >= c.Int64("warn") || limit > 0 && behind >= limit.Seconds()/2 {
		status = ExitWarning
	}
	if c.IsSet("crit") && lag >= c.Int64("crit") || limit > 0 && behind >= limit.Seconds() {
		status = ExitCritical
	}
	groupops.FillDiagnoses(ctx, l.OpsClient(), groups)
	state := strings.ToLower(g.State)
	if loss := g.DescribeLostRecords(); loss != "" {
		status, state = max(status, ExitWarning), state+". "+loss
	}
	if warning != "" && status == exit.OK {
		return unknown
	}
	bound := func(name string) string {
		if c.IsSet(name) {
			return fmt.Sprint(c.Int64(name))
		}
		return ""
	}
	r.values = output.OrderedObject{{Key: "lag", Value: lag}, {Key: "time_lag_seconds", Value: g.TimeLag()}}
	return r.report(s, status, fmt.Sprintf("%s is %d records and %s behind, %s | lag=%d;%s;%s time_lag=%s",
		g.ID, lag, age, state, lag, bound("warn"), bound("crit"), measured))
}
