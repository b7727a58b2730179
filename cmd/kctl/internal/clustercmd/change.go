package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/node"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/brokerops"
	"github.com/karstlog/karst/ops/health"
	"github.com/karstlog/karst/ops/partitionops"
	"github.com/karstlog/karst/protocol/private"
)

func brokerArgument(c *cli.Context) (int32, error) {
	if err := cmdline.NeedArgs(c, 1, 1, "the broker's ID"); err != nil {
		return 0, err
	}
	return brokerID(c.Args().First())
}

// withAnyBroker calls change with the id that the command's argument names, and with a connection
// to a responsive broker. Every broker accepts cluster changes.
func withAnyBroker(change func(context.Context, *admin.Client, *cli.Context, *kgo.Broker, int32) (*brokerChange, error),
) func(*ui.Session, *cli.Context) (*brokerChange, error) {
	return func(s *ui.Session, c *cli.Context) (*brokerChange, error) {
		id, err := brokerArgument(c)
		if err != nil {
			return nil, err
		}
		l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
		if err != nil {
			return nil, err
		}
		defer closeClient()
		sn, err := admin.TakeSnapshot(ctx, l)
		if err != nil {
			return nil, err
		}
		b, closeIt, err := anyBrokerOf(l, sn)
		if err != nil {
			return nil, err
		}
		defer closeIt()
		return change(ctx, l, c, b, id)
	}
}

func anyBrokerOf(l *admin.Client, sn health.Cluster) (*kgo.Broker, func(), error) {
	if sn.Controller < 0 {
		return nil, nil, noController()
	}
	return dialBroker(l, sn, sn.AnsweredBy)
}

func clusterDecommissionCommand(s *ui.Session) *cli.Command {
	return cmdline.Asks.Command(&cli.Command{
		Name:      "decommission",
		Usage:     "move all replicas off a broker, then remove it from the cluster",
		ArgsUsage: "ID",
		Description: cmdline.Describe("For a live broker it is refused, and changes nothing, unless every replica can move. "+
			"Off a dead broker it moves what it can, and lists the rest; --give-up goes on without those. "+
			"--dry-run shows that list, and each broker before and after. Ctrl-C "+
			"leaves it half done: the same command goes on, --cancel takes it back. The broker's process ends by itself when it is out.",
			"kctl cluster decommission 3",
			"kctl cluster decommission 3 --dry-run --throttle 50MiB/s",
			"kctl cluster decommission 3 --dry-run --give-up",
			"kctl cluster decommission 3 --cancel"),
		Flags: cmdline.FlagSet([]cli.Flag{
			admin.ThrottleFlag(),
			&cli.BoolFlag{Name: "status", Usage: "show how far it is, and change nothing"},
			&cli.BoolFlag{Name: "cancel", Usage: "keep the broker and the replicas that have not moved yet"},
			&cli.BoolFlag{Name: "give-up", Usage: "give up the replicas of a dead broker that cannot move: " +
				"records that are on no live broker and not in the object store are lost"},
			&cli.BoolFlag{
				Name: "no-wait", Aliases: []string{"detach"},
				Usage: "start the moves and return; run the command again to finish and remove the broker",
			},
		}, output.Flags(), admin.Flags()),
		Action: output.Narrated(s, brokerChangeColumns("replicas", "replicas that it still has",
			"done; planned with --dry-run; started with --no-wait; cancelled; unchanged with --status; "+
				"unfinished if replicas cannot move"), decommission),
	})
}

