package securitycmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/firstusers"
	"github.com/karstlog/karst/security/scram"
)

// UserCommand is `kctl user`.
func UserCommand(s *ui.Session) *cli.Command {
	changed := append(userColumns(), statusColumn(func(r userRow) string { return r.status }))
	withPassword := append(slices.Clone(changed), output.Column[userRow]{
		Key: "password", Doc: "the password of --generate, unless it went to a file",
		Value: func(r userRow) any { return output.TextOrNull(r.generated) },
	})
	return &cli.Command{
		Name: "user", Usage: "create, list, delete and revoke users, and set their passwords",
		Subcommands: []*cli.Command{
			cmdline.Changes.Command(&cli.Command{
				Name: "create", Usage: "create a user who logs in with a password", ArgsUsage: "NAME",
				Description: cmdline.Describe("The password serves SCRAM-SHA-256 and SCRAM-SHA-512, and on Karst also PLAIN. Without "+
					"--password-file or --generate, kctl asks for it. --data needs no running broker: the next start creates the user, "+
					"unless one of that name exists.",
					"kctl user create app --generate",
					"kctl user create admin --data karst-data --admin --generate --password-file admin.pw"),
				Flags: changeFlags(append(passwordFlags(),
					&cli.StringFlag{Name: "data", Usage: "write the user into a broker's data `DIRECTORY` instead of connecting"},
					&cli.BoolFlag{Name: "admin", Usage: "with --data: also create ACLs that allow the user everything"},
					&cli.BoolFlag{Name: "if-not-exists", Usage: "succeed and keep the password if the user exists"})...),
				Action: output.Listing(s, withPassword, userCreate),
			}),
			cmdline.Changes.Command(&cli.Command{
				Name: "set-password", Usage: "change a user's password", ArgsUsage: "NAME",
				Description: cmdline.Describe("Replaces all credentials of the user; --mechanism adds one. Open connections stay "+
					"logged in; kctl user revoke ends them.",
					"kctl user set-password app --generate", "kctl user set-password app --password-file new.pw"),
				Flags: changeFlags(passwordFlags()...), Action: output.Listing(s, withPassword, userSetPassword),
			}),
			cmdline.Reports.Command(&cli.Command{
				Name: "list", Usage: "list users",
				Description: cmdline.Describe("Users from JAAS lines, certificates and OAuth tokens are not stored in the cluster and not listed.",
					"kctl user list", "kctl user list -o name"),
				Flags: cmdline.FlagSet(nil, output.Flags(), admin.Flags()), Action: output.Listing(s, userColumns(), userList),
			}),
			cmdline.Asks.Command(&cli.Command{
				Name: "delete", Usage: "delete a user, and end its connections, console sessions and tokens", ArgsUsage: "NAME",
				Description: cmdline.Describe("The user's ACLs and quotas stay, and a JAAS line, a certificate or a new "+
					"OAuth token of that name can still log in. Exit status 6 if a broker could not be reached.",
					"kctl user delete app", "kctl user delete app --if-exists --yes"),
				Flags: changeFlags(ifExistsFlag()), Action: output.Listing(s, changed, userDelete),
			}),
			revokeCommand(s),
		},
	}
}

type userRow struct {
	name              string
	credentials       ops.Credentials
	status, generated string
}

func (r userRow) mechanisms() []scram.Mechanism { return slices.Sorted(maps.Keys(r.credentials)) }

func userColumns() []output.Column[userRow] {
	return []output.Column[userRow]{
		{Key: "user", Doc: "name of the user", Value: func(r userRow) any { return r.name }},
		{
			Key: "mechanisms", Doc: "the user's SCRAM mechanisms, each with its iteration count",
			Value: func(r userRow) any {
				byName := map[string]int32{}
				for m, iterations := range r.credentials {
					byName[m.String()] = iterations
				}
				return byName
			},
			Text: func(r userRow) string {
				return strings.ReplaceAll(strings.Trim(fmt.Sprint(r.mechanisms()), "[]"), " ", ",")
			},
		},
	}
}

func userList(s *ui.Session, c *cli.Context) (rows []userRow, err error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	users, err := l.Users(ctx)
	for _, name := range slices.Sorted(maps.Keys(users)) {
		rows = append(rows, userRow{name: name, credentials: users[name]})
	}
	return rows, err
}

func userName(c *cli.Context) (string, error) {
	if c.NArg() > 1 { // do not repeat the extra argument: it is likely a password
		return "", exit.Usagef("give one user name; a password comes from --password-file, --generate or the prompt")
	}
	name := strings.TrimPrefix(c.Args().First(), "User:")
	if name == "" {
		return "", exit.Usagef("missing user name")
	}
	return name, nil
}

// withUser connects and calls do with the named user, whose credentials are nil if it does not exist.
func withUser(s *ui.Session, c *cli.Context, do func(*admin.Client, userRow) ([]userRow, error)) ([]userRow, error) {
	name, err := userName(c)
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	users, err := l.Users(ctx, name)
	if err != nil {
		return nil, err
	}
	return do(l, userRow{name: name, credentials: users[name], status: "unchanged"})
}

