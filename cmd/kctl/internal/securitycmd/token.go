package securitycmd

import (
	"cmp"
	"context"
	"encoding/base64"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/aclrules"
)

// token is a delegation token, and what the command has done to it.
type token struct {
	kadm.DelegationToken
	status string
}

// TokenCommand is `kctl token`.
func TokenCommand(s *ui.Session) *cli.Command {
	flags := func(own ...cli.Flag) []cli.Flag {
		return cmdline.JoinFlags(own, output.Flags(), admin.ConnectionFlags())
	}
	password := output.Column[token]{
		Key: "password", Doc: "the token's HMAC in base64", Value: func(t token) any { return base64.StdEncoding.EncodeToString(t.HMAC) },
	}
	status := statusColumn(func(t token) string { return t.status })
	changed := append(tokenColumns(), status)
	return &cli.Command{
		Name: "token", Usage: "create, list, renew and expire delegation tokens",
		Subcommands: []*cli.Command{
			cmdline.KindMutating.Command(&cli.Command{
				Name: "create", Usage: "create a delegation token",
				Description: cmdline.BuildDescription("Creates a delegation token: a temporary credential with its owner's "+
					"permissions. delegation.token.secret.key must be set on the brokers.\n\n"+
					"To use the token, a client authenticates with SCRAM, using the token id as the user name, the "+
					"token's password, and tokenauth=true in its JAAS configuration. kctl also accepts -X "+
					"sasl.tokenauth=true.",
					"kctl token create", "kctl token create --owner app --renewer scheduler --max-lifetime 12h"),
				Flags: flags(
					&cli.StringFlag{Name: "owner", Usage: "`PRINCIPAL`: principal that the token authenticates as " +
						"(default: you)"},
					&cli.StringSliceFlag{Name: "renewer", Usage: "`PRINCIPAL`: additional principal that may renew " +
						"and expire the token; repeatable"},
					&cli.StringFlag{Name: "max-lifetime", Usage: "`DURATION`: maximum lifetime of the token, " +
						"including renewals (default: the broker's limit)"}),
				Action: output.PrintObjectAction(s, append(tokenColumns(), password, status), tokenCreate),
			}),
			cmdline.KindReadOnly.Command(&cli.Command{
				Name: "list", Usage: "list delegation tokens",
				Description: cmdline.BuildDescription("Lists the delegation tokens that you are authorized to see. Token "+
					"passwords are not shown.", "kctl token list", "kctl token list --owner app"),
				Flags: flags(&cli.StringSliceFlag{Name: "owner", Usage: "list only tokens that `PRINCIPAL` " +
					"owns or can renew; repeatable"}),
				Action: output.PrintListAction(s, tokenColumns(), tokenList),
			}),
			cmdline.KindMutating.Command(&cli.Command{
				Name: "renew", Usage: "renew a delegation token", ArgsUsage: "ID",
				Description: cmdline.BuildDescription("Extends the expiry time of a delegation token. Only the token's owner "+
					"and renewers can renew it.",
					`kctl token renew "$TOKEN_ID"`, `kctl token renew "$TOKEN_ID" --for 2h`),
				Flags: flags(&cli.StringFlag{Name: "for", Usage: "make the token valid for `DURATION` from now " +
					"(default and maximum: delegation.token.expiry.time.ms)"}),
				Action: output.PrintObjectAction(s, changed, changeExpiry("for", (*kadm.Client).RenewDelegationToken)),
			}),
			cmdline.KindMutating.Command(&cli.Command{
				Name: "expire", Usage: "expire a delegation token", ArgsUsage: "ID",
				Description: cmdline.BuildDescription("Expires a delegation token and closes the connections that "+
					"authenticated with it. You must be the token's owner or one of its renewers, or have the Alter "+
					"permission on the cluster.",
					`kctl token expire "$TOKEN_ID" --in 10m`, `kctl token expire "$TOKEN_ID"`),
				Flags: flags(&cli.StringFlag{Name: "in", Usage: "expire the token after `DURATION` (default: delete " +
					"it immediately)"}),
				Action: output.PrintObjectAction(s, changed, changeExpiry("in", (*kadm.Client).ExpireDelegationToken)),
			}),
		},
	}
}

func tokenColumns() []output.Column[token] {
	return []output.Column[token]{
		{
			Key: "id", Doc: "the token id, which is used as the user name for authentication",
			Value: func(t token) any { return t.TokenID },
		},
		{
			Key: "owner", Doc: "the principal that the token authenticates as",
			Value: func(t token) any { return principalOrNull(t.Owner) },
		},
		{
			Key: "requester", Wide: true, Doc: "the principal that created the token",
			Value: func(t token) any { return principalOrNull(t.TokenRequesterPrincipal) },
		},
		{
			Key: "renewers", Doc: "other principals that may renew the token",
			Value: func(t token) any { return aclrules.PrincipalNames(t.Renewers...) },
			Text:  func(t token) string { return strings.Join(aclrules.PrincipalNames(t.Renewers...), ",") },
		},
		{
			Key: "issued", Wide: true, Doc: "when the token was created",
			Value: func(t token) any { return timeOrNull(t.IssueTimestamp) },
		},
		{
			Key: "expires", Doc: "when the token expires unless it is renewed",
			Value: func(t token) any { return timeOrNull(t.ExpiryTimestamp) },
		},
		{
			Key: "max_expiry", Doc: "the end of the token's maximum lifetime, beyond which it cannot be renewed",
			Value: func(t token) any { return timeOrNull(t.MaxTimestamp) },
		},
	}
}