func decommission(s *ui.Session, c *cli.Context) (*brokerChange, error) {
	id, err := brokerArgument(c)
	throttle, badRate := partitionops.ParseThrottle(c.String("throttle"))
	if err := cmp.Or(err, badRate); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	sn, err := admin.TakeSnapshot(ctx, l)
	if err != nil {
		return nil, err
	}
	b, closeIt, err := anyBrokerOf(l, sn)
	if err != nil {
		return nil, err
	}
	defer closeIt()
	ask := func(q private.DecommissionRequest) (private.Progress, error) {
		q.Broker, q.Throttle, q.Partly = id, throttle, true
		ctx, cancel := context.WithTimeout(c.Context, l.Timeout)
		defer cancel()
		p, err := private.Decommission.Call(ctx, b, q)
		return p, brokerops.Refusal(err, p.Failure)
	}
	if c.Bool("status") || c.Bool("cancel") {
		return showOrCancel(l, c, id, ask)
	}
	brokerops.WarnOfLeftBehind(ctx, l.Ops(), sn, id)
	p, err := ask(private.DecommissionRequest{DryRun: true})
	switch {
	case err != nil:
		return nil, err
	case p.Plan == nil && throttle > 0:
		return nil, partitionops.ErrNoThrottle
	case p.Plan != nil && p.Plan.Partitions > 0:
		involved := func(m partitionops.ReplicaMove) bool {
			return slices.Contains(m.From, id) != slices.Contains(m.To, id)
		}
		admin.SayPlan(s, *p.Plan, partitionops.RateOf(ctx, l.Ops(), throttle, involved))
	}
	printStranded(s, id, p.Stranded)
	e := &brokerops.Evacuation{Broker: id, Progress: p, Ask: ask, Unanswered: unanswered, Gone: !sn.Registered(id)}
	e.Remove = func(ctx context.Context, since private.Progress) error {
		return removeBroker(ctx, l, private.RemoveRequest{Broker: id, Since: &since})
	}
	if c.Bool("give-up") {
		e.GiveUp = p.Stranded
	}
	return evacuate(l, c, sn, e)
}

func unanswered(err error) bool {
	status, _ := exit.Classify(err)
	return status == exit.Timeout
}

// showOrCancel is a decommission with --status, which wins, or with --cancel.
func showOrCancel(l *admin.Client, c *cli.Context, id int32, ask brokerops.Ask) (*brokerChange, error) {
	s := l.Session
	if c.Bool("status") {
		if c.Bool("cancel") {
			s.Warn("--status changes nothing; leave it out to cancel")
		}
		p, err := ask(private.DecommissionRequest{Status: true})
		if err != nil {
			return nil, err
		}
		return &brokerChange{id, p.Left, ops.Unchanged}, printRemainingReplicas(s, id, p)
	}
	var p private.Progress
	status, err := l.Run(c, ops.Validated(func(_ context.Context, dry bool) (err error) {
		p, err = ask(private.DecommissionRequest{Status: dry, Cancel: !dry})
		return err
	}, l.WaitForMetadata))
	if err != nil {
		return nil, err
	}
	if status == ops.Done && p.Left == 0 {
		s.Say("the broker is empty, and a removal that has already begun goes on; " +
			"`kctl cluster members` shows whether it stays")
	}
	text := byStatus(status,
		"would cancel: broker %d would keep %d replicas\n", "cancelled: broker %d keeps %d replicas\n")
	_, err = fmt.Fprintf(s.Out, text, id, p.Left)
	return &brokerChange{id, p.Left, byStatus(status, status, "cancelled")}, err
}

// evacuate runs a decommission with a progress bar, and says how it has ended.
func evacuate(l *admin.Client, c *cli.Context, sn health.Cluster, e *brokerops.Evacuation) (*brokerChange, error) {
	s, id, planned := l.Session, e.Broker, *cmp.Or(e.Plan, &private.Plan{})
	bar := admin.NewMoveBar(s, planned.Bytes)
	e.Report = func() {
		bar.Show(e.Total-e.Left, e.Total, func() (int64, bool) { return e.BytesLeft(c.Context, l.Ops(), planned) })
	}
	sayOut := sync.OnceFunc(func() {
		bar.End()
		fmt.Fprintf(s.Out, "broker %d is out of the cluster; %d replicas were moved%s\n", id, e.Total, leftBehind(sn, e))
	})
	status, err := l.Run(c, e.Change(func(context.Context) error {
		sayOut()
		ctx, cancel := l.WithTimeout(c)
		defer cancel()
		return cmp.Or(l.WaitForMetadata(ctx), awaitServing(s, c, l, e.GiveUp))
	}))
	bar.End()
	switch {
	case status == ops.Planned && err == nil:
		s.Say("broker %d can be decommissioned", id)
		err = printRemainingReplicas(s, id, e.Progress)
	case status == ops.Planned:
	case status == ops.Done || status == ops.Unconfirmed:
		sayOut()
	case err == nil:
		_, err = fmt.Fprintf(s.Out, "moving %d replicas off broker %d\n", e.Left-e.Stuck, id)
	case e.Unfinished:
		status = "unfinished"
	case status == ops.Started && c.Err() != nil:
		s.Say("the running moves go on; the same command finishes the decommission, and --cancel takes it back")
		return nil, err
	default:
		return nil, err
	}
	return &brokerChange{id, e.Left, status}, err
}

