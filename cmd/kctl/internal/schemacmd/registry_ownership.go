package schemacmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ownership is the state of the registry's topic after `kctl schema adopt` or `kctl schema
// release`.
type ownership struct {
	kctlmsg.RegistryTopic
	status string
}

func adoptCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "adopt", Usage: "take over a _schemas topic that was written by another registry",
		Description: cmdline.BuildDescription("Makes Karst's built-in schema registry the only writer of a _schemas topic "+
			"that was imported, mirrored or written by another registry. Until the topic is adopted, the built-in "+
			"registry serves the topic's schemas read-only. Stop the other registry first, because clients cannot "+
			"produce to an adopted topic.",
			"kctl schema adopt --dry-run", "kctl schema adopt"),
		Flags:  flags(),
		Action: ownershipAction(s, true),
	})
}

func releaseCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "release", Usage: "hand the _schemas topic over to another registry",
		Description: cmdline.BuildDescription("Allows clients, such as another registry, to produce to the _schemas topic "+
			"again. The brokers continue to serve the schemas read-only. To undo this, run `kctl schema adopt`.",
			"kctl schema release --dry-run", "kctl schema release"),
		Flags:  flags(),
		Action: ownershipAction(s, false),
	})
}

func ownershipAction(s *ui.Session, owned bool) cli.ActionFunc {
	return output.PrintObjectAction(s, []output.Column[ownership]{
		{Key: "topic", Doc: "the registry's topic", Value: func(o ownership) any { return o.Name }},
		{
			Key: "owned", Doc: "true if the built-in registry writes to the topic",
			Value: func(o ownership) any { return o.Owned },
		},
		{Key: "subjects", Doc: "number of subjects in the topic", Value: func(o ownership) any { return o.Subjects }},
		{Key: "versions", Doc: "number of versions in the topic", Value: func(o ownership) any { return o.Versions }},
		{
			Key: "skipped_records", Doc: "number of records that cannot be read",
			Value: func(o ownership) any { return o.Skipped },
		},
		{Key: "status", Doc: "planned, done or unchanged", Value: func(o ownership) any { return o.status }},
	}, func(s *ui.Session, c *cli.Context) (ownership, error) {
		var t kctlmsg.RegistryTopic
		status, err := withRegistry(s, c, func(_ context.Context, r registry) (string, error) {
			var confirm ops.ChangeStep
			if !r.external {
				confirm = r.conn.WaitForMetadata
			}
			return r.conn.Run(c, ops.ChangeWithDryRun(func(ctx context.Context, dry bool) (err error) {
				t, err = r.SetTopicOwned(ctx, owned, dry)
				return err
			}, confirm))
		})
		if t.Skipped > 0 {
			s.Warn("%s in %s cannot be read; schemas may be missing", humanize.Count(t.Skipped, "record"), t.Name)
		}
		if !t.Changed {
			return ownership{t, "unchanged"}, err
		}
		return ownership{t, status}, err
	})
}
