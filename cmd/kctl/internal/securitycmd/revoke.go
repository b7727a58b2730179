package securitycmd

import (
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/ops"
)

func revokeCommand(s *ui.Session) *cli.Command {
	columns := []output.Column[userRow]{userColumns()[0], statusColumn(func(r userRow) string { return r.status })}
	return cmdline.Changes.Command(&cli.Command{
		Name: "revoke", Usage: "end a user's connections, console sessions and tokens on all brokers", ArgsUsage: "NAME",
		Description: cmdline.Describe("For any user, also one of a JAAS line, a certificate or OAuth. OAuth tokens issued "+
			"before now are refused from now on. A password or certificate that is still valid can log in again, so change "+
			"or revoke it first. Exit status 6 if a broker could not be reached. Needs cluster level 3; after the first "+
			"use, a release of level 2 cannot open the data.",
			"kctl user revoke app", "kctl user revoke CN=billing", "kctl user revoke app --undo"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.BoolFlag{Name: "undo", Usage: "forget the user's revocations, so that older OAuth tokens work again"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, columns, userRevoke),
	})
}

func userRevoke(s *ui.Session, c *cli.Context) ([]userRow, error) {
	name, err := userName(c)
	if err != nil {
		return nil, err
	}
	q, err := ops.RevokeRequest(c.Args().First(), c.Bool("undo"))
	if err != nil {
		return nil, err
	}
	l, _, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	var answer ops.Revocation
	status, err := l.Run(c, l.RevocationChange(q, &answer))
	return revokedRows(userRow{name: name, status: status}, answer), err
}

// revokedRows gives a user the status "partial" if a broker can still serve its logins.
func revokedRows(u userRow, answer ops.Revocation) []userRow {
	if !answer.Complete() {
		u.status = "partial"
	}
	return []userRow{u}
}
