package archiveops

import (
	"context"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

// UncheckedNote says what the plan of a restore does not show. A restore starts at once, so it
// reads no records before it does. from is the URL of another object store, or empty.
func UncheckedNote(backup, from string) private.Note {
	verify := "kctl backup verify " + humanize.ShellQuote(backup) + " --deep"
	if from != "" {
		verify += " --from " + humanize.ShellQuote(from)
	}
	return private.Note{Text: "This plan does not check for missing or corrupt objects. Run `" + verify + "` to " +
		"check for them."}
}

// WaitForRestored waits until clients can use the topics of a finished restore on every broker.
func (c *Client) WaitForRestored(ctx context.Context, plan private.RestorePlan) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	var names []string
	for _, t := range plan.Topics {
		names = append(names, t.Name)
	}
	return c.WaitForLeaders(ctx, names)
}
