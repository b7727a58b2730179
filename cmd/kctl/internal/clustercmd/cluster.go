// Package clustercmd implements `kctl cluster` and `kctl broker`.
package clustercmd

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/protocol/private"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "cluster",
		Usage: "show the cluster's state, change its members, issue its certificates",
		Subcommands: []*cli.Command{
			clusterStatusCommand(s),
			clusterHealthCommand(s),
			clusterMembersCommand(s),
			clusterRaftCommand(s),
			clusterDecommissionCommand(s),
			clusterRemoveCommand(s),
			clusterRecoverCommand(s),
			clusterCertsCommand(s),
		},
	}
}

// Snapshot is the cluster state that the brokers report at one moment.
type Snapshot struct {
	private.Cluster
	Nodes map[int32]private.Node // of brokers that answered
}

// state returns a broker's state in the cluster metadata, unless the broker is unresponsive.
func (sn Snapshot) state(b private.Broker) string {
	if _, ok := sn.Nodes[b.ID]; !ok && b.State != "fenced" {
		return "no answer"
	} else if !ok {
		return "dead"
	}
	return b.State
}

// NodeRow is the row of a broker in tables.
type NodeRow struct {
	private.Broker
	State     string
	Node      private.Node
	Responded bool
	level     int32 // of the cluster
}

func (sn Snapshot) Rows() []NodeRow {
	var out []NodeRow
	for _, b := range sn.Brokers {
		n, ok := sn.Nodes[b.ID]
		out = append(out, NodeRow{b, sn.state(b), n, ok, sn.level()})
	}
	return out
}

// count is the number of brokers in a state.
func (sn Snapshot) count(state string) int {
	return len(slices.DeleteFunc(sn.Rows(), func(r NodeRow) bool { return r.State != state }))
}

func (sn Snapshot) registered(id int32) bool {
	return slices.ContainsFunc(sn.Brokers, func(b private.Broker) bool { return b.ID == id })
}

func (r NodeRow) disk() (used, total int64, ok bool) {
	for _, d := range r.Node.Dirs {
		if d.Total > 0 {
			used, total, ok = used+d.Total-d.Usable, total+d.Total, true
		}
	}
	return used, total, ok
}

func (r NodeRow) diskText() string {
	used, total, ok := r.disk()
	if !ok {
		return "-"
	}
	return fmt.Sprintf("%d%% of %s", used*100/total, units.FormatSize(total))
}

func orDash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}

// nodeColumns are those of status, members and broker list, which leave out different ones.
func nodeColumns(keys ...string) []output.Column[NodeRow] {
	all := []output.Column[NodeRow]{
		{Key: "id", Head: "ID", Right: true, Doc: "node id", Value: func(r NodeRow) any { return r.ID }},
		{Key: "address", Doc: "where clients connect", Value: func(r NodeRow) any { return r.Addr }},
		{
			Key: "cluster_address", Head: "CLUSTER ADDRESS", Doc: "where other brokers connect",
			Value: func(r NodeRow) any { return r.ClusterAddr }, Text: func(r NodeRow) string { return orDash(r.ClusterAddr) },
		},
		{Key: "rack", Doc: "broker.rack", Value: func(r NodeRow) any { return r.Rack }, Text: func(r NodeRow) string { return orDash(r.Rack) }},
		{
			Key: "state", Doc: "alive, draining, fenced (the cluster does not use it), dead (fenced and silent), or no answer (silent, " +
				"and not fenced)", Value: func(r NodeRow) any { return r.State },
		},
		{
			Key: "voter", Doc: "part in the metadata log: leader, voter or nonvoter", Value: func(r NodeRow) any { return r.Raft },
			Text: func(r NodeRow) string { return orDash(r.Raft) },
		},
		{Key: "gossip", Doc: "what gossip says: alive or not seen", Value: func(r NodeRow) any { return r.Gossip }},
		{Key: "leaders", Right: true, Doc: "partitions it leads", Value: func(r NodeRow) any { return r.Leaders }},
		{Key: "replicas", Right: true, Doc: "partitions with a replica on it", Value: func(r NodeRow) any { return r.Replicas }},
		{
			Key: "out_of_sync", Head: "OUT OF SYNC", Right: true, Doc: "of these, those that are not in the ISR",
			Value: func(r NodeRow) any { return r.OutOfSync },
		},
		{Key: "disk", Doc: "what is used of its log directories' disks", Value: func(r NodeRow) any {
			used, total, _ := r.disk()
			return output.Object{{Key: "used_bytes", Value: used}, {Key: "total_bytes", Value: total}}
		}, Text: NodeRow.diskText},
		{
			Key: "uptime_ms", Head: "UPTIME", Doc: "since its start", Value: func(r NodeRow) any { return r.Node.UptimeMs },
			Text: func(r NodeRow) string {
				if !r.Responded {
					return "-"
				}
				return units.ShortDuration(time.Duration(r.Node.UptimeMs) * time.Millisecond)
			},
		},
		{
			Key: "version", Doc: "of its build", Value: func(r NodeRow) any { return r.Node.Version },
			Text: func(r NodeRow) string { return orDash(r.Node.Version) },
		},
		{
			Key: "supported_level", Head: "LEVEL", Wide: true, Right: true,
			Doc: "highest cluster level that its build supports; null if it does not answer", Value: func(r NodeRow) any {
				if !r.Responded {
					return nil
				}
				return max(1, r.Node.SupportedLevel)
			},
		},
		{Key: "cluster_level", Head: "-", Doc: "cluster level in force, the same in every row", Value: func(r NodeRow) any { return r.level }},
	}
	if len(keys) == 0 {
		return all
	}
	return slices.DeleteFunc(all, func(c output.Column[NodeRow]) bool { return !slices.Contains(keys, c.Key) })
}

