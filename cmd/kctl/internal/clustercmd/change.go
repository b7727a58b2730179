package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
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
	"github.com/karstlog/karst/node"
	"github.com/karstlog/karst/ops"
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
		return p, refusalError(err, p.Failure)
	}
	switch {
	case c.Bool("status"):
		if c.Bool("cancel") {
			s.Warn("--status changes nothing; leave it out to cancel")
		}
		p, err := ask(private.DecommissionRequest{Status: true})
		if err != nil {
			return nil, err
		}
		return &brokerChange{id, p.Left, "unchanged"}, printRemainingReplicas(s, id, p)
	case c.Bool("cancel") && c.Bool("dry-run"):
		p, err := ask(private.DecommissionRequest{Status: true})
		if err != nil {
			return nil, err
		}
		_, err = fmt.Fprintf(s.Out, "would cancel: broker %d would keep %d replicas\n", id, p.Left)
		return &brokerChange{id, p.Left, "planned"}, err
	case c.Bool("cancel"):
		p, err := ask(private.DecommissionRequest{Cancel: true})
		if err != nil {
			return nil, err
		}
		if p.Left == 0 {
			s.Say("the broker is empty, and a removal that has already begun goes on; " +
				"`kctl cluster members` shows whether it stays")
		}
		_, err = fmt.Fprintf(s.Out, "cancelled: broker %d keeps %d replicas\n", id, p.Left)
		return &brokerChange{id, p.Left, "cancelled"}, err
	}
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
	var givenUp []private.Stranded
	if c.Bool("give-up") {
		givenUp = p.Stranded
	}
	if c.Bool("dry-run") {
		if len(givenUp) < len(p.Stranded) {
			return &brokerChange{id, p.Left, "planned"}, strandedError(id, "dry run: nothing changed; ", p)
		}
		s.Say("dry run: nothing changed; broker %d can be decommissioned", id)
		return &brokerChange{id, p.Left, "planned"}, printRemainingReplicas(s, id, p)
	}
	if err := s.Confirm(c, decommissionEffects(id, p, givenUp), strconv.Itoa(int(id))); err != nil {
		return nil, err
	}
	planned := *cmp.Or(p.Plan, &private.Plan{})
	node, answers := sn.Nodes[id]
	hasStrays := func(d private.Directory) bool { return d.StrayBytes > 0 }
	result, err := evacuate(s, c, id, evacuation{
		ask: ask, bytes: planned.Bytes, giveUp: givenUp, replicas: p.Left,
		onlyReplicas: answers && !slices.ContainsFunc(node.Dirs, hasStrays), unregistered: !sn.Registered(id),
		remove: func(ctx context.Context, since private.Progress) error {
			return removeBroker(ctx, l, private.RemoveRequest{Broker: id, Since: &since})
		},
		bytesLeft: func(now private.Progress) (int64, bool) {
			ctx, cancel := l.WithTimeout(c)
			defer cancel()
			moves, _ := partitionops.RunningMoves(ctx, l.Ops(), nil) // without them the bar counts partitions
			moves = slices.DeleteFunc(moves, func(m partitionops.ReplicaMove) bool {
				return !slices.Contains(partitionops.Without(m.From, m.To), id)
			})
			waiting := planned.Bytes / int64(max(planned.Partitions, 1)) * int64(max(0, now.Left-now.Moving-now.Stuck))
			left, known := partitionops.BytesLeft(ctx, l.Ops(), moves)
			return waiting + left, known
		},
	})
	if err != nil || c.Bool("no-wait") {
		return result, err
	}
	return result, awaitServing(s, c, l, givenUp)
}

func printRemainingReplicas(s *ui.Session, id int32, p private.Progress) error {
	if p.Stuck > 0 {
		s.Say("%s cannot move; --dry-run lists them", humanize.Count(p.Stuck, "replica"))
	}
	_, err := fmt.Fprintf(s.Out, "broker %d has %d replicas, %d of them are moving off\n", id, p.Left, p.Moving)
	return err
}

