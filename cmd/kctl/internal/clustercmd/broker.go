package clustercmd

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/brokerops"
	"github.com/karstlog/karst/internal/ops/health"
)

func BrokerCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "broker",
		Usage: "list, describe and drain brokers, and delete their stray logs",
		Subcommands: []*cli.Command{
			cmdline.KindReadOnly.Command(&cli.Command{
				Name:        "list",
				Usage:       "list the brokers with their load",
				ArgsUsage:   "[ID...]",
				Description: cmdline.BuildDescription("", "kctl broker list", "kctl broker list -o json"),
				Flags:       cmdline.JoinFlags(output.Flags(), admin.ConnectionFlags()),
				Action: output.PrintListAction(s,
					nodeColumns("id", "address", "rack", "state", "leaders", "replicas", "out_of_sync", "disk", "bytes",
						"impaired"),
					func(s *ui.Session, c *cli.Context) ([]health.RegisteredBroker, error) {
						return listMembers(s, c)
					}),
			}),
			cmdline.KindReadOnly.Command(&cli.Command{
				Name: "describe", Usage: "show the details of a broker", ArgsUsage: "ID",
				Description: cmdline.BuildDescription("", "kctl broker describe 2", "kctl broker describe 2 -o json"),
				Flags:       cmdline.JoinFlags(output.Flags(), admin.ConnectionFlags()),
				Action:      output.PrintObjectAction(s, nodeColumns(), describeBroker),
			}),
			cmdline.KindMutating.Command(&cli.Command{
				Name:      "drain",
				Usage:     "move partition leadership off a broker until the broker restarts",
				ArgsUsage: "ID",
				Description: cmdline.BuildDescription("Prepares a broker for maintenance. A drained broker does not lead "+
					"partitions, join an ISR or receive new replicas. On SIGTERM, a broker drains automatically "+
					"before it shuts down.",
					"kctl broker drain 2",
					"kctl broker drain 2 --undo"),
				Flags: cmdline.JoinFlags([]cli.Flag{
					&cli.BoolFlag{Name: "undo", Usage: "stop draining, so that the broker can lead partitions again"}, cmdline.NoWaitFlag(),
				}, output.Flags(), admin.ConnectionFlags()),
				Action: output.PrintMessagesAction(s, brokerChangeColumns("leaders", "number of partitions that the broker still leads",
					"done, planned (with --dry-run) or started (with --no-wait)"), withAnyBroker(drain)),
			}),
			brokerPruneCommand(s),
		},
	}
}

func describeBroker(s *ui.Session, c *cli.Context) (health.RegisteredBroker, error) {
	if _, err := brokerArgument(c); err != nil {
		return health.RegisteredBroker{}, err
	}
	members, err := listMembers(s, c)
	if err != nil {
		return health.RegisteredBroker{}, err
	}
	return members[0], nil
}

func drain(_ context.Context, l *admin.Client, c *cli.Context, b *kgo.Broker, id int32) (*brokerChange, error) {
	d := &brokerops.Drain{Broker: id, Undo: c.Bool("undo")}
	status, err := l.Run(c, d.Change(l.OpsClient(), b))
	out := l.Session.Out
	switch {
	case err != nil:
		return nil, err
	case d.Undo:
		fmt.Fprintf(out, textForStatus(status, "would allow broker %d to lead partitions again\n",
			"broker %d can lead partitions again\n"), id)
	case status == ops.ChangePlanned:
		fmt.Fprintf(out, "would move the leadership of %d partitions off broker %d\n", d.Leaders, id)
	default:
		fmt.Fprintf(out, "broker %d leads %d partitions\n", id, d.Leaders)
	}
	return &brokerChange{id, d.Leaders, status}, nil
}
