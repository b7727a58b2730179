package cmdline

import (
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
)

// RunChange executes a change according to the command's flags, and returns its status. Command
// actions never read --dry-run or prompt for confirmation themselves. For a change to local files,
// on needs only the field that describes the target.
func RunChange(s *ui.Session, c *cli.Context, on ops.Client, ch ops.Change) (string, error) {
	byDefault := KindOf(c.Command) == KindDryRunByDefault && !c.Bool("yes")
	r := ops.ChangeRunner{
		DryRun:   c.Bool("dry-run") || byDefault,
		Approved: c.Bool("yes") || ch.Explicit && !s.InTTY,
		NoWait:   FindFlag(c.Command.Flags, "wait") != nil && !c.Bool("wait"),
		Timeout:  on.Timeout,
		Prompt: func(losses []string) error {
			return s.Confirm(c, append([]string{"in " + on.ClusterLabel + ":"}, losses...), ch)
		},
		ShowLosses: func(losses []string) {
			for _, loss := range losses {
				if ch.Explicit {
					s.Warn("%s", ui.EscapeToOneLine(loss))
				} else {
					s.Info("impact: %s", ui.EscapeToOneLine(loss))
				}
			}
		},
	}
	if ch.ImpliedLosses != nil && r.Approved && !r.DryRun && !c.Bool("yes") {
		if losses := ch.ImpliedLosses(c.Context); len(losses) > 0 {
			r.ShowLosses(losses)
			r.Approved, ch.Losses = false, ops.KnownLosses(losses...)
		}
	}
	status, err := r.Run(c.Context, ch)
	switch {
	case status == ops.ChangePlanned && byDefault:
		s.FinalNote = "dry run: nothing changed; add --yes to apply"
	case status == ops.ChangePlanned:
		s.QueueDryRunNotice()
	case status == ops.ChangeStarted && err == nil:
		s.FinalNote = "not waiting for completion; the operation continues on the brokers"
	case status == ops.ChangeDone && c.Bool("no-wait") && ch.Confirm != nil:
		s.FinalNote = "not waiting: the change is saved, but may not be visible on all brokers yet"
	}
	return status, err
}

// RunsWithoutPrompt reports whether RunChange would attempt a change without prompting the user.
func RunsWithoutPrompt(s *ui.Session, c *cli.Context) bool {
	return !c.Bool("dry-run") && (c.Bool("yes") || !s.InTTY)
}
