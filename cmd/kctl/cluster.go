package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/protocol/private"
)

func clusterCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:  "cluster",
		Usage: "see how the cluster is, and change who belongs to it",
		Subcommands: []*cli.Command{
			clusterStatusCommand(s),
			clusterHealthCommand(s),
			clusterMembersCommand(s),
			clusterRaftCommand(s),
			clusterDecommissionCommand(s),
			clusterRemoveCommand(s),
			clusterRecoverCommand(s),
		},
	}
}

// snapshot is what the brokers of a cluster say at one moment.
type snapshot struct {
	private.Cluster
	nodes map[int32]private.Node // of brokers that answered
}

// state is how a broker is: what the cluster holds of it, unless it does not answer.
func (sn snapshot) state(b private.Broker) string {
	if _, ok := sn.nodes[b.ID]; !ok && b.State != "fenced" {
		return "no answer"
	} else if !ok {
		return "dead"
	}
	return b.State
}

// nodeRow is the row of a broker in tables.
type nodeRow struct {
	private.Broker
	state string
	node  private.Node
	heard bool
	level int32 // of the cluster
}

func (sn snapshot) rows() []nodeRow {
	var out []nodeRow
	for _, b := range sn.Brokers {
		n, ok := sn.nodes[b.ID]
		out = append(out, nodeRow{b, sn.state(b), n, ok, sn.level()})
	}
	return out
}

// count is the number of brokers in a state.
func (sn snapshot) count(state string) int {
	return len(slices.DeleteFunc(sn.rows(), func(r nodeRow) bool { return r.state != state }))
}

func (sn snapshot) registered(id int32) bool {
	return slices.ContainsFunc(sn.Brokers, func(b private.Broker) bool { return b.ID == id })
}

func (r nodeRow) disk() (used, total int64, ok bool) {
	for _, d := range r.node.Dirs {
		if d.Total > 0 {
			used, total, ok = used+d.Total-d.Usable, total+d.Total, true
		}
	}
	return used, total, ok
}

func (r nodeRow) diskText() string {
	used, total, ok := r.disk()
	if !ok {
		return "-"
	}
	return fmt.Sprintf("%d%% of %s", used*100/total, formatSize(total))
}

func orDash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}

// nodeColumns are those of status, members and broker list, which leave out different ones.
func nodeColumns(keys ...string) []column[nodeRow] {
	all := []column[nodeRow]{
		{key: "id", head: "ID", right: true, doc: "node id", value: func(r nodeRow) any { return r.ID }},
		{key: "address", doc: "where clients connect", value: func(r nodeRow) any { return r.Addr }},
		{key: "cluster_address", head: "CLUSTER ADDRESS", doc: "where other brokers connect", value: func(r nodeRow) any { return r.ClusterAddr }, text: func(r nodeRow) string { return orDash(r.ClusterAddr) }},
		{key: "rack", doc: "broker.rack", value: func(r nodeRow) any { return r.Rack }, text: func(r nodeRow) string { return orDash(r.Rack) }},
		{key: "state", doc: "alive, draining, fenced (the cluster does not use it), dead (fenced and silent), or no answer (silent, and not fenced)", value: func(r nodeRow) any { return r.state }},
		{key: "voter", doc: "part in the metadata log: leader, voter or nonvoter", value: func(r nodeRow) any { return r.Raft }, text: func(r nodeRow) string { return orDash(r.Raft) }},
		{key: "gossip", doc: "what gossip says: alive or not seen", value: func(r nodeRow) any { return r.Gossip }},
		{key: "leaders", right: true, doc: "partitions it leads", value: func(r nodeRow) any { return r.Leaders }},
		{key: "replicas", right: true, doc: "partitions with a replica on it", value: func(r nodeRow) any { return r.Replicas }},
		{key: "out_of_sync", head: "OUT OF SYNC", right: true, doc: "of these, those that are not in the ISR", value: func(r nodeRow) any { return r.OutOfSync }},
		{key: "disk", doc: "what is used of its log directories' disks", value: func(r nodeRow) any {
			used, total, _ := r.disk()
			return object{{"used_bytes", used}, {"total_bytes", total}}
		}, text: nodeRow.diskText},
		{key: "uptime_ms", head: "UPTIME", doc: "since its start", value: func(r nodeRow) any { return r.node.UptimeMs }, text: func(r nodeRow) string {
			if !r.heard {
				return "-"
			}
			return shortDuration(time.Duration(r.node.UptimeMs) * time.Millisecond)
		}},
		{key: "version", doc: "of its build", value: func(r nodeRow) any { return r.node.Version }, text: func(r nodeRow) string { return orDash(r.node.Version) }},
		{key: "supported_level", head: "LEVEL", wide: true, right: true, doc: "highest cluster level that its build supports; null if it does not answer", value: func(r nodeRow) any {
			if !r.heard {
				return nil
			}
			return max(1, r.node.SupportedLevel)
		}},
		{key: "cluster_level", head: "-", doc: "cluster level in force, the same in every row", value: func(r nodeRow) any { return r.level }},
	}
	if len(keys) == 0 {
		return all
	}
	return slices.DeleteFunc(all, func(c column[nodeRow]) bool { return !slices.Contains(keys, c.key) })
}

