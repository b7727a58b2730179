package securitycmd

import (
	"context"
	"errors"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/aclrules"
	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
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
	// ACLs have these spellings. Here they would name one user, who does not exist.
	if !c.Bool("undo") && (name == acl.Wildcard || strings.HasPrefix(c.Args().First(), acl.GroupPrefix)) {
		return nil, exit.Usagef("%s is not one user; revoke each user, or stop them all at once with "+
			"`kctl acl create --deny`", c.Args().First())
	}
	// "done" for a name with a slip would leave the user logged in.
	given := c.Args().First()
	meant := strings.TrimPrefix(acl.LikelyMeant(aclrules.Principal(given)), "User:")
	if meant != name && given == name && !c.Bool("undo") {
		return nil, exit.Usagef("names are compared exactly: write %q, or %q if that is the name", meant, "User:"+name)
	}
	l, _, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	r := &revocation{Client: l, q: private.RevokeRequest{Principal: "User:" + name, Undo: c.Bool("undo")}}
	rows, err := r.run(c, userRow{name: name}, ops.Change{Apply: r.apply, Confirm: r.confirm})
	if errors.Is(err, ops.ErrCannotRevoke) {
		err = &exit.Error{Status: exit.Precondition, Err: err, Advice: "this needs Karst brokers of cluster level 3"}
	} else if r.answer != nil && !c.Bool("undo") {
		s.Say("%s can log in again with a valid password or certificate, or with an OAuth token issued from now on", name)
	}
	return rows, err
}

// revocation asks the brokers to end a principal's access.
type revocation struct {
	*admin.Client
	q      private.RevokeRequest
	answer *ops.Revocation
}

func (r *revocation) apply(ctx context.Context) error {
	answer, err := r.Revoke(ctx, r.q)
	if err == nil {
		r.answer = &answer
	}
	return err
}

func (r *revocation) confirm(context.Context) error {
	if len(r.answer.Unreached) == 0 {
		return nil
	}
	return &exit.Error{
		Status: exit.Timeout, Text: "the change is stored, but " + r.answer.Remarks(),
		Advice: "`kctl cluster status` shows the brokers",
	}
}

// run carries out a change that is made of apply and confirm. Its status is "partial" if a broker
// can still serve the principal's logins.
func (r *revocation) run(c *cli.Context, u userRow, ch ops.Change) (_ []userRow, err error) {
	u.status, err = r.Run(c, ch)
	if r.answer != nil && !r.answer.Complete() {
		u.status = "partial"
	}
	if r.answer != nil && err == nil && r.answer.Remarks() != "" {
		r.Warn("%s", r.answer.Remarks())
	}
	return []userRow{u}, err
}
