package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/protocol/private"
)

// ailment is one reason why a cluster is not healthy.
type ailment struct{ kind, text, fix string }

// ailments are what a person would have to look at.
func (sn snapshot) ailments() []ailment {
	var out []ailment
	if sn.Controller < 0 {
		out = append(out, sn.noController())
	}
	for _, r := range sn.rows() {
		if r.down() {
			out = append(out, ailment{"broker", r.downText(), fmt.Sprint("kctl cluster members ", r.ID)})
		}
		if r.Awaited > 0 {
			out = append(out, ailment{
				"election", fmt.Sprintf("%d leaderless partitions wait for broker %d, which may have records that no other has", r.Awaited, r.ID),
				"start it; or go on without those records: kctl partition elect --all --unclean",
			})
		}
		if r.state == "draining" && r.OutOfSync > 0 {
			out = append(out, r.draining())
		}
		for _, d := range r.node.Dirs {
			if d.Error == "" && d.Total > 0 && d.Usable*10 < d.Total {
				out = append(out, ailment{"disk", fmt.Sprintf("broker %d: %s is %d%% full", r.ID, d.Path, (d.Total-d.Usable)*100/d.Total), "kctl topic list -o wide"})
			}
		}
	}
	out = append(out, sn.diskAilments()...)
	if have, want := len(sn.voters()), sn.wantedVoters(); sn.Controller >= 0 && have < want {
		out = append(out, ailment{"voters", fmt.Sprintf("%d of %d voters of the metadata log: brokers are still promoted", have, want), "kctl cluster raft list"})
	}
	x := sn.Partitions
	for _, c := range []struct {
		n    int
		kind string
	}{{x.Leaderless, "leaderless"}, {x.UnderMinISR, "under-min-isr"}, {x.UnderReplicated, "under-replicated"}} {
		if c.n > 0 {
			out = append(out, ailment{c.kind, fmt.Sprintf("%d partitions", c.n), "kctl partition list"})
		}
	}
	return out
}

func (sn snapshot) noController() ailment {
	return ailment{
		"no-controller", fmt.Sprintf("%d of %d voters of the metadata log answer", sn.votersHeard(), len(sn.voters())),
		"start the others; if they are lost: docs/operations.md, lost quorum",
	}
}

// diskAilments are the log directories, replicas and metadata logs that refuse writes.
func (sn snapshot) diskAilments() (out []ailment) {
	for _, r := range sn.rows() {
		for _, d := range r.dirProblems() {
			out = append(out, ailment{"directory", fmt.Sprintf("broker %d: %s is %s: %s", r.ID, d.Path, d.Kind, d.Reason), dirFixes[d.Kind]})
		}
		if n := r.node.OfflineReplicas; n > 0 {
			out = append(out, ailment{"offline", fmt.Sprintf("broker %d cannot serve %d of its replicas", r.ID, n), "kctl doctor"})
		}
		if r.node.MetadataError != "" {
			out = append(out, ailment{"metadata", fmt.Sprintf("broker %d: %s", r.ID, r.node.MetadataError), metadataFix})
		}
	}
	return out
}

// dirProblems are the broker's log directories that refuse writes. A broker of level 1 reports only the offline ones.
func (r nodeRow) dirProblems() (out []private.Dir) {
	if len(r.node.DirProblems) > 0 {
		return r.node.DirProblems
	}
	for _, d := range r.node.Dirs {
		if d.Error != "" {
			out = append(out, private.Dir{Path: d.Path, Kind: private.DirOffline, Reason: d.Error})
		}
	}
	return out
}

func (r nodeRow) down() bool {
	return slices.Contains([]string{"dead", "no answer", "fenced"}, r.state)
}

func (r nodeRow) downText() string {
	text := fmt.Sprintf("broker %d (%s): %s", r.ID, r.Addr, r.state)
	if r.FencedMs > 0 {
		text += " for at least " + shortDuration(time.Duration(r.FencedMs)*time.Millisecond)
	}
	return text
}

func (r nodeRow) draining() ailment {
	return ailment{
		"draining", fmt.Sprintf("broker %d is draining, which keeps %d of its replicas out of sync", r.ID, r.OutOfSync),
		fmt.Sprintf("to keep it: kctl broker drain %d --undo, or kctl cluster decommission %d --cancel", r.ID, r.ID),
	}
}

func clusterHealthCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:  "health",
		Usage: "status 0 when all is well, 10 with one line a reason when not",
		Description: describe("With --wait it asks again until all is well, or --timeout is over (status 6).",
			"kctl cluster health",
			"kctl cluster health --wait --timeout 2m",
			"kctl cluster health --brokers 3 --wait"),
		Flags: flagSet([]cli.Flag{
			&cli.BoolFlag{Name: "wait", Usage: "until all is well"},
			&cli.IntFlag{Name: "brokers", Usage: "`N` brokers at least must be alive", Value: 1},
		}, clientFlags()),
		Action: func(c *cli.Context) error {
			if err := needArgs(c, 0, 0, ""); err != nil {
				return err
			}
			l, err := s.open(c)
			if err != nil {
				return err
			}
			defer l.close()
			ctx, cancel := l.limited(c)
			defer cancel()
			return s.health(ctx, c, l)
		},
	}
}

func (s *session) health(ctx context.Context, c *cli.Context, l *link) error {
	for {
		sick, err := l.sick(ctx, c.Int("brokers"))
		if err == nil && len(sick) == 0 {
			_, err := fmt.Fprintln(s.out, "HEALTHY")
			return err
		}
		if !c.Bool("wait") {
			return s.unhealthy(sick, err)
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			if c.Context.Err() != nil {
				return c.Context.Err()
			}
			return &failure{status: exitTimeout, text: "not healthy in time", err: s.unhealthy(sick, err)}
		}
	}
}

// sick asks once. An address that nobody answers at is no reason by itself: another may know more.
func (l *link) sick(ctx context.Context, least int) ([]ailment, error) {
	sn, err := l.look(ctx)
	if err != nil {
		return nil, err
	}
	sick := sn.ailments()
	if alive := sn.count("alive"); alive < least {
		sick = append(sick, ailment{"brokers", fmt.Sprintf("%d of %d are alive", alive, least), "kctl cluster members"})
	}
	return sick, nil
}

func (s *session) unhealthy(sick []ailment, err error) error {
	if err != nil {
		return &failure{status: exitUnhealthy, err: err}
	}
	var lines [][]string
	for _, a := range sick {
		if width := s.reportWidth(); width < unlimitedWidth {
			fmt.Fprintf(s.out, "%s\n%s\n", wrap("  "+a.kind+"  ", a.text, width), wrap("    FIX  ", a.fix, width))
		} else {
			lines = append(lines, []string{"  " + a.kind, a.text, a.fix})
		}
	}
	if err := writeLines(s.out, lines, make([]bool, 3)); err != nil {
		return err
	}
	reasons := "reasons"
	if len(sick) == 1 {
		reasons = "reason"
	}
	return &failure{status: exitUnhealthy, text: fmt.Sprintf("UNHEALTHY (%d %s)", len(sick), reasons)}
}