// principalOrNull returns a principal's name, or nil for the zero principal. That represents the
// caller, whose name is unknown in a dry run.
func principalOrNull(p kadm.Principal) any {
	if p == (kadm.Principal{}) {
		return nil
	}
	return aclrules.PrincipalNames(p)[0]
}

// timeOrNull returns nil for a time that the brokers have yet to choose, as in a dry run.
func timeOrNull(t time.Time) any {
	if t.IsZero() {
		return nil
	}
	return t.Format(time.RFC3339)
}

// durationFlag reads a duration flag. Without the flag it returns -1 ms, which selects the broker's default.
func durationFlag(c *cli.Context, flag string) (time.Duration, error) {
	if !c.IsSet(flag) {
		return -time.Millisecond, nil
	}
	d, err := units.ParseDuration(c.String(flag))
	if err == nil && d < time.Millisecond {
		err = exit.Usagef("--%s must be at least 1ms", flag)
	}
	return d, err
}

func tokenCreate(s *ui.Session, c *cli.Context) (t token, err error) {
	req := kadm.CreateDelegationToken{Renewers: aclrules.TokenPrincipals(c.StringSlice("renewer")...)}
	if c.IsSet("owner") {
		req.Owner = &aclrules.TokenPrincipals(c.String("owner"))[0]
	}
	if req.MaxLifetime, err = durationFlag(c, "max-lifetime"); err != nil {
		return t, err
	}
	l, _, closeClient, err := admin.Open(s, c)
	if err != nil {
		return t, err
	}
	defer closeClient()
	t.Renewers, t.Owner = req.Renewers, *cmp.Or(req.Owner, &kadm.Principal{})
	t.status, err = l.Run(c, ops.Change{
		DryRun: func(ctx context.Context) error {
			_, err := l.Admin.DescribeDelegationTokens(ctx) // also fails if tokens are disabled or not allowed
			return err
		},
		Apply: func(ctx context.Context) (err error) {
			t.DelegationToken, err = l.Admin.CreateDelegationToken(ctx, req)
			return err
		},
		Confirm: func(ctx context.Context) error { return l.WaitForToken(ctx, t.DelegationToken, false) },
	})
	if t.status == ops.ChangeUnconfirmed { // an error would hide the password
		s.Warn("%s", exit.ErrorText(err))
		return t, nil
	}
	return t, err
}

func tokenList(s *ui.Session, c *cli.Context) ([]token, error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	found, err := l.Admin.DescribeDelegationTokens(ctx, aclrules.TokenPrincipals(c.StringSlice("owner")...)...)
	var tokens []token
	for _, t := range found {
		tokens = append(tokens, token{DelegationToken: t})
	}
	slices.SortFunc(tokens, func(a, b token) int { return a.IssueTimestamp.Compare(b.IssueTimestamp) })
	return tokens, err
}

// expiryChange is the request that renews a token or the one that expires it.
type expiryChange func(cl *kadm.Client, ctx context.Context, hmac []byte, d time.Duration) (time.Time, error)

// changeExpiry looks the token up by its id, so that the secret HMAC stays off the command line.
func changeExpiry(flag string, change expiryChange) func(*ui.Session, *cli.Context) (token, error) {
	return func(s *ui.Session, c *cli.Context) (token, error) {
		d, err := durationFlag(c, flag)
		if err = cmp.Or(err, cmdline.CheckArgCount(c, 1, 1, "token id")); err != nil {
			return token{}, err
		}
		l, ctx, closeClient, err := admin.Open(s, c)
		if err != nil {
			return token{}, err
		}
		defer closeClient()
		tokens, err := l.Admin.DescribeDelegationTokens(ctx)
		for _, t := range tokens {
			if t.TokenID != c.Args().First() {
				continue
			}
			status, err := l.Run(c, ops.Change{
				Apply: func(ctx context.Context) (err error) {
					t.ExpiryTimestamp, err = change(l.Admin, ctx, t.HMAC, d)
					return err
				},
				Confirm: func(ctx context.Context) error { return l.WaitForToken(ctx, t, true) },
			})
			if status == ops.ChangePlanned {
				s.Info("kctl would %s this token; the output shows its current state", c.Command.Name)
			}
			return token{t, status}, err
		}
		return token{}, cmp.Or(err, ignoreIfAbsent(c, &exit.Error{
			Status: exit.NotFound, Text: "the token does not exist, or you are not authorized to see it",
			Advice: "run `kctl token list` to list the tokens",
		}))
	}
}
