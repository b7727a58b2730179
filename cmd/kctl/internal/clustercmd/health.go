package clustercmd

import (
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
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/health"
)

func clusterHealthCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "health",
		Usage: "exit with 0 if the cluster is healthy, else with 10 and one line per reason",
		Description: cmdline.Describe("Healthy means that every broker, disk and replica does its work. With --wait it asks "+
			"again until that is so, or --timeout is over (status 6). Without it, it also prints the other warnings of "+
			"`kctl doctor`, but for those about groups. They do not change the exit status. "+waitWhileHelp,
			"kctl cluster health",
			"kctl cluster health --wait --timeout 2m",
			"kctl cluster health --brokers 3 --wait"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.BoolFlag{Name: "wait", Usage: "wait until the cluster is healthy"},
			&cli.IntFlag{Name: "brokers", Usage: "`N` brokers at least must be alive", Value: 1},
		}, admin.Flags()),
		Action: func(c *cli.Context) error {
			if err := cmdline.NeedArgs(c, 0, 0, ""); err != nil {
				return err
			}
			l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing, admin.WithOwnVerdict)
			if err != nil {
				return err
			}
			defer closeClient()
			return whileResolves(ctx, s.Getenv(waitWhileVariable), net.DefaultResolver.LookupHost,
				func(ctx context.Context) error { return awaitHealth(ctx, s, c, l) })
		},
	}
}

func awaitHealth(ctx context.Context, s *ui.Session, c *cli.Context, l *admin.Client) error {
	for {
		sn, err := admin.TakeSnapshot(ctx, l)
		var reasons, shown []health.Finding
		if err == nil {
			reasons = healthReasons(sn, c.Int("brokers"))
			shown = reasons
			if !c.Bool("wait") {
				shown = withOtherFindings(ctx, l, sn, reasons)
			}
		}
		if err == nil && len(reasons) == 0 {
			fmt.Fprintln(s.Out, "HEALTHY")
			return printFindings(s.Stderr, ui.ReportWidth(s), shown) // scripts compare the standard output
		}
		if !c.Bool("wait") {
			return unhealthyError(s, shown, err)
		}
		if !tick.Sleep(ctx.Done(), 100*time.Millisecond) {
			if c.Context.Err() != nil {
				return c.Context.Err()
			}
			return &exit.Error{Status: exit.Timeout, Text: "not healthy in time", Err: unhealthyError(s, shown, err)}
		}
	}
}

func healthReasons(sn health.Cluster, least int) []health.Finding {
	reasons := health.Reasons(sn)
	if alive := sn.Count("alive"); alive < least {
		reasons = append(reasons, health.Finding{
			ID: "brokers", Severity: health.Critical, Subject: "the cluster",
			Evidence: fmt.Sprintf("%d of %d are alive", alive, least),
			Fix:      "start the missing brokers; `kctl cluster members` lists those that have joined",
		})
	}
	return reasons
}

// withOtherFindings returns the warnings and critical findings of `kctl doctor`, plus the findings
// in reasons that those do not cover. It gathers the cluster's state only once, because probes wait
// for the result. It also prints the status of the object store.
func withOtherFindings(ctx context.Context, l *admin.Client, sn health.Cluster,
	reasons []health.Finding,
) []health.Finding {
	ctx, cancel := context.WithTimeout(ctx, ops.ResponseTimeout)
	defer cancel()
	checks := health.WithoutGroups(health.Checks())
	whole, err := l.Ops().Gather(ctx, sn, checks)
	if err != nil {
		return append(reasons, ops.GapOf("topics, logs and the store", err).Finding())
	}
	l.SayStore(whole)
	found := slices.DeleteFunc(health.Examine(whole, checks), func(f health.Finding) bool {
		return f.Severity == health.Info
	})
	others := slices.DeleteFunc(slices.Clone(reasons), func(r health.Finding) bool {
		return slices.ContainsFunc(found, func(f health.Finding) bool { return f.ID == r.ID })
	})
	found = append(found, others...)
	health.Sort(found)
	return found
}

func unhealthyError(s *ui.Session, found []health.Finding, err error) error {
	if exit.IsDenied(err) {
		return err
	}
	if err != nil {
		return &exit.Error{Status: exit.Unhealthy, Err: err}
	}
	if err := printFindings(s.Out, ui.ReportWidth(s), found); err != nil {
		return err
	}
	reasons := humanize.Count(health.Causes(found), "reason")
	return &exit.Error{Status: exit.Unhealthy, Text: "UNHEALTHY (" + reasons + ")"}
}

func printFindings(w io.Writer, width int, found []health.Finding) error {
	var lines [][]string
	for _, f := range found {
		text := f.Evidence
		if first, _, _ := strings.Cut(f.Subject, " /"); !strings.HasPrefix(text, first) {
			text = f.Subject + ": " + text
		}
		indent := "  "
		if f.Below() {
			indent = "    "
		}
		if width >= ui.UnlimitedWidth {
			lines = append(lines, []string{indent + f.ID, text, f.Fix})
			continue
		}
		fmt.Fprintln(w, ui.Wrap(indent+f.ID+"  ", text, width))
		if f.Advice() != "" {
			fmt.Fprintln(w, ui.WrapFix(indent+"  FIX  ", f.Advice(), width))
		}
	}
	return output.WriteLines(w, lines, make([]bool, 3))
}
