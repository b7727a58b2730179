package topiccmd

import (
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/configview"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
)

func topicAlterCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name:      "alter",
		Usage:     "change topic settings",
		ArgsUsage: "TOPIC...",
		Description: cmdline.BuildDescription("Changes the specified settings of one or more topics, and leaves all other "+
			"settings unchanged. For a single topic, this is the same as `kctl config set topic`.",
			"kctl topic alter orders -c retention.ms=3d",
			"kctl topic alter orders payments --unset compression.type -c max.message.bytes=2MiB",
			"kctl topic alter orders -c cleanup.policy=compact --dry-run"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			cmdline.ConfigFlag(),
			&cli.StringSliceFlag{Name: "unset", Usage: "reset setting `KEY` to its default; repeatable"},
			cmdline.NoWaitFlag(),
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, configview.AlterationColumns(), topicAlter),
	})
}

func topicAlter(s *ui.Session, c *cli.Context) ([]ops.ConfigAlteration, error) {
	if err := cmdline.CheckArgCount(c, 1, -1, "topic"); err != nil {
		return nil, err
	}
	pairs, err := cmdline.ParseConfigPairs(c.StringSlice("config"))
	if err != nil {
		return nil, err
	}
	if len(pairs)+len(c.StringSlice("unset")) == 0 {
		return nil, exit.Usagef("nothing to change; specify -c KEY=VALUE or --unset KEY")
	}
	var changes []ops.ConfigAlteration
	for _, topic := range c.Args().Slice() {
		r := ops.ConfigResource{Kind: kmsg.ConfigResourceTypeTopic, Name: topic}
		for _, p := range pairs {
			v := ops.ToKafkaConfigValue(config.ScopeTopic, p.Key, p.Value.(string))
			changes = append(changes, ops.ConfigAlteration{Resource: r, Key: p.Key, To: &v, Op: kmsg.IncrementalAlterConfigOpSet})
		}
		for _, k := range c.StringSlice("unset") {
			changes = append(changes, ops.ConfigAlteration{Resource: r, Key: k, Op: kmsg.IncrementalAlterConfigOpDelete})
		}
	}
	return configview.AlterConfigs(s, c, changes)
}
