package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/launch"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/brokerops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func brokerArgument(c *cli.Context) (int32, error) {
	if err := cmdline.CheckArgCount(c, 1, 1, "broker ID"); err != nil {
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
		sn, err := awaitController(ctx, l, admin.CollectClusterStatus)
		if err != nil {
			return nil, err
		}
		b, closeIt, err := dialBroker(l, sn, sn.RespondingBroker)
		if err != nil {
			return nil, err
		}
		defer closeIt()
		return change(ctx, l, c, b, id)
	}
}

func clusterDecommissionCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "decommission",
		Usage:     "move all replicas off a broker, then remove it from the cluster",
		ArgsUsage: "ID",
		Description: cmdline.BuildDescription("Reassigns all replicas of a broker to other brokers, and then removes the "+
			"broker from the cluster. The broker process exits automatically after its removal.\n\n"+
			"If the broker is alive and any replica cannot be moved, the command fails without changing anything.\n\n"+
			"If the broker is dead, the command moves the replicas that it can and lists the rest. Use --give-up to "+
			"abandon the listed replicas and continue. --dry-run shows the same list, and the load of each broker "+
			"before and after the decommission.\n\n"+
			"Ctrl-C leaves the decommission unfinished. Run the same command again to continue, or use --cancel to "+
			"cancel it.",
			"kctl cluster decommission 3",
			"kctl cluster decommission 3 --dry-run --throttle 50MiB/s",
			"kctl cluster decommission 3 --dry-run --give-up",
			"kctl cluster decommission 3 --cancel"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			admin.ThrottleFlag(),
			&cli.BoolFlag{Name: "status", Usage: "show the progress of the decommission without changing anything"},
			&cli.BoolFlag{Name: "cancel", Usage: "cancel the decommission; the broker keeps the replicas that have " +
				"not moved yet"},
			&cli.BoolFlag{Name: "give-up", Usage: "if the broker is dead, abandon any of its replicas that cannot be " +
				"moved; records that are neither on a live broker nor in the object store are lost"},
			&cli.BoolFlag{
				Name: "no-wait", Aliases: []string{"detach"},
				Usage: "start the reassignments and return immediately; run the command again to finish and remove the broker",
			},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintMessagesAction(s, brokerChangeColumns("replicas", "number of replicas remaining on the broker",
			"done, planned (with --dry-run), started (with --no-wait), cancelled (with --cancel), unchanged (with "+
				"--status), or unfinished (some replicas cannot be moved)"), decommission),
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
	sn, err := awaitController(ctx, l, admin.CollectClusterStatus)
	if err != nil {
		return nil, err
	}
	b, closeIt, err := dialBroker(l, sn, sn.RespondingBroker)
	if err != nil {
		return nil, err
	}
	defer closeIt()
	ask := func(q kctlmsg.DecommissionRequest) (kctlmsg.DecommissionProgress, error) {
		q.Broker, q.Throttle, q.AllowStranded = id, throttle, true
		ctx, cancel := context.WithTimeout(c.Context, l.Timeout)
		defer cancel()
		p, err := kctlmsg.Decommission.Call(ctx, b, q)
		return p, brokerops.ResponseError(err, p.Failure)
	}
	if c.Bool("status") || c.Bool("cancel") {
		return showOrCancel(l, c, id, ask)
	}
	brokerops.WarnOfStrayLogsAndDataLoss(ctx, l.OpsClient(), sn, id)
	p, err := ask(kctlmsg.DecommissionRequest{DryRun: true})
	switch {
	case err != nil:
		return nil, err
	case p.Plan != nil && p.Plan.Partitions > 0:
		involved := func(m partitionops.PartitionReassignment) bool {
			return slices.Contains(m.From, id) != slices.Contains(m.To, id)
		}
		admin.PrintReassignmentPlan(s, *p.Plan, partitionops.EffectiveThrottleOf(ctx, l.OpsClient(), throttle, involved))
	}
	printStranded(s, id, p.Stranded)
	e := &brokerops.Decommission{Broker: id, DecommissionProgress: p, Send: ask, Retriable: isTimeout, MayBeRemoved: !sn.IsRegistered(id)}
	e.Remove = func(ctx context.Context, since kctlmsg.DecommissionProgress) error {
		return removeBroker(ctx, l, kctlmsg.RemoveBrokerRequest{Broker: id, Since: &since})
	}
	if c.Bool("give-up") {
		e.Abandon = p.Stranded
	}
	return evacuate(l, c, sn, e)
}

func isTimeout(err error) bool {
	status, _ := exit.Classify(err)
	return status == exit.Timeout
}

