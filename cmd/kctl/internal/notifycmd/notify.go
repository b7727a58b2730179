// Package notifycmd implements `kctl notify`, which tests the alert webhook and silences accepted
// findings.
package notifycmd

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
)

// Command is `kctl notify`. ids lists the ids of all findings.
func Command(s *ui.Session, ids func() []string) *cli.Command {
	return &cli.Command{
		Name: "notify", Usage: "test the alert webhook, and silence accepted findings",
		Subcommands: []*cli.Command{cmdline.KindReadOnly.Command(&cli.Command{
			Name: "test", Usage: "send a test message from every broker to its alert webhook (karst.notify.url)",
			Description: cmdline.BuildDescription("Tests the alert webhook from every broker, because any broker may have to "+
				"send the next real alert. Each broker also tests its karst.notify.heartbeat.url.\n\n"+
				"Exits with 10 unless the webhook accepts every message. Requires the Alter permission on the cluster.",
				"kctl notify test", "kctl notify test -o json"),
			Flags:  cmdline.JoinFlags(output.Flags(), admin.ConnectionFlags()),
			Action: output.PrintListAction(s, columns(), sendTest),
		}), acceptCommand(s, ids)},
	}
}

func columns() []output.Column[ops.TestMessage] {
	type row = ops.TestMessage
	return []output.Column[row]{
		{Key: "broker", Doc: "broker that sent the message", Value: func(r row) any { return r.Broker }},
		{
			Key: "result", Doc: "result of the test: delivered, failed or unknown",
			Value: func(r row) any { return r.Result },
		},
		{Key: "message_id", Doc: "ID of the test message", Value: func(r row) any { return output.NilIfEmpty(r.ID) }},
		{Key: "error", Doc: "why the message was not delivered", Value: func(r row) any { return output.NilIfEmpty(r.Reason) }},
	}
}

func sendTest(s *ui.Session, c *cli.Context) ([]ops.TestMessage, error) {
	if c.Args().Present() { // not echoed: it may be the secret webhook URL
		return nil, exit.Usagef("notify test accepts no arguments; each broker sends only to its configured karst.notify.url")
	}
	l, err := admin.Connect(s, c)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	sent, err := l.OpsClient().TestWebhooks(c.Context)
	if err != nil {
		return nil, err
	}
	var failed []int32
	for _, m := range sent {
		if m.Reason != "" {
			failed = append(failed, m.Broker)
		}
	}
	if len(failed) == 0 {
		s.Info("the webhook accepted %s", humanize.Count(len(sent), "test message"))
		return sent, nil
	}
	return sent, &exit.Error{
		Status: exit.Unhealthy, Advice: "see docs/monitoring.md for how to configure the webhook",
		Text: fmt.Sprintf("the test failed on %d of %s (broker IDs: %s)",
			len(failed), humanize.Count(len(sent), "broker"), output.JoinInts(failed)),
	}
}
