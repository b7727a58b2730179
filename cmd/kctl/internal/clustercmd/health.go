package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/protocol/private"
)

// Issue is one reason why a cluster is not healthy.
type Issue struct{ kind, Text, Fix string }

// Issues returns the problems that need an operator's attention.
func (sn Snapshot) Issues() []Issue {
	var out []Issue
	if sn.Controller < 0 {
		out = append(out, sn.NoController())
	}
	for _, r := range sn.Rows() {
		if r.Down() {
			out = append(out, Issue{"broker", r.DownText(), fmt.Sprint("kctl cluster members ", r.ID)})
		}
		if r.Awaited > 0 {
			out = append(out, Issue{
				"election", fmt.Sprintf("%d leaderless partitions wait for broker %d, which may have records that no other has", r.Awaited, r.ID),
				"start it; or go on without those records: kctl partition elect --all --unclean",
			})
		}
		if r.State == "draining" && r.OutOfSync > 0 {
			out = append(out, r.Draining())
		}
		for _, d := range r.Node.Dirs {
			if d.Error == "" && d.Total > 0 && d.Usable*10 < d.Total {
				out = append(out, Issue{
					"disk", fmt.Sprintf("broker %d: %s is %d%% full", r.ID, d.Path, (d.Total-d.Usable)*100/d.Total), "kctl topic list -o wide",
				})
			}
		}
	}
	out = append(out, sn.diskIssues()...)
	if have, want := len(sn.voters()), metadata.Voters(sn.count("alive")); sn.Controller >= 0 && have < want {
		out = append(out, Issue{
			"voters", fmt.Sprintf("%d of %d voters of the metadata log: brokers are still promoted", have, want), "kctl cluster raft list",
		})
	}
	x := sn.Partitions
	for _, c := range []struct {
		n    int
		kind string
	}{{x.Leaderless, "leaderless"}, {x.UnderMinISR, "under-min-isr"}, {x.UnderReplicated, "under-replicated"}} {
		if c.n > 0 {
			out = append(out, Issue{c.kind, fmt.Sprintf("%d partitions", c.n), "kctl partition list"})
		}
	}
	return out
}

func (sn Snapshot) NoController() Issue {
	return Issue{
		"no-controller", fmt.Sprintf("%d of %d voters of the metadata log answer", sn.liveVoters(), len(sn.voters())),
		"start the others; if they are lost: docs/operations.md, lost quorum",
	}
}

// diskIssues are the log directories, replicas and metadata logs that refuse writes.
func (sn Snapshot) diskIssues() (out []Issue) {
	for _, r := range sn.Rows() {
		for _, d := range r.DirProblems() {
			out = append(out, Issue{"directory", fmt.Sprintf("broker %d: %s is %s: %s", r.ID, d.Path, d.Kind, d.Reason), DirFixes[d.Kind]})
		}
		if n := r.Node.OfflineReplicas; n > 0 {
			out = append(out, Issue{"offline", fmt.Sprintf("broker %d cannot serve %d of its replicas", r.ID, n), "kctl doctor"})
		}
		if r.Node.MetadataError != "" {
			out = append(out, Issue{"metadata", fmt.Sprintf("broker %d: %s", r.ID, r.Node.MetadataError), MetadataFix})
		}
	}
	return out
}

// DirProblems are the broker's log directories that refuse writes. A broker of level 1 reports only the offline ones.
func (r NodeRow) DirProblems() (out []private.Dir) {
	if len(r.Node.DirProblems) > 0 {
		return r.Node.DirProblems
	}
	for _, d := range r.Node.Dirs {
		if d.Error != "" {
			out = append(out, private.Dir{Path: d.Path, Kind: private.DirOffline, Reason: d.Error})
		}
	}
	return out
}

func (r NodeRow) Down() bool {
	return slices.Contains([]string{"dead", "no answer", "fenced"}, r.State)
}