func snapshotOnce(s *ui.Session, c *cli.Context) (Snapshot, error) {
	if err := cmdline.NeedArgs(c, 0, 0, ""); err != nil {
		return Snapshot{}, err
	}
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
	if err != nil {
		return Snapshot{}, err
	}
	defer closeClient()
	return TakeSnapshot(ctx, l)
}

func (sn Snapshot) voters() []private.Server {
	return slices.DeleteFunc(slices.Clone(sn.Servers), func(s private.Server) bool { return !s.Voter })
}

func (sn Snapshot) liveVoters() int {
	responded := 0
	for _, v := range sn.voters() {
		if _, ok := sn.Nodes[v.Broker]; ok {
			responded++
		}
	}
	return responded
}

func clusterMembersCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:        "members",
		Usage:       "list the brokers with their state and load",
		ArgsUsage:   "[ID...]",
		Description: cmdline.Describe("", "kctl cluster members", "kctl cluster members 3 -o json"),
		Flags:       cmdline.FlagSet(output.Flags(), admin.Flags()),
		Action: output.Listing(s, nodeColumns(), func(s *ui.Session, c *cli.Context) ([]NodeRow, error) {
			return listMembers(s, c)
		}),
	}
}

// listMembers returns all brokers, or those with the given ids.
func listMembers(s *ui.Session, c *cli.Context) ([]NodeRow, error) {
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
	sn, err := TakeSnapshot(ctx, l)
	if err != nil {
		return nil, err
	}
	rows := sn.Rows()
	for _, id := range ids {
		if !slices.ContainsFunc(rows, func(r NodeRow) bool { return r.ID == id }) {
			return nil, unknownBroker(id)
		}
	}
	if len(ids) > 0 {
		rows = slices.DeleteFunc(rows, func(r NodeRow) bool { return !slices.Contains(ids, r.ID) })
	}
	return rows, nil
}

func brokerID(text string) (int32, error) {
	id, err := strconv.ParseInt(text, 10, 32)
	if err != nil || id < 0 {
		return 0, exit.Usagef("%q is not a broker id", text)
	}
	return int32(id), nil
}

func unknownBroker(id int32) error {
	return &exit.Error{Status: exit.NotFound, Text: fmt.Sprintf("the cluster has no broker %d", id), Advice: "kctl cluster members lists them"}
}

// dialBroker connects to a broker at its registered address.
func dialBroker(l *admin.Client, sn Snapshot, id int32) (*kgo.Broker, func(), error) {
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
	return nil, nil, unknownBroker(id)
}

func noController() error {
	return &exit.Error{
		Status: exit.Precondition, Text: "the metadata log has no leader, so nothing can be changed",
		Advice: "a majority of its voters must run: kctl cluster raft list",
	}
}

// refusalError turns a broker's answer to a change into an error with the exit status for its code.
func refusalError(err error, f private.Failure) error {
	if err != nil || f.Err() == nil {
		return err
	}
	status := exit.Failed
	switch {
	case f.Code == kerr.BrokerIDNotRegistered.Code:
		status = exit.NotFound
	case f.Code == kerr.NotController.Code, f.Code == kerr.InvalidRequest.Code:
		status = exit.Precondition
	case strings.Contains(f.Reason, "still has"): // older brokers may send only the text
		status = exit.Precondition
	}
	return &exit.Error{Status: status, Text: f.Reason}
}
