package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
)

func clusterHealthCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:  "health",
		Usage: "check cluster health; exit with 0 if healthy, otherwise list the reasons and exit with 10",
		Description: cmdline.BuildDescription("Checks that every broker, disk and replica is working. With --wait, the check "+
			"is repeated until the cluster is healthy or --timeout expires (exit status 6).\n\n"+
			"Other warnings from `kctl doctor` are also printed, but do not affect the exit status. Consumer groups "+
			"are checked only if the cluster is healthy.\n\n"+
			waitWhileHelp,
			"kctl cluster health",
			"kctl cluster health --wait --timeout 2m",
			"kctl cluster health --brokers 3 --wait"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "wait", Usage: "wait until the cluster is healthy"},
			&cli.IntFlag{Name: "brokers", Usage: "require at least `N` brokers to be alive and not draining", Value: 1},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintMessagesAction(s, healthColumns(), checkHealth),
	})
}

// healthResult is the result of `kctl cluster health`.
type healthResult struct {
	healthy  bool
	findings []health.Finding
	reasons  int   // how many causes make the cluster unhealthy; the other findings are effects or advice
	err      error // why the cluster could not be checked
}

func healthColumns() []output.Column[healthResult] {
	return []output.Column[healthResult]{
		{Key: "healthy", Doc: "true if the exit status is 0", Value: func(v healthResult) any { return v.healthy }},
		{
			Key: "findings", Doc: "reasons why the cluster is unhealthy, and any other warnings; each has the fields " +
				"severity, id, subject, evidence and fix",
			Value: func(v healthResult) any {
				all := []output.OrderedObject{}
				for _, f := range v.findings {
					all = append(all, output.OrderedObject{
						{Key: "severity", Value: string(f.Severity)},
						{Key: "id", Value: f.ID},
						{Key: "subject", Value: f.Subject},
						{Key: "evidence", Value: f.Evidence},
						{Key: "fix", Value: f.Fix},
					})
				}
				return all
			},
		},
		{Key: "error", Doc: "why the cluster could not be checked; null if it was checked", Value: func(v healthResult) any {
			if v.err == nil {
				return nil
			}
			return exit.ErrorText(v.err)
		}},
	}
}

func checkHealth(s *ui.Session, c *cli.Context) (v *healthResult, err error) {
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing, admin.WithoutClusterWarnings)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	err = waitWhileResolves(ctx, s.Getenv(waitWhileVariable), net.DefaultResolver.LookupHost,
		func(ctx context.Context) (err error) {
			v, err = awaitHealth(ctx, s, c, l)
			return err
		})
	return v, err
}

func awaitHealth(ctx context.Context, s *ui.Session, c *cli.Context, l *admin.Client) (*healthResult, error) {
	probe := func() *healthResult {
		sn, err := admin.CollectClusterStatus(ctx, l)
		v := &healthResult{err: err}
		if err == nil {
			v.findings = healthReasons(sn, c.Int("brokers"))
			v.healthy, v.reasons = len(v.findings) == 0, health.CountRootCauses(v.findings)
			if !c.Bool("wait") {
				surveyed := time.Now()
				v.findings = withOtherFindings(ctx, l, sn, v.findings, health.Checks())
				if v.healthy && time.Since(surveyed) > time.Second {
					sn, err = admin.CollectClusterStatus(ctx, l)
					v.recheck(sn, cmp.Or(err, ctx.Err()), c.Int("brokers"))
				}
			} else if v.healthy {
				v.findings = findingsAfterWaiting(ctx, s, l, sn)
			}
		}
		return v
	}
	v := probe()
	if c.Bool("wait") {
		v = untilHealthy(ctx, v, probe)
	}
	switch {
	case v.healthy:
		return v, printHealthy(s, v.findings)
	case !c.Bool("wait"):
		return v, v.unhealthyError(s)
	case c.Context.Err() != nil:
		return nil, c.Context.Err()
	}
	return v, &exit.Error{
		Status: exit.Timeout, Text: "timed out waiting for the cluster to become healthy",
		Err: v.unhealthyError(s),
	}
}