// showOrCancel implements `kctl cluster decommission` with --status or --cancel. If both are set,
// --status takes precedence.
func showOrCancel(l *admin.Client, c *cli.Context, id int32, ask brokerops.DecommissionFunc) (*brokerChange, error) {
	s := l.Session
	if c.Bool("status") {
		if c.Bool("cancel") {
			s.Warn("--cancel is ignored with --status; omit --status to cancel the decommission")
		}
		p, err := ask(kctlmsg.DecommissionRequest{Status: true})
		if err != nil {
			return nil, err
		}
		return &brokerChange{id, p.Left, ops.ChangeUnchanged}, printRemainingReplicas(s, id, p)
	}
	var p kctlmsg.DecommissionProgress
	status, err := l.Run(c, ops.ChangeWithDryRun(func(_ context.Context, dry bool) (err error) {
		p, err = ask(kctlmsg.DecommissionRequest{Status: dry, Cancel: !dry})
		return err
	}, l.WaitForMetadata))
	if err != nil {
		return nil, err
	}
	if status == ops.ChangeDone && p.Left == 0 {
		s.Info("the broker has no replicas left, so it may be too late to cancel its removal; run `kctl cluster " +
			"members` to check whether it is still in the cluster")
	}
	text := textForStatus(status,
		"would cancel: broker %d would keep %d replicas\n", "cancelled: broker %d keeps %d replicas\n")
	_, err = fmt.Fprintf(s.Out, text, id, p.Left)
	return &brokerChange{id, p.Left, textForStatus(status, status, "cancelled")}, err
}

// evacuate runs a decommission with a progress bar, and prints the result.
func evacuate(l *admin.Client, c *cli.Context, sn health.Cluster, e *brokerops.Decommission) (*brokerChange, error) {
	s, id, planned := l.Session, e.Broker, *cmp.Or(e.Plan, &kctlmsg.RebalancePlan{})
	bar := admin.NewReassignmentProgress(s, planned.Bytes)
	e.Report = func() {
		bar.Show(e.Total-e.Left, e.Total, func() (int64, bool) { return e.BytesLeft(c.Context, l.OpsClient(), planned) })
	}
	printRemoved := sync.OnceFunc(func() {
		bar.End()
		fmt.Fprintf(s.Out, "broker %d was removed from the cluster; %d replicas were moved%s\n", id, e.Total, leftoverDataText(sn, e))
	})
	status, err := l.Run(c, e.Change(func(context.Context) error {
		printRemoved()
		ctx, cancel := l.WithTimeout(c)
		defer cancel()
		return cmp.Or(l.WaitForMetadata(ctx), awaitServing(s, c, l, e.Abandon))
	}))
	bar.End()
	switch {
	case status == ops.ChangePlanned && err == nil:
		s.Info("broker %d can be decommissioned", id)
		err = printRemainingReplicas(s, id, e.DecommissionProgress)
	case status == ops.ChangePlanned:
	case status == ops.ChangeDone || status == ops.ChangeUnconfirmed:
		printRemoved()
	case err == nil:
		_, err = fmt.Fprintf(s.Out, "moving %d replicas off broker %d\n", e.Left-e.Stuck, id)
	case e.Unfinished:
		status = "unfinished"
	case status == ops.ChangeStarted && c.Err() != nil:
		s.Info("the reassignments in progress will continue; run the same command again to finish the decommission, " +
			"or use --cancel to cancel it")
		return nil, err
	default:
		return nil, err
	}
	return &brokerChange{id, e.Left, status}, err
}

// leftoverDataText returns the end of the message about a removed broker, which states whether its
// data can be deleted. A dead broker may hold the last copy of a partition that this or an earlier
// command abandoned.
func leftoverDataText(sn health.Cluster, e *brokerops.Decommission) (text string) {
	if len(e.Abandon) > 0 {
		text = fmt.Sprintf(", and %d abandoned", len(e.Abandon))
	}
	node, responded := sn.Nodes[e.Broker]
	if responded && !slices.ContainsFunc(node.Dirs, func(d kctlmsg.LogDir) bool { return d.StrayBytes > 0 }) {
		return text + ". The broker's data can be deleted"
	}
	return text + ". The broker's disks may contain logs that exist on no other broker; check them before you delete them"
}

func printRemainingReplicas(s *ui.Session, id int32, p kctlmsg.DecommissionProgress) error {
	if p.Stuck > 0 {
		s.Info("%s cannot be moved; use --dry-run to list the affected partitions", humanize.Count(p.Stuck, "replica"))
	}
	_, err := fmt.Fprintf(s.Out, "broker %d has %d replicas, of which %d are being moved\n", id, p.Left, p.Reassigning)
	return err
}

