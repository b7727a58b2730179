package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/ops/health"
	"github.com/karstlog/karst/protocol/private"
)

func BrokerCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "broker",
		Usage: "list and describe brokers, move leaderships away from one, delete the logs that one has set aside",
		Subcommands: []*cli.Command{
			cmdline.Reports.Command(&cli.Command{
				Name:        "list",
				Usage:       "list the brokers with their load",
				ArgsUsage:   "[ID...]",
				Description: cmdline.Describe("", "kctl broker list", "kctl broker list -o json"),
				Flags:       cmdline.FlagSet(output.Flags(), admin.Flags()),
				Action: output.Listing(s,
					nodeColumns("id", "address", "rack", "state", "leaders", "replicas", "out_of_sync", "disk", "bytes",
						"impaired"),
					func(s *ui.Session, c *cli.Context) ([]health.Member, error) {
						return listMembers(s, c)
					}),
			}),
			cmdline.Reports.Command(&cli.Command{
				Name: "describe", Usage: "show one broker", ArgsUsage: "ID",
				Description: cmdline.Describe("", "kctl broker describe 2", "kctl broker describe 2 -o json"),
				Flags:       cmdline.FlagSet(output.Flags(), admin.Flags()),
				Action:      output.Single(s, nodeColumns(), describeBroker),
			}),
			cmdline.Changes.Command(&cli.Command{
				Name:      "drain",
				Usage:     "move leaderships off a broker, and keep them off until it starts again",
				ArgsUsage: "ID",
				Description: cmdline.Describe("For work on a machine: the broker leads nothing, joins no ISR and gets no new replicas. SIGTERM "+
					"does the same by itself before it stops.",
					"kctl broker drain 2",
					"kctl broker drain 2 --undo"),
				Flags: cmdline.FlagSet([]cli.Flag{
					&cli.BoolFlag{Name: "undo", Usage: "let it lead again"}, cmdline.NoWaitFlag(),
				}, output.Flags(), admin.Flags()),
				Action: output.Narrated(s, brokerChangeColumns("leaders", "partitions that it still leads",
					"done; planned with --dry-run; started with --no-wait"), withAnyBroker(drain)),
			}),
			brokerPruneCommand(s),
		},
	}
}

func describeBroker(s *ui.Session, c *cli.Context) (health.Member, error) {
	if _, err := brokerArgument(c); err != nil {
		return health.Member{}, err
	}
	members, err := listMembers(s, c)
	if err != nil {
		return health.Member{}, err
	}
	return members[0], nil
}

func drain(ctx context.Context, l *admin.Client, c *cli.Context, b *kgo.Broker, id int32) (*brokerChange, error) {
	s := l.Session
	q := private.DrainRequest{Broker: id, Undo: c.Bool("undo"), DryRun: c.Bool("dry-run")}
	a, err := private.Drain.Call(ctx, b, q)
	if err = refusalError(err, a.Failure); err != nil {
		return nil, err
	}
	switch {
	case q.DryRun && q.Undo:
		_, err = fmt.Fprintf(s.Out, "would let broker %d lead again\n", id)
		return &brokerChange{id, a.Leaders, "planned"}, err
	case q.DryRun:
		_, err = fmt.Fprintf(s.Out, "would move %d leaderships off broker %d\n", a.Leaders, id)
		return &brokerChange{id, a.Leaders, "planned"}, err
	case q.Undo:
		_, err = fmt.Fprintf(s.Out, "broker %d may lead again\n", id)
		return &brokerChange{id, a.Leaders, "done"}, err
	}
	for a.Leaders > 0 && !c.Bool("no-wait") {
		if !tick.Sleep(ctx.Done(), 100*time.Millisecond) {
			return nil, &exit.Error{
				Status: exit.Timeout,
				Text: fmt.Sprintf("broker %d still leads %s that no other broker can lead", id,
					humanize.Count(a.Leaders, "partition")),
				Advice: fmt.Sprintf("kctl partition list shows which; the broker stays draining until kctl broker drain %d --undo", id),
			}
		}
		if a, err = drainAgain(ctx, b, id); err != nil {
			return nil, err
		}
	}
	_, err = fmt.Fprintf(s.Out, "broker %d leads %d partitions\n", id, a.Leaders)
	if a.Leaders > 0 {
		return &brokerChange{id, a.Leaders, "started"}, err
	}
	return &brokerChange{id, 0, "done"}, err
}

// drainAgain continues a drain unless it has been undone. It looks at the broker's state first,
// because older brokers ignore Again.
func drainAgain(ctx context.Context, b *kgo.Broker, id int32) (a private.Done, err error) {
	cluster, err := private.DescribeCluster.Call(ctx, b, private.Empty{})
	if err != nil {
		return a, err
	}
	undrained := func(m private.Broker) bool { return m.ID == id && m.State == "alive" }
	a.Undone = slices.ContainsFunc(cluster.Brokers, undrained)
	if !a.Undone {
		a, err = private.Drain.Call(ctx, b, private.DrainRequest{Broker: id, Again: true})
	}
	if a.Undone {
		return a, &exit.Error{
			Status: exit.Conflict,
			Text:   fmt.Sprintf("broker %d is no longer draining: the drain was undone, or it has restarted", id),
		}
	}
	return a, refusalError(err, a.Failure)
}