// untilHealthy repeats the health check until the cluster is healthy or ctx ends, and returns the
// last result. It discards a check that was interrupted by the end of ctx, because that check would
// wrongly report brokers as unresponsive.
func untilHealthy(ctx context.Context, v *healthResult, probe func() *healthResult) *healthResult {
	for !v.healthy && timeutil.Sleep(ctx.Done(), 100*time.Millisecond) {
		if next := probe(); next.healthy || ctx.Err() == nil {
			v = next
		}
	}
	return v
}

// printHealthy prints HEALTHY to stdout, which scripts compare, and any warnings to stderr.
func printHealthy(s *ui.Session, found []health.Finding) error {
	fmt.Fprintln(s.Out, "HEALTHY")
	if len(found) == 0 {
		return nil
	}
	if err := s.Flush(); err != nil { // print HEALTHY before the findings
		return err
	}
	err := printFindings(s.Stderr, ui.ReportWidth(s), found)
	s.Info("the brokers are working, but these findings need attention: %s", countByID(found))
	return err
}

// countByID lists the ids of the findings, with a count for each id that occurs more than once:
// "broker-down, low-min-isr (500)".
func countByID(found []health.Finding) string {
	var ids []string
	counts := map[string]int{}
	for _, f := range found {
		counts[f.ID]++
		if counts[f.ID] == 1 {
			ids = append(ids, f.ID)
		}
	}
	for i, id := range ids {
		if counts[id] > 1 {
			ids[i] = fmt.Sprintf("%s (%d)", id, counts[id])
		}
	}
	return strings.Join(ids, ", ")
}

// recheck updates a healthy result that has become stale, using a second snapshot of the cluster.
// The delay may have been caused by a failure that had only just begun, so the health is unknown if
// the second snapshot has failed.
func (v *healthResult) recheck(sn health.Cluster, err error, least int) {
	if err != nil {
		v.healthy, v.err = false, fmt.Errorf("the cluster's health is unknown: %w", err)
	} else if reasons := healthReasons(sn, least); len(reasons) > 0 {
		v.healthy, v.findings, v.reasons = false, reasons, health.CountRootCauses(reasons)
	}
}

func healthReasons(sn health.Cluster, least int) []health.Finding {
	reasons, alive, draining := health.UnhealthyFindings(sn), sn.CountBrokersInState("alive"), sn.CountBrokersInState("draining")
	if alive >= least {
		return reasons
	}
	evidence := fmt.Sprintf("%d of %d required brokers are alive", alive, least)
	var fixes []string
	members := sn.RegisteredBrokers()
	if i := slices.IndexFunc(members, func(m health.RegisteredBroker) bool { return m.State == "draining" }); i >= 0 {
		evidence = fmt.Sprintf("too few brokers are available: %d alive and %d draining, but %s must be alive and "+
			"not draining",
			alive, draining, humanize.Count(least, "broker"))
		fixes = append(fixes, fmt.Sprintf("stop draining a broker, for example with `kctl broker drain %d --undo`",
			members[i].ID))
	}
	if alive+draining < least {
		fixes = append(fixes, "start the missing brokers; `kctl cluster members` lists the brokers that have joined")
	}
	return append(reasons, health.Finding{
		ID: "brokers", Severity: health.Critical, Subject: "the cluster",
		Evidence: evidence, Fix: strings.Join(fixes, "; "),
	})
}

