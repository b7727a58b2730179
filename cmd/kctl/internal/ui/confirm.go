package ui

import (
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
)

// Confirm lists what will be destroyed and asks the user to type the change's confirmation word.
// Without a terminal it requires --yes.
func (s *Session) Confirm(c *cli.Context, losses []string, ch ops.Change) error {
	name := ch.ApprovalWord
	if c.Bool("yes") {
		return nil
	}
	if !s.InTTY {
		return &exit.Error{
			Status: exit.Usage, Text: "this command needs a confirmation, but stdin is not a terminal", Err: ops.ErrNotApproved,
			Advice: "preview the change with --dry-run, then add --yes",
		}
	}
	if err := s.Flush(); err != nil { // the buffer may hold the plan
		return err
	}
	for _, l := range losses {
		s.Info("  %s", EscapeToOneLine(l))
	}
	fmt.Fprintf(s.Stderr, "%sType %s to confirm: ", ch.IrreversibleWarning(), s.Colourise("1", name))
	line, err := s.ReadLine()
	if err != nil {
		return errors.Join(err, ops.ErrNotApproved)
	}
	if line = strings.TrimSpace(line); line != name && line != EscapeToOneLine(name) {
		return &exit.Error{Status: exit.Failed, Text: "not confirmed", Err: ops.ErrNotApproved}
	}
	return nil
}

// QueueDryRunNotice arranges for a note that nothing has changed to be printed below the command's
// result.
func (s *Session) QueueDryRunNotice() { s.FinalNote = "dry run: nothing changed" }
