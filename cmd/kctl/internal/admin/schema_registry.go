package admin

import (
	"net/http"
	"net/url"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops/schemaops"
)

// SchemaRegistryFlag returns the flag that gives the address of a schema registry.
func SchemaRegistryFlag() cli.Flag {
	return &cli.StringFlag{
		Name: "registry", Category: "Connection",
		Usage: "`URL`: external schema registry to use; include USER:PASSWORD@ if it requires authentication " +
			"(default: KCTL_REGISTRY, or the built-in registry)",
	}
}

// SchemaRegistryClient returns a client of the schema registry that the command names. It sends no
// request.
func (l *Client) SchemaRegistryClient(c *cli.Context) (*schemaops.Client, error) {
	address := c.String("registry")
	if !c.IsSet("registry") {
		if address = l.Session.Getenv("KCTL_REGISTRY"); address == "" {
			return schemaops.New(l.OpsClient()), nil
		}
	}
	if u, err := url.Parse(address); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, exit.Usagef("--registry: expected a URL such as http://localhost:8081") // err would quote the password
	}
	return schemaops.NewHTTP(address, &http.Client{Timeout: l.Timeout}), nil
}