// leftBehind ends the sentence about a broker that is out. A dead broker may hold the last copy of
// a partition that this or an earlier command gave up.
func leftBehind(sn health.Cluster, e *brokerops.Evacuation) (text string) {
	if len(e.GiveUp) > 0 {
		text = fmt.Sprintf(", and %d given up", len(e.GiveUp))
	}
	node, answers := sn.Nodes[e.Broker]
	if answers && !slices.ContainsFunc(node.Dirs, func(d private.Directory) bool { return d.StrayBytes > 0 }) {
		return text + ". Its data can be deleted"
	}
	return text + ". Its disks may hold logs that no replica has; look before you delete them"
}

func printRemainingReplicas(s *ui.Session, id int32, p private.Progress) error {
	if p.Stuck > 0 {
		s.Say("%s cannot move; --dry-run lists them", humanize.Count(p.Stuck, "replica"))
	}
	_, err := fmt.Fprintf(s.Out, "broker %d has %d replicas, %d of them are moving off\n", id, p.Left, p.Moving)
	return err
}

// removeBroker asks the controller to remove a broker. If that broker is the controller, it first
// hands the leadership to another broker.
func removeBroker(ctx context.Context, l *admin.Client, q private.RemoveRequest) error {
	sn, err := admin.TakeSnapshot(ctx, l)
	if err == nil && sn.Controller == q.Broker {
		sn, err = transferController(ctx, l, sn)
	}
	if err != nil {
		return err
	}
	b, closeIt, err := dialBroker(l, sn, sn.AnsweredBy) // during an election it waits for the next controller
	if err != nil {
		return err
	}
	defer closeIt()
	a, err := private.Remove.Call(ctx, b, q)
	if a.Undone {
		return brokerops.Cancelled(q.Broker, false)
	}
	return brokerops.Refusal(err, a.Failure)
}

func clusterRemoveCommand(s *ui.Session) *cli.Command {
	return cmdline.Asks.Command(&cli.Command{
		Name:      "remove",
		Usage:     "forget a broker that is gone for good",
		ArgsUsage: "ID",
		Description: cmdline.Describe("Refused while partitions have replicas there: decommission moves them off, also off a dead broker. "+
			"--force forgets it all the same, and leaves its partitions as they are until it is decommissioned.",
			"kctl cluster remove 3",
			"kctl cluster remove 3 --dry-run"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.BoolFlag{Name: "force", Usage: "although partitions have replicas there"},
		}, output.Flags(), admin.Flags()),
		Action: output.Narrated(s, brokerChangeColumns("replicas", "partitions that still name it as a replica",
			"done; planned with --dry-run"), withAnyBroker(forgetBroker)),
	})
}

func forgetBroker(ctx context.Context, l *admin.Client, c *cli.Context, b *kgo.Broker, id int32,
) (*brokerChange, error) {
	s := l.Session
	q := private.RemoveRequest{Broker: id, Force: c.Bool("force"), DryRun: true}
	a, err := private.Remove.Call(ctx, b, q)
	if err = brokerops.Refusal(err, a.Failure); err != nil {
		return nil, err
	}
	q.DryRun = false
	status, err := l.Run(c, ops.Change{
		Losses:  ops.Loses(fmt.Sprintf("broker %d with %s", id, humanize.Count(a.Replicas, "replica"))),
		Word:    fmt.Sprint(id),
		Apply:   func(ctx context.Context) error { return removeBroker(ctx, l, q) },
		Confirm: l.WaitForMetadata,
	})
	if err != nil {
		return nil, err
	}
	if status == ops.Planned {
		_, err := fmt.Fprintf(s.Out, "would remove broker %d with %d replicas\n", id, a.Replicas)
		return &brokerChange{id, a.Replicas, status}, err
	}
	if a.Replicas > 0 {
		s.Say("it is still a replica of %s; `kctl cluster decommission %d` replaces it, and lists what is lost",
			humanize.Count(a.Replicas, "partition"), id)
	}
	_, err = fmt.Fprintf(s.Out, "broker %d is removed\n", id)
	return &brokerChange{id, a.Replicas, status}, err
}

