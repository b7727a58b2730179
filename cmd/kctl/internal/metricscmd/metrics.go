// Package metricscmd implements `kctl metrics`, which prints the Prometheus rules and the Grafana
// dashboard for Karst.
package metricscmd

import (
	_ "embed"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

//go:embed rules.yaml
var rules string

// Command is `kctl metrics`.
func Command(s *ui.Session) *cli.Command {
	printer := func(name, usage, text, file string, write func(io.Writer) error) *cli.Command {
		return cmdline.KindSpecial.Command(&cli.Command{
			Name: name, Usage: usage,
			Description: cmdline.BuildDescription(text, "kctl metrics "+name, "kctl metrics "+name+" > "+file),
			Action: func(c *cli.Context) error {
				if err := cmdline.CheckArgCount(c, 0, 0, ""); err != nil {
					return err
				}
				return write(s.Out)
			},
		})
	}
	return &cli.Command{
		Name:  "metrics",
		Usage: "print Prometheus rules or a Grafana dashboard",
		Subcommands: []*cli.Command{
			printer("rules", "print recording and alerting rules for Prometheus",
				"The rules expect one scrape job per cluster, with every broker as a target.", "karst-rules.yaml", writeRules),
			printer("dashboard", "print a Grafana dashboard",
				"The dashboard uses only the karst_* metrics, and does not require the recording rules.",
				"karst-dashboard.json", writeDashboard),
		},
	}
}

func writeRules(w io.Writer) error {
	_, err := io.WriteString(w, rules)
	return err
}
