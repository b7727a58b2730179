package admin

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// AllowLockoutFlag is for a command that calls RunAccessChange.
func AllowLockoutFlag() cli.Flag {
	return &cli.BoolFlag{Name: "allow-lockout", Usage: "with --yes, proceed even if no administrator would remain"}
}

// RunAccessChange is Run for a change to users or ACLs. If the change removes the last
// administrator, --yes is not enough, because it does not show that the user is aware of the
// lockout.
func (l *Client) RunAccessChange(c *cli.Context, ch ops.Change, change ops.AccessChange) (string, error) {
	ctx, cancel := l.WithTimeout(c)
	defer cancel()
	lockout := l.ConfirmLockout(ctx, &ch, change, l.ConfiguredSASLUser)
	if lockout != "" && cmdline.RunsWithoutPrompt(l.Session, c) && !c.Bool("allow-lockout") {
		return ops.ChangeFailed, &exit.Error{
			Status: exit.PreconditionFailed, Text: lockout, Err: ops.ErrNotApproved,
			Advice: "first add another administrator with `kctl acl create --allow NAME --role admin`, or add " +
				"--allow-lockout --yes",
		}
	}
	return l.Run(c, ch)
}

// ConfiguredSASLUser returns the SASL user of the client's own settings. It is for brokers without
// an authorizer, which do not report who the caller is. It returns nil for a delegation token,
// whose owner is unknown.
func (l *Client) ConfiguredSASLUser() *kctlmsg.Caller {
	settings, err := l.Props.ResolveSecuritySettings()
	if err != nil || strings.EqualFold(settings[clientauth.SettingDelegationTokenAuth], "true") {
		return nil
	}
	return &kctlmsg.Caller{Principal: "User:" + settings[clientauth.SettingUsername]}
}