// removeBroker asks the controller to remove a broker. If that broker is the controller, it first
// transfers the controller role to another broker.
func removeBroker(ctx context.Context, l *admin.Client, q kctlmsg.RemoveBrokerRequest) error {
	sn, err := admin.CollectClusterStatus(ctx, l)
	if err == nil && sn.Controller == q.Broker {
		sn, err = transferController(ctx, l, sn)
	}
	if err != nil {
		return err
	}
	b, closeIt, err := dialBroker(l, sn, sn.RespondingBroker) // during an election, it waits for the new controller
	if err != nil {
		return err
	}
	defer closeIt()
	a, err := kctlmsg.RemoveBroker.Call(ctx, b, q)
	if a.Cancelled {
		return brokerops.DecommissionCancelledError(q.Broker, false)
	}
	return brokerops.ResponseError(err, a.Failure)
}

func clusterRemoveCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "remove",
		Usage:     "remove a permanently lost broker from the cluster",
		ArgsUsage: "ID",
		Description: cmdline.BuildDescription("Removes a broker that will not return. The command fails if partitions still "+
			"have replicas on the broker. Use `kctl cluster decommission` to move the replicas, which also works for "+
			"a dead broker.\n\n"+
			"With --force, the broker is removed anyway, and its replicas remain assigned to it until you "+
			"decommission it.",
			"kctl cluster remove 3",
			"kctl cluster remove 3 --dry-run"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "force", Usage: "remove the broker even if partitions still have replicas on it"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintMessagesAction(s, brokerChangeColumns("replicas", "number of partitions that still have a replica "+
			"assigned to the broker",
			"done; planned with --dry-run"), withAnyBroker(runRemove)),
	})
}

func runRemove(ctx context.Context, l *admin.Client, c *cli.Context, b *kgo.Broker, id int32,
) (*brokerChange, error) {
	s := l.Session
	q := kctlmsg.RemoveBrokerRequest{Broker: id, Force: c.Bool("force"), DryRun: true}
	a, err := kctlmsg.RemoveBroker.Call(ctx, b, q)
	if err = brokerops.ResponseError(err, a.Failure); err != nil {
		return nil, err
	}
	q.DryRun = false
	status, err := l.Run(c, ops.Change{
		Losses: ops.KnownLosses(fmt.Sprintf("broker %d, which has %s, will be removed from the cluster",
			id, humanize.Count(a.Replicas, "replica"))),
		ApprovalWord: fmt.Sprint(id),
		Apply:        func(ctx context.Context) error { return removeBroker(ctx, l, q) },
		Confirm:      l.WaitForMetadata,
	})
	if err != nil {
		return nil, err
	}
	if status == ops.ChangePlanned {
		_, err := fmt.Fprintf(s.Out, "would remove broker %d with %d replicas\n", id, a.Replicas)
		return &brokerChange{id, a.Replicas, status}, err
	}
	if a.Replicas > 0 {
		s.Info("the removed broker is still assigned as a replica of %s; run `kctl cluster decommission %d` to "+
			"reassign its replicas and to see whether any records would be lost",
			humanize.Count(a.Replicas, "partition"), id)
	}
	_, err = fmt.Fprintf(s.Out, "broker %d was removed\n", id)
	return &brokerChange{id, a.Replicas, status}, err
}

func clusterRecoverCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:  "recover",
		Usage: "rebuild the metadata quorum from one broker's data after losing most voters or restoring disks",
		Description: cmdline.BuildDescription("Makes one stopped broker the only voter of the metadata quorum, using the "+
			"metadata in its data directory. Metadata changes that only the lost voters had are discarded. The "+
			"command shows the age of the remaining metadata.\n\n"+
			"The metadata on all other brokers becomes invalid. On each of them, move raft/ and cluster.json out of "+
			"the data directory, and start the broker with --join.\n\n"+
			"Leader epochs and producer IDs are never reused after a recovery. Producers must be restarted.",
			"kctl cluster recover --data /var/lib/karst --dry-run",
			"kctl cluster recover --data /var/lib/karst",
			"kctl cluster recover --data /var/lib/karst --forget-promise",
			"kctl cluster recover --data /var/lib/karst --forget-cluster --dry-run"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "data", Value: "./karst-data", Usage: "the broker's data `DIRECTORY`, as passed to " +
				"kctl serve --data"},
			&cli.BoolFlag{Name: "forget-promise", Usage: "instead of rebuilding the quorum, cancel this broker's " +
				"pending bootstrap of a new cluster; use this if the broker is waiting for brokers that were lost " +
				"before the cluster formed"},
			&cli.BoolFlag{Name: "forget-cluster", Usage: "instead of rebuilding the quorum, let a standalone " +
				"broker join another cluster; its existing data is moved to subdirectories and is no longer served"},
			&cli.StringFlag{Name: "config", Usage: "with --forget-cluster: the broker's server.properties `FILE`"},
		}, output.Flags()),
		Action: recoverAction(s, func(c *cli.Context, result *recoveryResult) error {
			if err := cmdline.CheckArgCount(c, 0, 0, ""); err != nil {
				return err
			}
			if c.Bool("forget-cluster") || c.IsSet("config") {
				return forgetCluster(s, c, result)
			}
			s.Owners.TrackDirs(c.String("data"))
			if c.Bool("forget-promise") {
				return cancelBootstrap(s, c, result)
			}
			return recoverQuorum(s, c, result)
		}),
	})
}