func (r NodeRow) DownText() string {
	text := fmt.Sprintf("broker %d (%s): %s", r.ID, r.Addr, r.State)
	if r.FencedMs > 0 {
		text += " for at least " + units.ShortDuration(time.Duration(r.FencedMs)*time.Millisecond)
	}
	return text
}

func (r NodeRow) Draining() Issue {
	return Issue{
		"draining", fmt.Sprintf("broker %d is draining, which keeps %d of its replicas out of sync", r.ID, r.OutOfSync),
		fmt.Sprintf("to keep it: kctl broker drain %d --undo, or kctl cluster decommission %d --cancel", r.ID, r.ID),
	}
}

func clusterHealthCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "health",
		Usage: "exit with 0 if the cluster is healthy, else with 10 and one line per reason",
		Description: cmdline.Describe("With --wait it asks again until all is well, or --timeout is over (status 6).",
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
			l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
			if err != nil {
				return err
			}
			defer closeClient()
			return health(ctx, s, c, l)
		},
	}
}

func health(ctx context.Context, s *ui.Session, c *cli.Context, l *admin.Client) error {
	for {
		issues, err := healthIssues(ctx, l, c.Int("brokers"))
		if err == nil && len(issues) == 0 {
			_, err := fmt.Fprintln(s.Out, "HEALTHY")
			return err
		}
		if !c.Bool("wait") {
			return unhealthy(s, issues, err)
		}
		if !tick.Sleep(ctx.Done(), 100*time.Millisecond) {
			if c.Context.Err() != nil {
				return c.Context.Err()
			}
			return &exit.Error{Status: exit.Timeout, Text: "not healthy in time", Err: unhealthy(s, issues, err)}
		}
	}
}

// healthIssues checks the cluster once. One unreachable address is not an issue by itself.
func healthIssues(ctx context.Context, l *admin.Client, least int) ([]Issue, error) {
	sn, err := TakeSnapshot(ctx, l)
	if err != nil {
		return nil, err
	}
	issues := sn.Issues()
	if alive := sn.count("alive"); alive < least {
		issues = append(issues, Issue{"brokers", fmt.Sprintf("%d of %d are alive", alive, least), "kctl cluster members"})
	}
	return issues, nil
}

func unhealthy(s *ui.Session, issues []Issue, err error) error {
	if exit.IsDenied(err) {
		return err
	}
	if err != nil {
		return &exit.Error{Status: exit.Unhealthy, Err: err}
	}
	var lines [][]string
	for _, a := range issues {
		if width := ReportWidth(s); width < UnlimitedWidth {
			fmt.Fprintf(s.Out, "%s\n%s\n", ui.Wrap("  "+a.kind+"  ", a.Text, width), ui.Wrap("    FIX  ", a.Fix, width))
		} else {
			lines = append(lines, []string{"  " + a.kind, a.Text, a.Fix})
		}
	}
	if err := output.WriteLines(s.Out, lines, make([]bool, 3)); err != nil {
		return err
	}
	reasons := "reasons"
	if len(issues) == 1 {
		reasons = "reason"
	}
	return &exit.Error{Status: exit.Unhealthy, Text: fmt.Sprintf("UNHEALTHY (%d %s)", len(issues), reasons)}
}

var DirFixes = map[string]string{
	private.DirOffline: "repair or replace the disk, then restart the broker",
	private.DirStalled: "check the disk; writes resume when it answers again",
	private.DirFull:    FreeSpaceFix,
}

const MetadataFix = "check the disk of the broker's --data and free space on it; the broker exits if a write hangs for " +
	"karst.metadata.stall.ms"

// FreeSpaceFix names only what frees space: DeleteRecords is refused on compacted and internal topics.
const FreeSpaceFix = "add space, move partitions (`kctl partition rebalance`), or lower retention.ms or retention.bytes. " +
	"`kctl topic trim` deletes records at once, but not of internal topics or those with cleanup.policy=compact: " +
	"these shrink by compaction, sooner with a lower min.cleanable.dirty.ratio"
