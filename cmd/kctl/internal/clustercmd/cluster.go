// Package clustercmd implements `kctl cluster` and `kctl broker`.
//
// The commands that report status and health, drain brokers and change the membership send requests
// to a running cluster. `kctl cluster recover` works on a stopped broker's data directory. The
// certs, setup and rotate commands maintain a local directory with the cluster's certificate
// authorities (CAs), shared keys and per-broker files, which the operator copies to the brokers.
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
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "cluster",
		Usage: "show cluster status, manage membership and issue certificates",
		Subcommands: []*cli.Command{
			clusterStatusCommand(s),
			clusterHealthCommand(s),
			clusterMembersCommand(s),
			clusterRaftCommand(s),
			clusterDecommissionCommand(s),
			clusterRemoveCommand(s),
			clusterRecoverCommand(s),
			clusterSetupCommand(s),
			clusterCertsCommand(s),
			clusterRotateCommand(s),
		},
	}
}

// diskSpace sums up a broker's file systems. fullest is the used percentage of the fullest one.
func diskSpace(r health.RegisteredBroker) (used, total, fullest int64) {
	for _, d := range kctlmsg.GroupDirsByDisk(r.Node.Dirs) {
		used, total, fullest = used+d.Total-d.Usable, total+d.Total, max(fullest, (d.Total-d.Usable)*100/d.Total)
	}
	return used, total, fullest
}

func diskText(r health.RegisteredBroker) string {
	used, total, fullest := diskSpace(r)
	if total == 0 {
		return "-"
	}
	text := fmt.Sprintf("%d%% of %s", used*100/total, humanize.Size(total))
	if fullest > used*100/total {
		text += fmt.Sprintf(" (fullest %d%%)", fullest)
	}
	return text
}

func orDash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}

// nodeColumns returns columns about brokers. `kctl cluster status`, `kctl cluster members` and
// `kctl broker list` each choose their own by key.
func nodeColumns(keys ...string) []output.Column[health.RegisteredBroker] {
	all := []output.Column[health.RegisteredBroker]{
		{Key: "id", Head: "ID", Right: true, Doc: "node ID", Value: func(r health.RegisteredBroker) any { return r.ID }},
		{Key: "address", Doc: "address that clients connect to", Value: func(r health.RegisteredBroker) any { return r.Addr }},
		{
			Key: "cluster_address", Head: "CLUSTER ADDRESS", Doc: "address that other brokers connect to",
			Value: func(r health.RegisteredBroker) any { return r.ClusterAddr },
			Text:  func(r health.RegisteredBroker) string { return orDash(r.ClusterAddr) },
		},
		{
			Key: "rack", Doc: "broker.rack", Value: func(r health.RegisteredBroker) any { return r.Rack },
			Text: func(r health.RegisteredBroker) string { return orDash(r.Rack) },
		},
		{
			Key: "state", Doc: "alive, draining, fenced (leads no partitions and is hidden from clients), " +
				"dead (fenced and not responding), or no answer (not responding, but not fenced)",
			Value: func(r health.RegisteredBroker) any { return r.State },
		},
		{
			Key: "voter", Doc: "role in the metadata quorum: leader, voter or nonvoter",
			Value: func(r health.RegisteredBroker) any { return r.Raft },
			Text:  func(r health.RegisteredBroker) string { return orDash(r.Raft) },
		},
		{
			Key: "gossip", Doc: "liveness according to gossip: alive or not seen",
			Value: func(r health.RegisteredBroker) any { return r.Gossip },
		},
		output.StaleCountColumn("leaders", "", "number of partitions that the broker leads; if there is no controller, "+
			"the count may be stale, and 0 is reported as null",
			func(r health.RegisteredBroker) (int, bool) { return r.Leaders, r.Stale }),
		{
			Key: "replicas", Right: true, Doc: "number of partition replicas on the broker",
			Value: func(r health.RegisteredBroker) any { return r.Replicas },
		},
		output.StaleCountColumn("out_of_sync", "OUT OF SYNC",
			"number of the broker's replicas that are not in the ISR; if there is no controller, the count may be "+
				"stale, and 0 is reported as null",
			func(r health.RegisteredBroker) (int, bool) { return r.OutOfSync, r.Stale }),
		{Key: "disk", Doc: "disk usage of the file systems with the broker's logs", Value: func(r health.RegisteredBroker) any {
			used, total, fullest := diskSpace(r)
			return output.OrderedObject{
				{Key: "used_bytes", Value: used}, {Key: "total_bytes", Value: total}, {Key: "fullest_percent", Value: fullest},
			}
		}, Text: diskText},
		{
			Key: "uptime_ms", Head: "UPTIME", Doc: "time since the broker started",
			Value: func(r health.RegisteredBroker) any { return r.Node.UptimeMs },
			Text: func(r health.RegisteredBroker) string {
				if !r.Responded {
					return "-"
				}
				return humanize.Duration(time.Duration(r.Node.UptimeMs) * time.Millisecond)
			},
		},
		{
			Key: "version", Doc: "software version of the broker", Value: func(r health.RegisteredBroker) any { return r.Node.Version },
			Text: func(r health.RegisteredBroker) string { return orDash(r.Node.Version) },
		},
		{
			Key: "supported_level", Head: "LEVEL", Wide: true, Right: true,
			Doc: "highest cluster level that the broker's version supports; null if the broker did not respond",
			Value: func(r health.RegisteredBroker) any {
				if !r.Responded {
					return nil
				}
				return r.Node.SupportedLevel
			},
		},
		{
			Key: "cluster_level", Head: "-", Doc: "current cluster level; the same in every row",
			Value: func(r health.RegisteredBroker) any { return r.ClusterLevel },
		},
		{
			Key: "bytes", Right: true, Doc: "total size of the broker's replicas; null if not reported",
			Value: func(r health.RegisteredBroker) any {
				if r.Node.LogBytes == nil {
					return nil
				}
				return *r.Node.LogBytes
			},
			Text: func(r health.RegisteredBroker) string {
				if r.Node.LogBytes == nil {
					return "-"
				}
				return humanize.Size(*r.Node.LogBytes)
			},
		},
		{
			Key: "impaired", Doc: "why the broker is impaired (running, but unable to work properly); no if it is " +
				"not impaired; null if unknown",
			Value: func(r health.RegisteredBroker) any {
				if r.Impaired == nil {
					return nil
				}
				return cmp.Or(r.Impaired.Cause, "no")
			},
		},
	}
	if len(keys) == 0 {
		return all
	}
	return slices.DeleteFunc(all, func(c output.Column[health.RegisteredBroker]) bool { return !slices.Contains(keys, c.Key) })
}

