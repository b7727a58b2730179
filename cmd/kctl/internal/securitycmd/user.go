package securitycmd

import (
	"cmp"
	"context"
	"crypto/rand"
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
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/security/firstusers"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/humanize"
)

// UserCommand is `kctl user`.
func UserCommand(s *ui.Session) *cli.Command {
	changed := append(userColumns(), statusColumn(func(r userRow) string { return r.status }))
	withPassword := append(slices.Clone(changed), output.Column[userRow]{
		Key: "password", Doc: "the password created by --generate, unless it was written to a file",
		Value: func(r userRow) any { return output.NilIfEmpty(r.generated) },
	})
	return &cli.Command{
		Name: "user", Usage: "create, list, delete and revoke users, and set their passwords",
		Subcommands: []*cli.Command{
			cmdline.KindMutating.Command(&cli.Command{
				Name: "create", Usage: "create a user that authenticates with a password", ArgsUsage: "NAME",
				Description: cmdline.BuildDescription("Creates a user whose password works with SCRAM-SHA-256, SCRAM-SHA-512 "+
					"and, on Karst, PLAIN. Without --password-file or --generate, the command prompts for the "+
					"password.\n\n"+
					"If ACLs already exist for the name, the command lists them. On a terminal, it then asks for "+
					"confirmation.\n\n"+
					"With --data, no running broker is required. The user is created the next time the broker "+
					"starts, unless a user with that name already exists.",
					"kctl user create app --generate",
					"kctl user create admin --data karst-data --admin --generate --password-file admin.pw"),
				Flags: changeFlags(append(passwordFlags(),
					&cli.StringFlag{Name: "data", Usage: "write the user to a broker's data `DIRECTORY` instead of " +
						"connecting to a cluster"},
					&cli.BoolFlag{Name: "admin", Usage: "with --data, also create ACLs that grant the user all permissions"},
					&cli.BoolFlag{Name: "if-not-exists", Usage: "if the user already exists, succeed without " +
						"changing its password"})...),
				Action: output.PrintListAction(s, withPassword, userCreate),
			}),
			cmdline.KindMutating.Command(&cli.Command{
				Name: "set-password", Usage: "change a user's password", ArgsUsage: "NAME",
				Description: cmdline.BuildDescription("Sets a new password for all of a user's SCRAM mechanisms; use "+
					"--mechanism to add a mechanism. Existing connections remain authenticated until you close them "+
					"with kctl user revoke.",
					"kctl user set-password app --generate", "kctl user set-password app --password-file new.pw"),
				Flags: changeFlags(passwordFlags()...), Action: output.PrintListAction(s, withPassword, userSetPassword),
			}),
			cmdline.KindReadOnly.Command(&cli.Command{
				Name: "list", Usage: "list users",
				Description: cmdline.BuildDescription("Lists the users that have SCRAM credentials. Users that authenticate "+
					"through a JAAS configuration, a certificate or OAuth are not stored in the cluster, so they are "+
					"not listed.",
					"kctl user list", "kctl user list -o name"),
				Flags: cmdline.JoinFlags(nil, output.Flags(), admin.ConnectionFlags()), Action: output.PrintListAction(s, userColumns(), userList),
			}),
			cmdline.KindDestructive.Command(&cli.Command{
				Name: "delete", Usage: "delete a user, close its connections, and revoke its console sessions and tokens",
				ArgsUsage: "NAME",
				Description: cmdline.BuildDescription("Deletes a user's credentials, closes its connections, and revokes its "+
					"console sessions and tokens. The user's ACLs and quotas are not deleted.\n\n"+
					"A client can still authenticate under the same name through a JAAS configuration, a certificate "+
					"or a new OAuth token.\n\n"+
					"The exit status is 6 if a broker is unreachable.",
					"kctl user delete app", "kctl user delete app --if-exists --yes"),
				Flags: changeFlags(ifExistsFlag(), admin.AllowLockoutFlag()), Action: output.PrintListAction(s, changed, userDelete),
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
		return "", exit.Usagef("specify exactly one user name; provide the password with --password-file or " +
			"--generate, or at the prompt")
	}
	return ops.ParseUserName(c.Args().First())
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
		return nil, exit.Usagef("--admin requires --data; on a running cluster, use kctl acl create --allow NAME --role admin")
	}
	return withUser(s, c, func(l *admin.Client, u userRow) ([]userRow, error) {
		if u.credentials != nil && c.Bool("if-not-exists") {
			return []userRow{u}, nil
		}
		return storePassword(s, c, l.OpsClient(), u, func(want ops.Credentials, password passwordSource) (ops.Change, error) {
			return l.UserCreation(u.name, u.credentials, want, password)
		})
	})
}

func createOffline(s *ui.Session, c *cli.Context) ([]userRow, error) {
	name, err := userName(c)
	if err = cmp.Or(err, ops.CheckNewUser(name)); err != nil {
		return nil, err
	}
	files := ops.Client{ClusterLabel: c.String("data")}
	return storePassword(s, c, files, userRow{name: name}, func(want ops.Credentials, ask passwordSource) (ops.Change, error) {
		return ops.Change{Apply: func(context.Context) error { return addFirstUser(s, c, name, want, ask) }}, nil
	})
}

func addFirstUser(s *ui.Session, c *cli.Context, name string, want ops.Credentials, ask passwordSource) error {
	password, err := ask()
	if err != nil {
		return err
	}
	first := firstusers.User{Name: name, Admin: c.Bool("admin"), RequestedMillis: time.Now().UnixMilli()}
	for _, m := range slices.Sorted(maps.Keys(want)) {
		credential, err := scram.NewCredential(m, password, want[m], rand.Reader)
		if err != nil {
			return err
		}
		first.Credentials = append(first.Credentials, credential)
	}
	s.Owners.TrackDirs(c.String("data"))
	if err := firstusers.Add(c.String("data"), first); err != nil {
		return err
	}
	s.Info("user %s will be created the next time the broker starts with --data %s; if the user already exists, its "+
		"password is not changed", name, humanize.ShellQuote(c.String("data")))
	return nil
}

func userSetPassword(s *ui.Session, c *cli.Context) ([]userRow, error) {
	return withUser(s, c, func(l *admin.Client, u userRow) ([]userRow, error) {
		if u.credentials == nil {
			return nil, ops.MissingUserError(u.name)
		}
		return storePassword(s, c, l.OpsClient(), u, func(want ops.Credentials, password passwordSource) (ops.Change, error) {
			return l.PasswordChange(u.name, u.credentials, want, password), nil
		})
	})
}

// passwordSource reads, generates or asks for a new password.
type passwordSource = func() (string, error)

// storePassword sets a user's password. It derives the credentials and the password from the flags,
// passes them to plan, and runs the resulting change.
func storePassword(s *ui.Session, c *cli.Context, on ops.Client, u userRow,
	plan func(ops.Credentials, passwordSource) (ops.Change, error),
) (_ []userRow, err error) {
	if u.credentials, err = wantedCredentials(c, u.credentials); err != nil {
		return nil, err
	}
	sent := false
	ch, err := plan(u.credentials, func() (string, error) {
		if s.InTTY && !c.Bool("generate") && !c.IsSet("password-file") {
			s.Info("setting the password for user %s in %s", u.name, on.ClusterLabel)
		}
		password, err := newPassword(s, c)
		if c.Bool("generate") && c.String("password-file") == "" {
			u.generated = password // even after an error: one mechanism may already use it
		}
		sent = err == nil
		return password, err
	})
	if err != nil {
		return nil, err
	}
	ch.DryRun = func(context.Context) error { return checkPasswordFile(s, c) }
	if u.status, err = cmdline.RunChange(s, c, on, ch); err != nil && !sent {
		return nil, err
	}
	return []userRow{u}, err
}

func userDelete(s *ui.Session, c *cli.Context) ([]userRow, error) {
	return withUser(s, c, func(l *admin.Client, u userRow) ([]userRow, error) {
		var revocation ops.Revocation
		ch, err := l.UserDeletion(u.name, u.credentials, &revocation)
		if err != nil {
			return nil, ignoreIfAbsent(c, err)
		}
		u.status, err = l.RunAccessChange(c, ch, ops.AccessChange{DeletedUsers: []string{u.name}})
		return revokedRows(u, revocation), err
	})
}
