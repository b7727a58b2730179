package securitycmd

import (
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
)

func revokeCommand(s *ui.Session) *cli.Command {
	columns := []output.Column[userRow]{userColumns()[0], statusColumn(func(r userRow) string { return r.status })}
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "revoke", Usage: "close a user's connections and revoke its console sessions and tokens on all brokers",
		ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("Closes a user's connections and revokes its console sessions and tokens, "+
			"including all OAuth tokens issued before now. The user can still reconnect with a valid password or "+
			"certificate, so change the password or revoke the certificate first.\n\n"+
			"The command works for any user, including users that authenticate through a JAAS configuration, a "+
			"certificate or OAuth.\n\n"+
			"The exit status is 6 if a broker is unreachable.",
			"kctl user revoke app", "kctl user revoke CN=billing", "kctl user revoke app --undo"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "undo", Usage: "remove the user's revocations, so that older OAuth tokens are accepted again"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, columns, userRevoke),
	})
}

func userRevoke(s *ui.Session, c *cli.Context) ([]userRow, error) {
	name, err := userName(c)
	if err != nil {
		return nil, err
	}
	q, err := ops.ParseRevokeRequest(c.Args().First(), c.Bool("undo"))
	if err != nil {
		return nil, err
	}
	l, _, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	var revocation ops.Revocation
	status, err := l.Run(c, l.RevocationChange(q, &revocation))
	return revokedRows(userRow{name: name, status: status}, revocation), err
}

// revokedRows returns the row for a revoked or deleted user. The status is "partial" if a broker
// may still accept the user's connections or sessions.
func revokedRows(u userRow, revocation ops.Revocation) []userRow {
	if !revocation.Complete() {
		u.status = "partial"
	}
	return []userRow{u}
}