// evacuation holds what is needed to move all replicas off a broker that is being decommissioned.
type evacuation struct {
	ask       func(private.DecommissionRequest) (private.Progress, error)
	remove    func(ctx context.Context, since private.Progress) error
	bytes     int64 // that the plan copies
	bytesLeft func(private.Progress) (left int64, known bool)
	replicas  int // that the broker had at first
	giveUp    []private.Stranded
	// onlyReplicas says that the broker has answered and keeps no log apart from its assigned
	// replicas. A dead broker may hold the last copy of a partition that this or an earlier command
	// gave up.
	onlyReplicas bool
	unregistered bool // it was removed by force
}

// step sends one request of the decommission, and repeats it until it is answered. That is
// safe because the requests are idempotent.
func (e evacuation) step(ctx context.Context, q private.DecommissionRequest) (p private.Progress, err error) {
	err = retryUntilAnswered(ctx, func() (err error) {
		p, err = e.ask(q)
		return err
	})
	if exit.IsNotFound(err) { // it was removed, and no partition names it any more
		return private.Progress{}, nil
	}
	return p, err
}

// advance continues a decommission that had come as far as before, unless it has been cancelled.
// It asks for a change only if one is needed, because older brokers ignore Since.
func (e evacuation) advance(ctx context.Context, id int32, before private.Progress) (private.Progress, error) {
	p, err := e.step(ctx, private.DecommissionRequest{Status: true})
	needed := p.Left > p.Moving || p.Incarnation != before.Incarnation
	if err == nil && needed && !p.Reverses(before) {
		before = p
		p, err = e.step(ctx, private.DecommissionRequest{Since: &before})
	}
	if err == nil && p.Reverses(before) {
		err = cancelledError(id, p.Draining || p.Incarnation == "")
	}
	return p, err
}

// cancelledError says that a decommission has stopped. With onlyMoves, the broker may still be
// draining.
func cancelledError(id int32, onlyMoves bool) error {
	err := &exit.Error{
		Status: exit.Conflict, Text: fmt.Sprintf("the decommission was cancelled; broker %d stays in the cluster", id),
	}
	if onlyMoves {
		err.Text = fmt.Sprintf("a move off broker %d was cancelled or replaced; the broker stays in the cluster", id)
		err.Advice = "the same command goes on, and --cancel lets the broker lead again"
	}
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
		return cancelledError(q.Broker, false)
	}
	return refusalError(err, a.Failure)
}

// evacuate moves all replicas off a broker and removes it. Both steps are idempotent, so they are retried after a timeout or restart.
func evacuate(s *ui.Session, c *cli.Context, id int32, e evacuation) (*brokerChange, error) {
	if len(e.giveUp) > 0 {
		if _, err := e.step(c.Context, private.DecommissionRequest{GiveUp: e.giveUp}); err != nil {
			return nil, err
		}
	}
	total, bar := e.replicas-len(e.giveUp), admin.NewMoveBar(s, e.bytes)
	defer bar.End()
	p, err := e.step(c.Context, private.DecommissionRequest{})
	for ; err == nil && p.Left > 0; p, err = e.advance(c.Context, id, p) {
		total = max(total, p.Left)
		if p.Left == p.Stuck {
			bar.End()
			moved := humanize.Count(total-p.Left, "replica") + " moved; "
			return &brokerChange{id, p.Left, "unfinished"}, strandedError(id, moved, p)
		}
		if c.Bool("no-wait") {
			_, err := fmt.Fprintf(s.Out, "moving %d replicas off broker %d\n", p.Left-p.Stuck, id)
			return &brokerChange{id, p.Left, "started"}, err
		}
		bar.Show(total-p.Left, total, func() (int64, bool) { return e.bytesLeft(p) })
		if !tick.Sleep(c.Context.Done(), 200*time.Millisecond) {
			bar.End()
			s.Say("the running moves go on; the same command finishes the decommission, and --cancel takes it back")
			return nil, c.Context.Err()
		}
	}
	if err != nil {
		return nil, err
	}
	gone := e.unregistered
	err = retryUntilAnswered(c.Context, func() error {
		ctx, cancel := context.WithTimeout(c.Context, 30*time.Second)
		defer cancel()
		err := e.remove(ctx, p)
		if gone && exit.IsNotFound(err) {
			return nil
		}
		gone = true // only the answer may be lost
		return err
	})
	if err != nil {
		return nil, err
	}
	data := ". Its disks may hold logs that no replica has; look before you delete them"
	if e.onlyReplicas {
		data = ". Its data can be deleted"
	}
	if len(e.giveUp) > 0 {
		data = fmt.Sprintf(", and %d given up", len(e.giveUp)) + data
	}
	_, err = fmt.Fprintf(s.Out, "broker %d is out of the cluster; %d replicas were moved%s\n", id, total, data)
	return &brokerChange{id, 0, "done"}, err
}