// findingsAfterWaiting returns the remaining warnings once --wait has found the cluster healthy. It
// takes at most a second, because a rolling restart is waiting for the result. Groups are checked
// last, since their coordinators may still be loading.
func findingsAfterWaiting(ctx context.Context, s *ui.Session, l *admin.Client, sn health.Cluster) []health.Finding {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	found := withOtherFindings(ctx, l, sn, nil, health.WithoutGroupChecks(health.Checks()))
	isGap := func(f health.Finding) bool { return f.ID == health.FindingIDNotChecked }
	if ctx.Err() != nil { // a busy broker can miss this short deadline, which is not a fault
		s.Info("some checks did not finish within a second, and consumer groups were not checked; run `kctl " +
			"doctor`, which waits for all checks")
		return slices.DeleteFunc(found, func(f health.Finding) bool { return isGap(f) || f.ID == health.FindingIDBrokerSilent })
	}
	checks := slices.DeleteFunc(health.Checks(), func(c health.Check) bool { return c.Needs&health.SnapshotGroups == 0 })
	var ofGroups []health.Finding
	groups, err := l.OpsClient().GatherHealthSnapshot(ctx, sn, checks)
	if err == nil {
		ofGroups = slices.DeleteFunc(health.RunChecks(groups, checks), isInfo)
	}
	if err != nil || slices.ContainsFunc(ofGroups, isGap) {
		s.Info("consumer groups were not checked; run `kctl doctor`, which waits for the group checks to finish")
	}
	return append(found, slices.DeleteFunc(ofGroups, isGap)...)
}

// withOtherFindings returns the warnings and critical findings of `kctl doctor`, plus the findings
// in reasons that those do not cover. It gathers the cluster's state only once, because probes wait
// for the result. It also prints the status of the object store.
func withOtherFindings(ctx context.Context, l *admin.Client, sn health.Cluster,
	reasons []health.Finding, checks []health.Check,
) []health.Finding {
	if len(reasons) > 0 { // coordinators may be loading
		checks = health.WithoutGroupChecks(checks)
	}
	ctx, cancel := context.WithTimeout(ctx, ops.ResponseTimeout)
	defer cancel()
	whole, err := l.OpsClient().GatherHealthSnapshot(ctx, sn, checks)
	if err != nil {
		if len(reasons) == 0 {
			reasons = slices.DeleteFunc(health.QuickCheck(sn, time.Now()), isInfo)
		}
		return append(reasons, ops.DataGapFromError("topics, logs and the object store", err).Finding())
	}
	l.PrintObjectStoreStatus(whole)
	found := slices.DeleteFunc(health.RunChecks(whole, checks), isInfo)
	others := slices.DeleteFunc(slices.Clone(reasons), func(r health.Finding) bool {
		return slices.ContainsFunc(found, func(f health.Finding) bool { return f.ID == r.ID })
	})
	found = append(found, others...)
	health.SortFindings(found)
	return found
}

func isInfo(f health.Finding) bool { return f.Severity == health.Info }

func (v *healthResult) unhealthyError(s *ui.Session) error {
	if exit.IsDenied(v.err) {
		return v.err
	}
	if v.err != nil {
		return &exit.Error{Status: exit.Unhealthy, Err: v.err}
	}
	if err := printFindings(s.Out, ui.ReportWidth(s), v.findings); err != nil {
		return err
	}
	reasons := humanize.Count(max(1, v.reasons), "reason") // a reason's root cause may be only a warning
	return &exit.Error{Status: exit.Unhealthy, Text: "UNHEALTHY (" + reasons + ")"}
}

func printFindings(w io.Writer, width int, found []health.Finding) error {
	var lines [][]string
	for _, f := range health.MergeFindings(found) {
		text := f.Evidence
		if first, _, _ := strings.Cut(f.Subject, " /"); !strings.HasPrefix(text, first) {
			text = f.Subject + ": " + text
		}
		indent := "  "
		if f.IsListedUnderCause() {
			indent = "    "
		}
		if width >= ui.UnlimitedWidth {
			lines = append(lines, []string{indent + f.ID, text, f.Fix})
			continue
		}
		fmt.Fprintln(w, ui.WrapText(indent+f.ID+"  ", text, width))
		if f.DisplayFix() != "" {
			fmt.Fprintln(w, ui.WrapAdvice(indent+"  FIX  ", f.DisplayFix(), width))
		}
	}
	return output.WriteAligned(w, lines, make([]bool, 3))
}