func (s *session) lookOnce(c *cli.Context) (snapshot, error) {
	if err := needArgs(c, 0, 0, ""); err != nil {
		return snapshot{}, err
	}
	l, err := s.open(c)
	if err != nil {
		return snapshot{}, err
	}
	defer l.close()
	ctx, cancel := l.limited(c)
	defer cancel()
	return l.look(ctx)
}

func (sn snapshot) voters() []private.Server {
	return slices.DeleteFunc(slices.Clone(sn.Servers), func(s private.Server) bool { return !s.Voter })
}

// wantedVoters is how many voters a cluster of as many living brokers has: an odd number, five at most.
func (sn snapshot) wantedVoters() int {
	switch alive := sn.count("alive"); {
	case alive >= 5:
		return 5
	case alive >= 3:
		return 3
	}
	return 1
}

func (sn snapshot) votersHeard() int {
	heard := 0
	for _, v := range sn.voters() {
		if _, ok := sn.nodes[v.Broker]; ok {
			heard++
		}
	}
	return heard
}

func clusterMembersCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:        "members",
		Usage:       "list the brokers with what is known of each",
		ArgsUsage:   "[ID...]",
		Description: describe("", "kctl cluster members", "kctl cluster members 3 -o json"),
		Flags:       flagSet(outputFlags(), clientFlags()),
		Action: listing(s, nodeColumns(), func(c *cli.Context) ([]nodeRow, error) {
			return s.members(c)
		}),
	}
}

// members are the brokers, or those whose ids are given.
func (s *session) members(c *cli.Context) ([]nodeRow, error) {
	var ids []int32
	for _, a := range c.Args().Slice() {
		id, err := brokerID(a)
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	l, err := s.open(c)
	if err != nil {
		return nil, err
	}
	defer l.close()
	ctx, cancel := l.limited(c)
	defer cancel()
	sn, err := l.look(ctx)
	if err != nil {
		return nil, err
	}
	rows := sn.rows()
	for _, id := range ids {
		if !slices.ContainsFunc(rows, func(r nodeRow) bool { return r.ID == id }) {
			return nil, unknownBroker(id)
		}
	}
	if len(ids) > 0 {
		rows = slices.DeleteFunc(rows, func(r nodeRow) bool { return !slices.Contains(ids, r.ID) })
	}
	return rows, nil
}

func brokerID(text string) (int32, error) {
	id, err := strconv.ParseInt(text, 10, 32)
	if err != nil || id < 0 {
		return 0, usage("%q is no broker id", text)
	}
	return int32(id), nil
}

func unknownBroker(id int32) error {
	return &failure{status: exitNotFound, text: fmt.Sprintf("the cluster has no broker %d", id), advice: "kctl cluster members lists them"}
}

// open makes a client and asks nobody: whether somebody answers is what these commands are about.
func (s *session) open(c *cli.Context) (*link, error) {
	l, opts, err := s.prepare(c)
	if err != nil {
		return nil, err
	}
	if l.cl, err = kgo.NewClient(opts...); err != nil {
		return nil, usage("%s", err)
	}
	return l, nil
}

// broker is the one with an id, by the address that the cluster has for it.
func (l *link) broker(sn snapshot, id int32) (*kgo.Broker, func(), error) {
	for _, b := range sn.Brokers {
		if b.ID != id {
			continue
		}
		cl, err := kgo.NewClient(slices.Concat(l.opts, []kgo.Opt{kgo.SeedBrokers(b.Addr)})...)
		if err != nil {
			return nil, nil, err
		}
		return cl.SeedBrokers()[0], cl.Close, nil
	}
	return nil, nil, unknownBroker(id)
}

// changing connects for a command that changes something.
func (s *session) changing(c *cli.Context) (*link, context.Context, func(), error) {
	l, err := s.open(c)
	if err != nil {
		return nil, nil, nil, err
	}
	ctx, cancel := l.limited(c)
	return l, ctx, func() { cancel(); l.close() }, nil
}

func noController() error {
	return &failure{status: exitCondition, text: "the metadata log has no leader, so nothing can be changed", advice: "a majority of its voters must run: kctl cluster raft list"}
}

// refused is what a broker answered to a change.
func refused(err error, f private.Failure) error {
	if err != nil || f.Err() == nil {
		return err
	}
	status := exitFailed
	switch {
	case f.Code == kerr.BrokerIDNotRegistered.Code:
		status = exitNotFound
	case f.Code == kerr.NotController.Code, f.Code == kerr.InvalidRequest.Code, strings.Contains(f.Reason, "still has"):
		status = exitCondition
	}
	return &failure{status: status, text: f.Reason}
}