func cancelBootstrap(s *ui.Session, c *cli.Context, result *recoveryResult) error {
	cluster, err := node.CancelBootstrap(c.String("data"), true)
	if err != nil {
		return err
	}
	err = result.run(s, c, c.String("data"), ops.Change{Apply: func(context.Context) error {
		_, err := node.CancelBootstrap(c.String("data"), false)
		return err
	}})
	if err == nil {
		fmt.Fprintf(s.Out, "%s this broker's pending bootstrap of cluster %s\n",
			textForStatus(result.status, "would cancel", "cancelled"), cluster)
	}
	return err
}

func recoverQuorum(s *ui.Session, c *cli.Context, result *recoveryResult) error {
	r, err := node.RecoverQuorum(c.String("data"), true)
	if err != nil {
		return err
	}
	ui.PrintText(s, fmt.Sprintf("broker %d becomes the only voter; its metadata is kept up to log entry %d, and contains "+
		"%s and %s",
		r.Server.Broker, r.Index, humanize.Count(r.Brokers, "broker"), humanize.Count(r.Topics, "topic")))
	age := "the time of the last change to this metadata is unknown"
	if !r.LastChange.IsZero() {
		result.changed = new(r.LastChange.UTC().Format(time.RFC3339))
		age = fmt.Sprintf("this metadata last changed at %s, which is in the future according to this host's clock",
			*result.changed)
		if ago := time.Since(r.LastChange); ago >= 0 {
			age = fmt.Sprintf("this metadata is %s old: it last changed at %s", humanize.Duration(ago), *result.changed)
		}
	}
	ui.PrintText(s, "  "+age)
	ui.PrintText(s, "  later changes to topics, settings, users and ACLs are lost, as are records that are not on any "+
		"remaining disk; open transactions are ended, and producers must be restarted")
	result.entry = new(int64(r.Index))
	result.voter = new(int32(r.Server.Broker))
	var losses []string
	for _, g := range r.Abandoned {
		result.abandoned = append(result.abandoned, int32(g.Broker))
		losses = append(losses, fmt.Sprintf("the metadata of broker %d (%s), including any changes that only that "+
			"broker had", g.Broker, g.ID))
	}
	for _, l := range losses {
		ui.PrintText(s, "  discarded: "+l)
	}
	if r.ReleasesStore {
		ui.PrintText(s, "  run `kctl store claim` before clients reconnect; until then, uploads and backups are stopped, "+
			"and tiered partitions may be unavailable")
	}
	err = result.run(s, c, c.String("data"), ops.Change{
		Losses: ops.KnownLosses("the old metadata quorum will be discarded, along with the metadata of " +
			humanize.Count(len(losses), "other member")),
		ApprovalWord: fmt.Sprint(r.Server.Broker),
		Apply: func(context.Context) (err error) {
			r, err = node.RecoverQuorum(c.String("data"), false)
			return err
		},
	})
	if result.status != ops.ChangeDone {
		return err
	}
	_, err = fmt.Fprintf(s.Out,
		"the metadata quorum was recovered (generation %d). Start this broker first. Then, on every other broker, "+
			"move raft/ and cluster.json out of the data directory and start the broker with --join\n",
		r.Generation)
	return err
}

// forgetCluster is `kctl cluster recover --forget-cluster`.
func forgetCluster(s *ui.Session, c *cli.Context, result *recoveryResult) error {
	if !c.Bool("forget-cluster") || c.Bool("forget-promise") {
		return exit.Usagef("--config requires --forget-cluster, and --forget-cluster cannot be combined with " +
			"--forget-promise")
	}
	o := configload.Options{File: c.String("config"), Environ: os.Environ()}
	if c.IsSet("data") {
		o.Flags = map[string]string{"karst.data": c.String("data")}
	}
	loaded, err := launch.LoadBrokerConfig(s, o)
	if err != nil {
		return err
	}
	b := loaded.Broker
	s.Owners.TrackDirs(b.Data)
	s.Owners.TrackDirs(b.LogDirs...)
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
