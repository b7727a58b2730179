package backupcmd

import (
	"os"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/launch"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/node/settings"
	"github.com/karstlog/karst/ops/archiveops"
)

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
		loaded, err := launch.LoadBroker(s, settings.Options{
			Flags: map[string]string{"karst.store": c.String("from")}, Sets: c.StringSlice("set"), File: c.String("config"),
			Environ: os.Environ(), Embedded: true,
		})
		if err != nil {
			return none, err
		}
		store, err := archiveops.OpenDirect(loaded.Broker.Store, func(text string) { s.Warn("%s", text) })
		if err != nil {
			return none, err
		}
		defer store.Close()
		return do(s, c, store)
	}
}
