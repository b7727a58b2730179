package ui

import (
	"bufio"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// Confirm lists what will be destroyed and asks the user to type the name. Without a terminal it requires --yes.
func (s *Session) Confirm(c *cli.Context, losses []string, name string) error {
	if c.Bool("yes") {
		return nil
	}
	if !s.InTTY {
		return &exit.Error{
			Status: exit.Usage, Text: "this needs a confirmation, and stdin is not a terminal",
			Advice: "preview it with --dry-run, then add --yes",
		}
	}
	for _, l := range losses {
		s.Say("  %s", OneLine(l))
	}
	fmt.Fprintf(s.Stderr, "This cannot be undone. Type %s to go on: ", s.Paint("1", name))
	line, _ := bufio.NewReader(s.In).ReadString('\n')
	if line = strings.TrimSpace(line); line != name && line != OneLine(name) {
		return &exit.Error{Status: exit.Failed, Text: "not confirmed, nothing was changed"}
	}
	return nil
}

// SayDryRun says that nothing has changed, where a command's result does not show it.
func (s *Session) SayDryRun() { s.Say("dry run: nothing changed") }