// retryUntilAnswered retries an unanswered request for up to a minute.
func retryUntilAnswered(ctx context.Context, ask func() error) error {
	unanswered := func(err error) bool {
		status, _ := exit.Classify(err)
		return status == exit.Timeout
	}
	return ops.Retry{Retriable: unanswered, Pause: time.Second, Timeout: time.Minute}.Do(ctx, ask)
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
	if err = refusalError(err, a.Failure); err != nil {
		return nil, err
	}
	if c.Bool("dry-run") {
		_, err := fmt.Fprintf(s.Out, "would remove broker %d with %d replicas\n", id, a.Replicas)
		return &brokerChange{id, a.Replicas, "planned"}, err
	}
	loss := fmt.Sprintf("broker %d with %s", id, humanize.Count(a.Replicas, "replica"))
	if err := s.Confirm(c, []string{loss}, strconv.Itoa(int(id))); err != nil {
		return nil, err
	}
	q.DryRun = false
	ctx, cancel := l.WithTimeout(c) // the time to confirm does not count
	defer cancel()
	if err := removeBroker(ctx, l, q); err != nil {
		return nil, err
	}
	if a.Replicas > 0 {
		s.Say("it is still a replica of %s; `kctl cluster decommission %d` replaces it, and lists what is lost",
			humanize.Count(a.Replicas, "partition"), id)
	}
	_, err = fmt.Fprintf(s.Out, "broker %d is removed\n", id)
	return &brokerChange{id, a.Replicas, "done"}, err
}

func clusterRecoverCommand(s *ui.Session) *cli.Command {
	return cmdline.Asks.Command(&cli.Command{
		Name:  "recover",
		Usage: "rebuild the quorum from one broker's data when a majority of voters is permanently lost",
		Description: cmdline.Describe("Works on the data of a broker that does not run. What only the lost voters knew is given up; it "+
			"shows what that is. "+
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
				return forgetCluster(s, c)
			}
			s.Owners.Add(c.String("data"))
			if c.Bool("forget-promise") {
				cluster, err := node.ForgetPromise(c.String("data"), c.Bool("dry-run"))
				if err != nil {
					return err
				}
				_, err = fmt.Fprintf(s.Out, "%s cluster %s\n", byDryRun(c, "would forget the promise to form", "forgot the promise to form"), cluster)
				return err
			}
			return recoverQuorum(s, c, result)
		}),
	})
}

func byDryRun(c *cli.Context, would, did string) string {
	if c.Bool("dry-run") {
		return would
	}
	return did
}

func recoverQuorum(s *ui.Session, c *cli.Context, result *recovered) error {
	r, err := node.Recover(c.String("data"), true)
	if err != nil {
		return err
	}
	ui.Prose(s, fmt.Sprintf("broker %d becomes the only voter, with the metadata up to entry %d: %s, %s",
		r.Server.Broker, r.Index, humanize.Count(r.Brokers, "broker"), humanize.Count(r.Topics, "topic")))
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
	if c.Bool("dry-run") {
		return nil
	}
	if err := s.Flush(); err != nil {
		return err
	}
	if err := s.Confirm(c, losses, strconv.Itoa(int(r.Server.Broker))); err != nil {
		return err
	}
	if r, err = node.Recover(c.String("data"), false); err != nil {
		return err
	}
	_, err = fmt.Fprintf(s.Out,
		"recovered, generation %d: start this broker, then the others with raft/ and cluster.json of their data moved away and --join\n",
		r.Generation)
	return err
}
