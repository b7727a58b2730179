// Package mirrorcmd implements `kctl mirror`, which creates mirrors, shows their progress, and ends
// them with a cutover or failover. Most commands send requests to the destination cluster, whose
// brokers do the mirroring. The verify and back commands also connect to the source cluster
// directly. Package mirrorconfig parses the source's settings.
package mirrorcmd

import (
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops/mirrorops"
)

// Command is `kctl mirror`.
func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name: "mirror", Usage: "continuously replicate another cluster, preserving offsets",
		Subcommands: []*cli.Command{
			createCommand(s),
			listCommand(s),
			statusCommand(s),
			verifyCommand(s),
			alterCommand(s),
			pauseCommand(s),
			resumeCommand(s),
			cutoverCommand(s),
			failoverCommand(s),
			failbackCommand(s),
			recoverCommand(s),
			deleteCommand(s),
		},
	}
}

func mirrorName(c *cli.Context) (string, error) {
	if err := cmdline.CheckArgCount(c, 1, 1, "mirror name"); err != nil {
		return "", err
	}
	if c.Args().First() == "" {
		return "", exit.Usagef("the mirror name must not be empty")
	}
	return c.Args().First(), nil
}

// open connects to the destination cluster, and returns the mirror name from the command line.
func open(s *ui.Session, c *cli.Context) (name string, m mirrorops.Client, closeClient func(), err error) {
	if name, err = mirrorName(c); err != nil {
		return "", m, nil, err
	}
	if _, err := topicPatterns(c); err != nil {
		return "", m, nil, err
	}
	l, err := admin.Connect(s, c)
	if err != nil {
		return "", m, nil, err
	}
	return name, mirrorops.Client{Client: l.OpsClient()}, l.Close, nil
}

func topicsFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name: "topics", Usage: "select only the topics whose full name matches one of these comma-separated `PATTERNS`",
	}
}

// topicPatterns reads --topics. An empty value, as from an unset variable, must not mean all
// topics.
func topicPatterns(c *cli.Context) (patterns []string, _ error) {
	for _, list := range c.StringSlice("topics") {
		patterns = append(patterns, mirror.SplitPatterns(list)...)
	}
	if _, err := mirror.NewFilter(patterns...); err != nil {
		return nil, exit.Usagef("--topics: %s", err)
	}
	return patterns, nil
}
