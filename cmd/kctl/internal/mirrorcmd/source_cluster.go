package mirrorcmd

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/mirrorconfig"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/security/clientauth"
)

// sourceFlags returns the flags that describe the connection to the source cluster. The usual
// connection flags refer to the destination cluster.
func sourceFlags() []cli.Flag {
	const source = "Source"
	return []cli.Flag{
		&cli.StringSliceFlag{
			Name: "from", Category: source,
			Usage: "`HOST:PORT` of a source broker; repeatable or comma-separated",
		},
		&cli.StringFlag{
			Name: "mirror-config", Category: source,
			Usage: "`FILE` with the source's client properties and the mirror's settings, or MirrorMaker's " +
				"mm2.properties",
		},
		&cli.StringFlag{
			Name: "from-profile", Category: source, Usage: "use the cluster of profile `NAME` as the source",
		},
		&cli.StringSliceFlag{
			Name: "config", Aliases: []string{"c"}, Category: source,
			Usage: "mirror setting as `KEY=VALUE`, such as groups.exclude=test-.* or sasl.password=@FILE; repeatable",
		},
	}
}

// sourceInput merges the settings that the flags specify for the source cluster. In order of
// increasing precedence, they come from the file, the profile, -c and --from.
func sourceInput(s *ui.Session, c *cli.Context) (g mirrorconfig.UserSettings, err error) {
	g = mirrorconfig.New()
	if file := c.String("mirror-config"); file != "" {
		if g, err = mirrorconfig.ReadFile(s, file, c.Args().First()); err != nil {
			return g, err
		}
	}
	if name := c.String("from-profile"); name != "" {
		if err := g.UseProfile(s, name); err != nil {
			return g, err
		}
	}
	for _, pair := range c.StringSlice("config") {
		if err := g.SetKeyValue(s, pair); err != nil {
			return g, err
		}
	}
	if c.IsSet("from") {
		g.Connection[clientauth.SettingBootstrapServers] = strings.Join(c.StringSlice("from"), ",")
	}
	return g, nil
}

// openSource connects to a mirror's source with its stored settings and the source's flags.
func openSource(s *ui.Session, c *cli.Context, stored map[string]string) (_ ops.Client, closeClient func(), _ error) {
	source := ops.Client{Now: s.Now, Warn: s.Warn}
	g, err := sourceInput(s, c)
	if err == nil { // the destination supplies the source's stored address
		err = g.BindDestination(s, c)
	}
	if err != nil {
		return source, nil, err
	}
	plain, err := g.ConnectionSettings(s, stored)
	if err == nil {
		err = g.CheckAWSKeysAllowed(plain)
	}
	if err != nil {
		return source, nil, err
	}
	opts, err := plain.Options()
	if err != nil {
		return source, nil, exit.Usagef("%s", err)
	}
	if source.Timeout, err = timeout(s, c, 30*time.Second); err != nil {
		return source, nil, err
	}
	opts = append(opts, kgo.ClientID("kctl"), kgo.MetadataMinAge(100*time.Millisecond),
		clientauth.WithAWSProfileWarnings(func(text string) { s.WarnOnce("%s", text) }))
	source.Seeds = clientauth.SplitBootstrapServers(plain[clientauth.SettingBootstrapServers])
	source.Derive = func(more ...kgo.Opt) (*kgo.Client, error) {
		return kgo.NewClient(append(opts[:len(opts):len(opts)], more...)...)
	}
	if source.Kafka, err = source.Derive(); err != nil {
		return source, nil, exit.Usagef("%s", err)
	}
	source.Admin = kadm.NewClient(source.Kafka)
	ctx, cancel := context.WithTimeout(c.Context, min(source.Timeout, 15*time.Second))
	defer cancel()
	if err := source.Kafka.Ping(ctx); err != nil {
		source.Kafka.Close()
		return source, nil, &exit.Error{
			Text: "cannot connect to the source cluster at " + plain[clientauth.SettingBootstrapServers], Err: err,
			Advice: "this command connects to the source directly; use --from or --mirror-config to specify a " +
				"different address or credentials",
		}
	}
	return source, source.Kafka.Close, nil
}

// timeout reads --timeout for a command whose default differs from that of the others.
func timeout(s *ui.Session, c *cli.Context, otherwise time.Duration) (time.Duration, error) {
	if text := cmp.Or(c.String("timeout"), s.Getenv("KCTL_TIMEOUT")); text != "" {
		return units.ParseDuration(text)
	}
	return otherwise, nil
}
