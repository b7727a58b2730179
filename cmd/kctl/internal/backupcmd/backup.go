// Package backupcmd implements `kctl backup` and `kctl store`, the commands for backups and the
// object store. The brokers do the work, through package archiveops. With --from, list and verify
// instead read the object store directly, and need no cluster.
package backupcmd

import (
	"os"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/launch"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Command is `kctl backup`.
func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name: "backup", Usage: "create, verify and restore backups in the object store",
		Subcommands: []*cli.Command{
			statusCommand(s),
			listCommand(s),
			createCommand(s),
			verifyCommand(s),
			restoreCommand(s),
			cancelCommand(s),
			deleteCommand(s),
		},
	}
}

func flags(own ...cli.Flag) []cli.Flag {
	return cmdline.JoinFlags(own, output.Flags(), admin.ConnectionFlags())
}

// withCluster runs do with a client of the cluster.
func withCluster[T any](do func(*ui.Session, *cli.Context, *archiveops.Client) (T, error),
) func(*ui.Session, *cli.Context) (T, error) {
	return func(s *ui.Session, c *cli.Context) (none T, _ error) {
		if err := checkArguments(c); err != nil {
			return none, err
		}
		l, err := admin.Connect(s, c)
		if err != nil {
			return none, err
		}
		defer l.Close()
		cluster, err := archiveops.Open(l.OpsClient())
		if err != nil {
			return none, err
		}
		defer cluster.Close()
		return do(s, c, cluster)
	}
}

// checkArguments checks the number of arguments against the command's ArgsUsage. It also rejects
// empty values, which an unset shell variable produces: with an empty --topic, a restore would
// restore the whole cluster.
func checkArguments(c *cli.Context) error {
	least, most := 0, 0
	if usage := c.Command.ArgsUsage; usage != "" {
		most = 1
		if usage[0] != '[' {
			least = 1
		}
	}
	if err := cmdline.CheckArgCount(c, least, most, "backup name; run `kctl backup list` to see the names"); err != nil {
		return err
	}
	if c.NArg() > 0 && c.Args().First() == "" {
		return exit.Usagef("the backup name must not be empty")
	}
	for _, name := range []string{"topic", "as", "at", "point", "from"} {
		if c.IsSet(name) && c.String(name) == "" {
			return exit.Usagef("--%s must not be empty", name)
		}
	}
	return nil
}

// runChange runs a change without an overall timeout. Work on the object store may take a long
// time, and each individual call has its own timeout.
func runChange(s *ui.Session, c *cli.Context, cluster *archiveops.Client, ch ops.Change) (status string, err error) {
	ch.NoTimeout = true
	return cmdline.RunChange(s, c, cluster.Client, ch)
}

func progressPrinter(s *ui.Session) func(archiveops.Progress) {
	report := s.ProgressPrinter()
	return func(p archiveops.Progress) { report(p.String()) }
}

func noteTexts(notes []kctlmsg.Note) []string {
	all := []string{}
	for _, n := range notes {
		all = append(all, n.Text)
	}
	return all
}

// printNotes prints the first few notes of a result. The JSON output has all of them.
func printNotes(s *ui.Session, notes []kctlmsg.Note) {
	const most = 20
	for _, n := range notes[:min(len(notes), most)] {
		s.Info("%s", ui.EscapeControlChars(n.Text))
	}
	if len(notes) > most {
		s.Info("and %d more; use -o json to list all", len(notes)-most)
	}
}

// notesColumn returns the column of notes. Tables leave it out, since printNotes prints the notes.
func notesColumn[T any](key, doc string, notes func(T) []kctlmsg.Note) output.Column[T] {
	return output.Column[T]{Key: key, Head: "-", Doc: doc, Value: func(r T) any { return noteTexts(notes(r)) }}
}

func fromFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name: "from", Usage: "read the object store at `URL` directly: s3://BUCKET/PREFIX or file:///DIR",
		},
		&cli.StringFlag{Name: "config", Usage: "with --from, the broker properties `FILE` from which to read the " +
			"karst.store.* settings"},
		&cli.StringSliceFlag{Name: "set", Usage: "with --from, an object store setting as `KEY=VALUE`, such as " +
			"karst.store.endpoint=URL; repeatable"},
	}
}

// withBackups runs do on the backups in the object store that --from names, or else in the
// cluster's store. The store's settings are loaded in the same way as a broker's.
func withBackups[T any](do func(*ui.Session, *cli.Context, archiveops.BackupReader) (T, error),
) func(*ui.Session, *cli.Context) (T, error) {
	return func(s *ui.Session, c *cli.Context) (none T, _ error) {
		if !c.IsSet("from") && (c.IsSet("config") || c.IsSet("set")) {
			return none, exit.Usagef("--config and --set require --from; without it, the brokers use their own settings")
		}
		if !c.IsSet("from") {
			return withCluster(func(s *ui.Session, c *cli.Context, cluster *archiveops.Client) (T, error) {
				return do(s, c, cluster)
			})(s, c)
		}
		if err := checkArguments(c); err != nil {
			return none, err
		}
		loaded, err := launch.LoadBrokerConfig(s, configload.Options{
			Flags: map[string]string{"karst.store": c.String("from")}, Sets: c.StringSlice("set"), File: c.String("config"),
			Environ: os.Environ(), Embedded: true,
		})
		if err != nil {
			return none, err
		}
		store, err := archiveops.OpenDirectBackupReader(loaded.Broker.Store, func(text string) { s.Warn("%s", text) })
		if err != nil {
			return none, err
		}
		defer store.Close()
		return do(s, c, store)
	}
}