func clusterRecoverCommand(s *ui.Session) *cli.Command {
	return cmdline.Asks.Command(&cli.Command{
		Name:  "recover",
		Usage: "rebuild the quorum from one broker's data after the loss of most voters, or a restore of disks",
		Description: cmdline.Describe("Works on the data of a broker that does not run. What only the lost voters knew is given up; it "+
			"shows how old the rest is. No leader epoch or producer id is used again, and producers must restart. "+
			"The other brokers' metadata does not count any more: move raft/ and cluster.json in their data away and start them with --join.",
			"kctl cluster recover --data /var/lib/karst --dry-run",
			"kctl cluster recover --data /var/lib/karst",
			"kctl cluster recover --data /var/lib/karst --forget-promise",
			"kctl cluster recover --data /var/lib/karst --forget-cluster --dry-run"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "data", Value: "./karst-data", Usage: "`DIRECTORY` of the broker, as --data of kctl serve"},
			&cli.BoolFlag{Name: "forget-promise", Usage: "only cancel the agreement to form a cluster with brokers that are lost"},
			&cli.BoolFlag{Name: "forget-cluster", Usage: "only set aside the data of a broker that has started alone"},
			&cli.StringFlag{Name: "config", Usage: "with --forget-cluster: the broker's server.properties `FILE`"},
		}, output.Flags()),
		Action: recoverAction(s, func(c *cli.Context, result *recovered) error {
			if err := cmdline.NeedArgs(c, 0, 0, ""); err != nil {
				return err
			}
			if c.Bool("forget-cluster") || c.IsSet("config") {
				return forgetCluster(s, c, result)
			}
			s.Owners.Add(c.String("data"))
			if c.Bool("forget-promise") {
				return forgetPromise(s, c, result)
			}
			return recoverQuorum(s, c, result)
		}),
	})
}

func forgetPromise(s *ui.Session, c *cli.Context, result *recovered) error {
	cluster, err := node.ForgetPromise(c.String("data"), true)
	if err != nil {
		return err
	}
	err = result.run(s, c, c.String("data"), ops.Change{Apply: func(context.Context) error {
		_, err := node.ForgetPromise(c.String("data"), false)
		return err
	}})
	if err == nil {
		fmt.Fprintf(s.Out, "%s the promise to form cluster %s\n", byStatus(result.status, "would forget", "forgot"), cluster)
	}
	return err
}

func recoverQuorum(s *ui.Session, c *cli.Context, result *recovered) error {
	r, err := node.Recover(c.String("data"), true)
	if err != nil {
		return err
	}
	ui.Prose(s, fmt.Sprintf("broker %d becomes the only voter, with the metadata up to entry %d: %s, %s",
		r.Server.Broker, r.Index, humanize.Count(r.Brokers, "broker"), humanize.Count(r.Topics, "topic")))
	age := "it is not known when this metadata last changed"
	if !r.Changed.IsZero() {
		result.changed = new(r.Changed.UTC().Format(time.RFC3339))
		age = fmt.Sprintf("this metadata last changed at %s, which is in this machine's future", *result.changed)
		if ago := time.Since(r.Changed); ago >= 0 {
			age = fmt.Sprintf("this metadata is %s old: it last changed at %s", humanize.Duration(ago), *result.changed)
		}
	}
	ui.Prose(s, "  "+age)
	ui.Prose(s, "  later changes of topics, settings, users and ACLs are lost, and so are records that no remaining "+
		"disk has; open transactions end, and producers must restart")
	result.entry = new(int64(r.Index))
	result.voter = new(int32(r.Server.Broker))
	var losses []string
	for _, g := range r.GivenUp {
		result.givenUp = append(result.givenUp, int32(g.Broker))
		losses = append(losses, fmt.Sprintf("the metadata of broker %d (%s), and what only it knew", g.Broker, g.ID))
	}
	for _, l := range losses {
		ui.Prose(s, "  given up: "+l)
	}
	if r.ReleasesStore {
		ui.Prose(s, "  run `kctl store claim` before clients return: until then, uploads and backups stop, "+
			"and tiered partitions may not serve")
	}
	err = result.run(s, c, c.String("data"), ops.Change{
		Losses: ops.Loses("the old quorum, with " + humanize.Count(len(losses), "other member")),
		Word:   fmt.Sprint(r.Server.Broker),
		Apply: func(context.Context) (err error) {
			r, err = node.Recover(c.String("data"), false)
			return err
		},
	})
	if result.status != ops.Done {
		return err
	}
	_, err = fmt.Fprintf(s.Out,
		"recovered, generation %d: start this broker, then the others with raft/ and cluster.json of their data moved away and --join\n",
		r.Generation)
	return err
}
