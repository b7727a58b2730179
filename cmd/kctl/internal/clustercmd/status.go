package clustercmd

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
)

func clusterStatusCommand(s *ui.Session) *cli.Command {
	cols := nodeColumns("id", "address", "rack", "state", "voter", "leaders", "replicas", "disk", "uptime_ms", "version",
		"supported_level", "cluster_level", "bytes")
	last := nodeColumns("impaired") // appended, so released columns keep their positions
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "status", Aliases: []string{"describe"},
		Usage: "show the status of the controller, brokers and partitions",
		Description: cmdline.BuildDescription("Shows the cluster state as reported by the brokers that respond. If there is "+
			"no controller, the state may be stale, and the output says so.\n\n"+
			"During an upgrade, the output lists the brokers that prevent the cluster level (the equivalent of "+
			"Kafka's metadata.version) from being raised.\n\n"+
			"Fewer columns are shown on a narrow terminal. Use -o wide to show all columns.",
			"kctl cluster status",
			"kctl cluster status -o json"),
		Flags: cmdline.JoinFlags(output.Flags(), admin.ConnectionFlags()),
		Action: func(c *cli.Context) error {
			p, err := output.NewPrinter(s, c)
			if err != nil {
				return err
			}
			if p.Format == "schema" {
				return output.PrintJSONKeyDocs(p, slices.Concat(cols, clusterColumns(health.Cluster{}), last))
			}
			if err := cmdline.CheckArgCount(c, 0, 0, ""); err != nil {
				return err
			}
			options := []admin.Option{admin.WithoutPing}
			if p.IsTable() {
				options = append(options, admin.WithoutClusterWarnings)
			}
			l, ctx, closeClient, err := admin.Open(s, c, options...)
			if err != nil {
				return err
			}
			defer closeClient()
			sn, err := admin.CollectClusterStatus(ctx, l)
			if err != nil {
				return err
			}
			if !p.IsTable() {
				return output.PrintRows(p, slices.Concat(cols, clusterColumns(sn), last), sn.RegisteredBrokers())
			}
			if err := printStatus(s, sn, p, slices.Concat(cols, last)); err != nil {
				return err
			}
			balance, _ := ops.ClusterBalanceStatus(ctx, l.OpsClient(), sn) // optional; doctor reports the error
			if note := health.DescribeBalanceStatus(balance); note != "" {
				fmt.Fprintln(s.Out, ui.WrapText("", note, ui.ReportWidth(s)))
			}
			return nil
		},
	})
}

// clusterColumns are the facts about the whole cluster. Scripts read the status as a list of
// brokers, so each row repeats them.
func clusterColumns(sn health.Cluster) []output.Column[health.RegisteredBroker] {
	count := func(n int) any {
		if n == 0 && sn.Controller < 0 {
			return nil
		}
		return n
	}
	x := sn.Partitions
	partitions := output.OrderedObject{
		{Key: "total", Value: x.Total},
		{Key: "leaderless", Value: count(x.Leaderless)},
		{Key: "under_replicated", Value: count(x.UnderReplicated)},
		{Key: "under_min_isr", Value: count(x.UnderMinISR)},
		{Key: "moving", Value: x.Reassigning},
	}
	return []output.Column[health.RegisteredBroker]{
		{Key: "cluster_id", Doc: "cluster ID", Value: func(health.RegisteredBroker) any { return sn.ClusterID }},
		{
			Key: "controller", Doc: "broker ID of the controller; null if there is no controller",
			Value: func(health.RegisteredBroker) any { return output.NilIfNegative(int64(sn.Controller)) },
		},
		{
			Key: "cluster_partitions", Value: func(health.RegisteredBroker) any { return partitions },
			Doc: "cluster-wide partition counts: total, leaderless, under_replicated, under_min_isr and moving; " +
				"if there is no controller, counts that may be stale are null instead of 0",
		},
	}
}

func printStatus(s *ui.Session, sn health.Cluster, p *output.Printer, cols []output.Column[health.RegisteredBroker]) error {
	width := ui.ReportWidth(s)
	controller := "none"
	if sn.Controller >= 0 {
		controller = fmt.Sprintf("%d (term %d)", sn.Controller, sn.Term)
	}
	fmt.Fprintln(s.Out, ui.JoinWrapped(width, "   ", fmt.Sprintf("cluster  %s  (%s)", sn.Name, sn.ClusterID),
		fmt.Sprintf("brokers %d/%d alive", sn.CountBrokersInState("alive")+sn.CountBrokersInState("draining"),
			len(sn.Brokers)), "controller "+controller))
	p.SetWidth(width)
	if err := output.PrintRows(p, cols, sn.RegisteredBrokers()); err != nil {
		return err
	}
	x := sn.Partitions
	counted := func(what string, n int) string {
		if sn.Controller < 0 { // without a controller, the counts are stale
			return what + " " + output.FormatStaleCount(int64(n))
		}
		return fmt.Sprint(what, " ", n)
	}
	fmt.Fprintln(s.Out, ui.JoinWrapped(width, "   ", fmt.Sprint("partitions ", x.Total), counted("leaderless", x.Leaderless),
		counted("under-replicated", x.UnderReplicated), counted("under-min-isr", x.UnderMinISR),
		fmt.Sprint("moving ", x.Reassigning)))
	for _, note := range statusNotes(sn) {
		fmt.Fprintln(s.Out, ui.WrapText("", note, width))
	}
	outages := health.OutageFindings(sn)
	if err := printFindings(s.Out, width, outages); err != nil {
		return err
	}
	others := slices.DeleteFunc(health.QuickCheck(sn, s.Now()), func(f health.Finding) bool {
		return isInfo(f) || slices.ContainsFunc(outages, func(shown health.Finding) bool { return shown.ID == f.ID })
	})
	if len(others) > 0 {
		s.Info("run `kctl doctor` for more checks and for details of these findings: %s", countByID(others))
	}
	return nil
}

// statusNotes returns the remarks that accompany the table.
func statusNotes(sn health.Cluster) []string {
	level := fmt.Sprint("cluster level ", sn.Level())
	if text := sn.DescribeUpgradeBlockers(); text != "" {
		level += "; " + text
	}
	out := []string{level}
	if text := sn.StaleDataWarning(); text != "" {
		out = append(out, text)
	}
	if sn.Split != nil {
		out = append(out, sn.Split.String())
	}
	if len(sn.Brokers) == 2 && len(sn.Voters()) == 1 {
		out = append(out,
			"a two-broker cluster has only one voter, and metadata cannot be changed while that voter is down. Add a "+
				"third broker, so that the cluster has three voters and can tolerate the failure of any one broker")
	}
	for _, a := range health.WriteFailureFindings(sn) {
		out = append(out, a.Evidence)
	}
	return out
}
