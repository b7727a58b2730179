package mirrorcmd

import (
	"cmp"
	"context"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// change is a request that changes a mirror, with the client that sends it.
type change struct {
	mirrorops.Client
	q kctlmsg.ChangeMirrorRequest
}

// changeAction wraps do in a command that connects to the cluster and builds the request for
// action from the command line.
func changeAction[T any](action kctlmsg.MirrorAction, do func(*ui.Session, *cli.Context, change) ([]T, error),
) func(*ui.Session, *cli.Context) ([]T, error) {
	return func(s *ui.Session, c *cli.Context) ([]T, error) {
		name, m, closeClient, err := open(s, c)
		if err != nil {
			return nil, err
		}
		defer closeClient()
		topics, _ := topicPatterns(c) // open has checked them
		rows, err := do(s, c, change{m, kctlmsg.ChangeMirrorRequest{Name: name, Action: action, Topics: topics}})
		if status, _ := exit.Classify(err); status == exit.Usage && len(topics) > 0 {
			// The brokers use one error code for every kind of invalid request, so check whether
			// the cause is a pattern that matches no topic.
			ctx, cancel := context.WithTimeout(c.Context, m.Timeout)
			defer cancel()
			if found, unknown := m.Status(ctx, name, false); unknown == nil {
				err = cmp.Or(requireTopics(found, topics), err)
			}
		}
		return rows, err
	}
}

func (ch change) preview(c *cli.Context) (kctlmsg.ChangeMirrorResponse, error) {
	ctx, cancel := context.WithTimeout(c.Context, ch.Timeout)
	defer cancel()
	ch.q.DryRun = true
	return ch.ApplyAction(ctx, ch.q)
}

func (ch change) run(s *ui.Session, c *cli.Context, planned ops.Change) (status string, err error) {
	return cmdline.RunChange(s, c, ch.Client.Client, planned)
}

// topicChange is what a command did to one topic.
type topicChange struct {
	topic, action, status string
	missing               []kctlmsg.UnmirroredItem // only for a cutover
}

func topicChangeColumns() []output.Column[topicChange] {
	return []output.Column[topicChange]{
		{Key: "topic", Doc: "topic name", Value: func(r topicChange) any { return r.topic }},
		{Key: "action", Doc: "what the command does", Value: func(r topicChange) any { return r.action }},
		{Key: "status", Doc: "planned, started or done", Value: func(r topicChange) any { return r.status }},
	}
}

func (ch change) rows(topics []string, status string) (rows []topicChange) {
	for _, t := range topics {
		rows = append(rows, topicChange{topic: t, action: string(ch.q.Action), status: status})
	}
	return rows
}

func sendChange(s *ui.Session, c *cli.Context, ch change) ([]topicChange, error) {
	var changed kctlmsg.ChangeMirrorResponse
	status, err := ch.run(s, c, ch.ActionChange(ch.q, &changed))
	if status == ops.ChangeFailed {
		return nil, err
	}
	reportChange(s, ch.q.Action, changed)
	return ch.rows(changed.Topics, status), err
}

func reportChange(s *ui.Session, action kctlmsg.MirrorAction, changed kctlmsg.ChangeMirrorResponse) {
	reportNotes(s, changed.Notes)
	if len(changed.Topics) > 0 {
		return
	}
	switch action {
	case kctlmsg.MirrorActionPause:
		s.Info("no topics to pause: all selected topics are already paused or stopped")
	case kctlmsg.MirrorActionResume:
		s.Info("no topics to resume: each selected topic is already being mirrored, is stopped, or is excluded by the " +
			"mirror's settings")
	default:
		s.Info("no topics need to be changed")
	}
}

func pauseCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "pause", Usage: "pause mirroring; the topics remain read-only", ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("Pauses mirroring until you run `kctl mirror resume`. Records that the source "+
			"cluster deletes during the pause are never copied.",
			"kctl mirror pause old", "kctl mirror pause old --topics clicks"),
		Flags:  cmdline.JoinFlags([]cli.Flag{topicsFlag()}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, topicChangeColumns(), changeAction(kctlmsg.MirrorActionPause, sendChange)),
	})
}

func resumeCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "resume", Usage: "resume mirroring after a pause", ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("Resumes mirroring of paused topics.\n\n"+
			"If you deleted a topic from this cluster after its mirroring ended, the topic is copied again from the "+
			"beginning.",
			"kctl mirror resume old", "kctl mirror resume old --topics clicks"),
		Flags:  cmdline.JoinFlags([]cli.Flag{topicsFlag()}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, topicChangeColumns(), changeAction(kctlmsg.MirrorActionResume, sendChange)),
	})
}

func deleteCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name: "delete", Usage: "delete a mirror and its secrets, but keep the topics", ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("Deletes a mirror after a cutover or failover has ended mirroring for all of "+
			"its topics.\n\n"+
			"Afterwards, you can no longer use `kctl mirror back` with this mirror, and frozen source topics remain frozen.",
			"kctl mirror delete old --dry-run", "kctl mirror delete old"),
		Flags:  cmdline.JoinFlags(nil, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, topicChangeColumns(), changeAction(kctlmsg.MirrorActionDelete, deleteMirror)),
	})
}

func deleteMirror(s *ui.Session, c *cli.Context, ch change) ([]topicChange, error) {
	changed, err := ch.preview(c)
	if err != nil {
		return nil, err
	}
	reportNotes(s, changed.Notes)
	deletion := ch.ActionChange(ch.q, &changed)
	deletion.Losses = ops.KnownLosses("mirror " + ch.q.Name + " will be deleted, so failing back to its source will no " +
		"longer be possible; its topics are kept")
	status, err := ch.run(s, c, deletion)
	if err != nil {
		return nil, err
	}
	if status == ops.ChangeDone {
		s.Info("mirror %s was deleted", ch.q.Name)
	}
	ch.q.Action = "keep"
	return ch.rows(changed.Topics, status), nil
}