func snapshotOnce(s *ui.Session, c *cli.Context) (health.Cluster, error) {
	if err := cmdline.CheckArgCount(c, 0, 0, ""); err != nil {
		return health.Cluster{}, err
	}
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
	if err != nil {
		return health.Cluster{}, err
	}
	defer closeClient()
	return admin.CollectClusterStatus(ctx, l)
}

func clusterMembersCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:        "members",
		Usage:       "list the brokers with their state and load",
		ArgsUsage:   "[ID...]",
		Description: cmdline.BuildDescription("", "kctl cluster members", "kctl cluster members 3 -o json"),
		Flags:       cmdline.JoinFlags([]cli.Flag{idsBelowFlag()}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, nodeColumns(), func(s *ui.Session, c *cli.Context) ([]health.RegisteredBroker, error) {
			return listMembers(s, c)
		}),
	})
}

// listMembers returns all brokers, or those with the given ids.
func listMembers(s *ui.Session, c *cli.Context) ([]health.RegisteredBroker, error) {
	var ids []int32
	for _, a := range c.Args().Slice() {
		id, err := brokerID(a)
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	sn, err := admin.CollectClusterStatus(ctx, l)
	if err != nil {
		return nil, err
	}
	if err := checkIDsBelow(c, sn); err != nil {
		return nil, err
	}
	rows := sn.RegisteredBrokers()
	for _, id := range ids {
		if !slices.ContainsFunc(rows, func(r health.RegisteredBroker) bool { return r.ID == id }) {
			return nil, admin.UnknownBrokerError(id)
		}
	}
	if len(ids) > 0 {
		rows = slices.DeleteFunc(rows, func(r health.RegisteredBroker) bool { return !slices.Contains(ids, r.ID) })
	}
	return rows, nil
}

func brokerID(text string) (int32, error) {
	id, err := strconv.ParseInt(text, 10, 32)
	if err != nil || id < 0 {
		return 0, exit.Usagef("invalid broker ID %q", text)
	}
	return int32(id), nil
}

// dialBroker connects to a broker at its registered address.
func dialBroker(l *admin.Client, sn health.Cluster, id int32) (*kgo.Broker, func(), error) {
	for _, b := range sn.Brokers {
		if b.ID != id {
			continue
		}
		cl, err := l.Derive(kgo.SeedBrokers(b.Addr))
		if err != nil {
			return nil, nil, err
		}
		return cl.SeedBrokers()[0], cl.Close, nil
	}
	return nil, nil, admin.UnknownBrokerError(id)
}

// awaitController calls collect until the cluster has a controller. It waits for an election, but
// fails immediately if too few voters respond to hold one.
func awaitController(ctx context.Context, l *admin.Client, collect func(context.Context, *admin.Client) (health.Cluster, error),
) (health.Cluster, error) {
	for {
		sn, err := collect(ctx, l)
		if err != nil || sn.Controller >= 0 {
			return sn, err
		}
		if 2*sn.LiveVoters() <= len(sn.Voters()) || !timeutil.Sleep(ctx.Done(), 100*time.Millisecond) {
			return sn, noController()
		}
	}
}

func noController() error {
	return &exit.Error{
		Status: exit.PreconditionFailed, Text: "the metadata quorum has no leader, so no changes can be made",
		Advice: "check the voters with `kctl cluster raft list`; a majority of them must be running",
	}
}
