package clustercmd

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/launch"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/node"
	"github.com/karstlog/karst/node/settings"
	"github.com/karstlog/karst/ops"
)

// forgetCluster is `kctl cluster recover --forget-cluster`.
func forgetCluster(s *ui.Session, c *cli.Context, result *recoveryResult) error {
	if !c.Bool("forget-cluster") || c.Bool("forget-promise") {
		return exit.Usagef("--config requires --forget-cluster, and --forget-cluster cannot be combined with " +
			"--forget-promise")
	}
	o := settings.Options{File: c.String("config"), Environ: os.Environ()}
	if c.IsSet("data") {
		o.Flags = map[string]string{"karst.data": c.String("data")}
	}
	loaded, err := launch.LoadBroker(s, o)
	if err != nil {
		return err
	}
	b := loaded.Broker
	s.Owners.Add(b.Data)
	s.Owners.Add(b.LogDirs...)
	f, err := node.ResetCluster(b.Data, b.LogDirs, true)
	if err != nil {
		return err
	}
	what := fmt.Sprintf("cluster %s with %s", f.ClusterID, humanize.Count(f.Topics, "topic"))
	err = result.run(s, c, b.Data, ops.Change{
		Losses: ops.KnownLosses("this broker will no longer serve " + what), ApprovalWord: "forget",
		Apply: func(context.Context) (err error) {
			f, err = node.ResetCluster(b.Data, b.LogDirs, false)
			return err
		},
	})
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(s.Out, "%s the data of %s; to read this data, start a separate broker on different ports "+
		"with: --data %s --set %s\n",
		textForStatus(result.status, "would move aside", "moved aside"), what,
		humanize.ShellQuote(f.Data), humanize.ShellQuote("log.dirs="+strings.Join(f.LogDirs, ",")))
	return err
}
