package clustercmd

import (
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
)

// forgetCluster is `kctl cluster recover --forget-cluster`.
func forgetCluster(s *ui.Session, c *cli.Context) error {
	if !c.Bool("forget-cluster") || c.Bool("forget-promise") {
		return exit.Usagef("--config needs --forget-cluster, and neither goes with --forget-promise")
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
	f, err := node.ForgetCluster(b.Data, b.LogDirs, true)
	if err != nil {
		return err
	}
	what := fmt.Sprintf("cluster %s with %s", f.ClusterID, humanize.Count(f.Topics, "topic"))
	if !c.Bool("dry-run") {
		if err := s.Confirm(c, []string{"this broker no longer serves " + what}, "forget"); err != nil {
			return err
		}
		if f, err = node.ForgetCluster(b.Data, b.LogDirs, false); err != nil {
			return err
		}
	}
	_, err = fmt.Fprintf(s.Out, "%s %s; to read its records, start a broker on other ports with: --data %s --set %s\n",
		byDryRun(c, "would set aside", "set aside"), what,
		humanize.ShellWord(f.Data), humanize.ShellWord("log.dirs="+strings.Join(f.LogDirs, ",")))
	return err
}
