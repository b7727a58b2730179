// Package schemacmd implements `kctl schema`, which manages the subjects, schemas and settings of a
// schema registry. Through package schemaops, it works with Karst's built-in registry or, with
// --registry, with any compatible registry.
package schemacmd

import (
	"cmp"
	"context"
	"net/url"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/schemaops"
)

// Command is `kctl schema`.
func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name: "schema", Usage: "manage Avro, Protobuf and JSON schemas in the schema registry",
		Subcommands: []*cli.Command{
			listCommand(s),
			getCommand(s),
			registerCommand(s),
			checkCommand(s),
			deleteCommand(s),
			configCommand(s),
			modeCommand(s),
			copyCommand(s),
			adoptCommand(s),
			releaseCommand(s),
		},
	}
}

func flags(own ...cli.Flag) []cli.Flag {
	return cmdline.JoinFlags(own, output.Flags(), []cli.Flag{admin.SchemaRegistryFlag()}, admin.ConnectionFlags())
}

func versionFlag(usage string) cli.Flag { return &cli.StringFlag{Name: "version", Usage: usage} }

// registry is a connection to a schema registry.
type registry struct {
	*schemaops.Client
	conn     *admin.Client
	external bool // addressed by URL, so no broker is used
}

// open connects to the schema registry. It contacts no broker if the command gives the
// registry's address.
func open(s *ui.Session, c *cli.Context) (r registry, err error) {
	var options []admin.Option
	if r.external = c.IsSet("registry") || s.Getenv("KCTL_REGISTRY") != ""; r.external {
		options = append(options, admin.WithoutBrokers)
	}
	if r.conn, err = admin.Connect(s, c, options...); err != nil {
		return r, err
	}
	if r.Client, err = r.conn.SchemaRegistryClient(c); err != nil {
		r.conn.Close()
	} else if u, _ := url.Parse(cmp.Or(c.String("registry"), s.Getenv("KCTL_REGISTRY"))); u.Host != "" { // it is valid
		r.conn.ClusterLabel = "the registry at " + u.Host
	}
	return r, err
}

// withRegistry runs do on the registry, within --timeout.
func withRegistry[T any](s *ui.Session, c *cli.Context, do func(context.Context, registry) (T, error),
) (result T, _ error) {
	r, err := open(s, c)
	if err != nil {
		return result, err
	}
	defer r.conn.Close()
	ctx, cancel := r.conn.WithTimeout(c)
	defer cancel()
	return do(ctx, r)
}

// subjectOf returns the subject, which is the first argument.
func subjectOf(c *cli.Context, least, most int) (string, error) {
	if err := cmdline.CheckArgCount(c, least, most, "the subject"); err != nil {
		return "", err
	}
	return c.Args().First(), nil
}

// versionOf reads --version, and returns 0 if the flag is absent.
func versionOf(c *cli.Context) (int32, error) {
	return schemaops.ParseVersion(c.String("version"))
}

// idOf reads --id, and returns 0 if the flag is absent.
func idOf(c *cli.Context) (int32, error) {
	id := c.Int64("id")
	if c.IsSet("id") && (id < 1 || int64(int32(id)) != id) {
		return 0, exit.Usagef("--id must be a number from 1 to 2147483647")
	}
	return int32(id), nil
}

// nilIfZero returns n, or nil if n is 0, which means that the registry did not report the number.
func nilIfZero(n int32) any {
	if n == 0 {
		return nil
	}
	return n
}