func userCreate(s *ui.Session, c *cli.Context) ([]userRow, error) {
	if c.IsSet("data") {
		return createOffline(s, c)
	}
	if c.Bool("admin") {
		return nil, exit.Usagef("--admin needs --data; on a running cluster use kctl acl create --allow NAME --role admin")
	}
	return withUser(s, c, func(l *admin.Client, u userRow) ([]userRow, error) {
		switch {
		case u.credentials == nil:
			return storeInCluster(l, c, u)
		case c.Bool("if-not-exists"):
			return []userRow{u}, nil
		}
		return nil, &exit.Error{
			Status: exit.Conflict, Text: "user " + u.name + " exists", Advice: "`kctl user set-password` changes its password",
		}
	})
}

func createOffline(s *ui.Session, c *cli.Context) ([]userRow, error) {
	name, err := userName(c)
	if err != nil {
		return nil, err
	}
	files := ops.Client{Where: c.String("data")}
	return storePassword(s, c, files, userRow{name: name}, func(u userRow, password string) error {
		first := firstusers.User{Name: name, Admin: c.Bool("admin"), RequestedMillis: time.Now().UnixMilli()}
		for _, m := range u.mechanisms() {
			credential, err := scram.New(m, password, u.credentials[m], rand.Reader)
			if err != nil {
				return err
			}
			first.Credentials = append(first.Credentials, credential)
		}
		s.Owners.Add(c.String("data"))
		if err := firstusers.Add(c.String("data"), first); err != nil {
			return err
		}
		s.Say("the next start with --data %s creates user %s; if that user exists, it keeps its old password", c.String("data"), name)
		return nil
	})
}

func userSetPassword(s *ui.Session, c *cli.Context) ([]userRow, error) {
	return withUser(s, c, func(l *admin.Client, u userRow) ([]userRow, error) {
		if u.credentials == nil {
			return nil, notFound(c, "user", "there is no user "+u.name)
		}
		return storeInCluster(l, c, u)
	})
}

func storeInCluster(l *admin.Client, c *cli.Context, u userRow) ([]userRow, error) {
	return storePassword(l.Session, c, l.Ops(), u, func(u userRow, password string) error {
		return changeCredentials(l, c, u, func(ctx context.Context, m scram.Mechanism) error {
			return l.SetPassword(ctx, u.name, m, u.credentials[m], password)
		})
	})
}

// storePassword gets the new password and passes it to store, along with the credentials that the
// flags ask for. The time at the prompt does not count against the timeout.
func storePassword(s *ui.Session, c *cli.Context, on ops.Client, u userRow, store func(userRow, string) error,
) (_ []userRow, err error) {
	if u.credentials, err = wantedCredentials(c, u.credentials); err != nil {
		return nil, err
	}
	sent := false
	ch := ops.Change{
		Unbounded: true,
		Rehearse:  func(context.Context) error { return checkPasswordFile(s, c) },
		Apply: func(context.Context) error {
			if s.InTTY && !c.Bool("generate") && !c.IsSet("password-file") {
				s.Say("user %s in %s", u.name, on.Where)
			}
			password, err := newPassword(s, c)
			if err != nil {
				return err
			}
			if c.Bool("generate") && c.String("password-file") == "" {
				u.generated = password // also after an error: one mechanism may have it already
			}
			sent = true
			return store(u, password)
		},
	}
	if on.Kafka != nil {
		ch.Confirm = func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, on.Timeout)
			defer cancel()
			return on.WaitForUser(ctx, u.name, u.credentials)
		}
	}
	if u.status, err = cmdline.RunChange(s, c, on, ch); err != nil && !sent {
		return nil, err
	}
	return []userRow{u}, err
}

// changeCredentials calls change for each mechanism of u. Its timeout starts after any prompt.
func changeCredentials(l *admin.Client, c *cli.Context, u userRow,
	change func(context.Context, scram.Mechanism) error,
) error {
	ctx, cancel := l.WithTimeout(c)
	defer cancel()
	for i, m := range u.mechanisms() {
		if err := change(ctx, m); err != nil && i > 0 {
			return exit.About(fmt.Sprintf("changed %s but not %s", u.mechanisms()[0], m), err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func userDelete(s *ui.Session, c *cli.Context) ([]userRow, error) {
	return withUser(s, c, func(l *admin.Client, u userRow) ([]userRow, error) {
		if u.credentials == nil {
			return nil, notFound(c, "user", "there is no user "+u.name)
		}
		r := &revocation{Client: l, q: private.RevokeRequest{Principal: "User:" + u.name, Delete: true}}
		onlyCredentials := false
		return r.run(c, u, ops.Change{
			Losses: ops.Loses("user " + u.name + " will no longer be able to log in"), Word: u.name,
			Apply: func(ctx context.Context) error {
				err := r.apply(ctx)
				if onlyCredentials = errors.Is(err, ops.ErrCannotRevoke); !onlyCredentials {
					return err
				}
				s.Warn("these brokers keep the user's open connections and delegation tokens; delete its ACLs to end its access")
				return changeCredentials(l, c, u, func(ctx context.Context, m scram.Mechanism) error {
					return l.DeleteCredential(ctx, u.name, m)
				})
			},
			Confirm: func(ctx context.Context) error {
				if onlyCredentials {
					return l.WaitForUser(ctx, u.name, ops.Credentials{scram.SHA256: 0, scram.SHA512: 0})
				}
				return r.confirm(ctx)
			},
		})
	})
}
