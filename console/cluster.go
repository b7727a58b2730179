package console

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/readmodel"
)

// reporting lists the brokers that can be expected to answer.
func reporting(v *visit) (ids []int32) {
	for _, b := range v.view.Brokers {
		if b.Node != nil && b.State != "fenced" {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

func visiblePartitions(v *visit) iter.Seq2[string, readmodel.Partition] {
	return func(yield func(string, readmodel.Partition) bool) {
		for _, t := range v.view.Topics {
			if !v.seesTopic(t.Name) {
				continue
			}
			for _, p := range v.view.Partitions(t.Name) {
				if !yield(t.Name, p) {
					return
				}
			}
		}
	}
}

func address(e metadata.Endpoint) string { return net.JoinHostPort(e.Host, fmt.Sprint(e.Port)) }

func brokersPage(v *visit) error {
	var rows [][]any
	for _, b := range v.view.Brokers {
		var addrs []string
		if registered, ok := v.view.Image.Broker(metadata.BrokerID(b.ID)); ok {
			for _, e := range registered.Endpoints {
				addrs = append(addrs, address(e))
			}
		}
		rows = append(rows, []any{
			brokerLink(b.ID), stateBadge(b.State), addrs, b.Rack, b.Leaders, b.Replicas, page.Bytes(b.Size),
			page.Rate(b.BytesIn), page.Rate(b.BytesOut), b.Connections,
		})
	}
	v.Table("Brokers", "Broker, State, Address, Rack, Leaders, Replicas, Size, In, Out, Connections", rows)
	return nil
}

func brokerPage(v *visit) error {
	i := slices.IndexFunc(v.view.Brokers, func(b readmodel.Broker) bool { return fmt.Sprint(b.ID) == v.param("id") })
	if i < 0 {
		return refuse(http.StatusNotFound, "There is no broker %q.", v.param("id"))
	}
	b := v.view.Brokers[i]
	v.Title = fmt.Sprint("Broker ", b.ID)
	v.Tile("State", stateBadge(b.State))
	v.Tile("Leaders", b.Leaders)
	v.Tile("Replicas", b.Replicas)
	if b.Node == nil {
		v.Note(page.Warn, "No report: "+b.Silent)
		return nil
	}
	v.Tile("Connections", b.Connections)
	v.Tile("Uptime", page.Millis(b.Node.UptimeMs))
	v.Tile("Version", b.Node.Version)
	drain := page.Form{Title: "Drain", Help: "Other brokers take over its leaderships until it restarts or is undrained.", Danger: true}
	if b.State == "draining" {
		drain = page.Form{Title: "Undrain", Help: "It may lead partitions again."}
	}
	v.action(drain, func() error {
		done, err := private.Drain.Call(v.ctx, controller(v), private.DrainRequest{Broker: b.ID, Undo: b.State == "draining"})
		return cmp.Or(err, done.Err())
	})
	settingForm(v, "The change applies to this broker. ", func(change []kadm.AlterConfig) (kadm.AlterConfigsResponses, error) {
		return v.admin.AlterBrokerConfigs(v.ctx, change, b.ID)
	})
	directoriesTable(v, b)
	var rows [][]any
	for _, r := range b.Requests {
		rows = append(rows, []any{r.API, r.Total, page.Micros(r.P50.Microseconds()), page.Micros(r.P99.Microseconds())})
	}
	v.Table("Requests", "API, Total, p50, p99", rows)
	described, err := v.admin.DescribeBrokerConfigs(v.ctx, b.ID)
	v.partial(cmp.Or(err, settingsTable(v, described)))
	return nil
}

// controller falls back to this broker.
func controller(v *visit) private.Requester {
	if slices.Contains(reporting(v), v.view.Controller) && v.view.Controller != v.ID {
		return v.client.Broker(int(v.view.Controller))
	}
	return v.client.SeedBrokers()[0]
}

func directoriesTable(v *visit, brokers ...readmodel.Broker) {
	var rows [][]any
	for _, b := range brokers {
		if b.Node == nil {
			continue
		}
		for _, d := range b.Node.Dirs {
			state := badge(page.Good, "online")
			for _, problem := range b.Node.DirProblems {
				if problem.Path == d.Path {
					state = badge(page.Bad, problem.Kind)
				}
			}
			rows = append(rows, []any{brokerLink(b.ID), d.Path, state, used(d), page.Bytes(d.Usable), page.Bytes(d.Total)})
		}
	}
	v.Table("Log directories", "Broker, Path, State, Used, Free, Capacity", rows)
}

func storagePage(v *visit) error {
	directoriesTable(v, v.view.Brokers...)
	var rows [][]any
	bySize := func(a, b readmodel.Topic) int { return cmp.Compare(b.DiskSize, a.DiskSize) }
	for _, t := range slices.SortedStableFunc(slices.Values(v.view.Topics), bySize) {
		if v.seesTopic(t.Name) {
			rows = append(rows, []any{topicLink(t.Name), t.Records, page.Bytes(t.Size), page.Bytes(t.DiskSize), page.Rate(t.BytesIn)})
		}
	}
	v.Table("Topics by size", "Topic, Records, Size, On all disks, In", rows)
	return nil
}

func quorumPage(v *visit) error {
	c, err := private.DescribeCluster.Call(v.ctx, controller(v), private.Empty{})
	if err != nil {
		return err
	}
	v.Tile("Controller", brokerLink(c.Controller))
	v.Tile("Term", int64(c.Term))
	v.Tile("Commit index", int64(c.Commit))
	v.Tile("Cluster level", int64(v.Image().Level()))
	var servers, members [][]any
	for _, s := range c.Servers {
		role := badge(page.Info, "nonvoter")
		if s.Leader {
			role = badge(page.Good, "leader")
		} else if s.Voter {
			role.Text = "voter"
		}
		servers = append(servers, []any{brokerLink(s.Broker), role, s.Addr, s.Match, s.Lag, page.Millis(s.ContactMs)})
	}
	for _, b := range c.Brokers {
		members = append(members, []any{brokerLink(b.ID), stateBadge(b.Gossip), stateBadge(b.State), b.ClusterAddr, b.OutOfSync})
	}
	v.Table("Raft", "Broker, Role, Address, Match index, Lag, Last contact", servers)
	v.Table("Members", "Broker, Gossip, State, Cluster address, Replicas out of sync", members)
	return nil
}

func movesPage(v *visit) error {
	var rows [][]any
	for topic, p := range visiblePartitions(v) {
		if len(p.Adding)+len(p.Removing) > 0 {
			rows = append(rows, []any{topicLink(topic), page.ID(p.Index), p.Replicas, p.Adding, p.Removing, p.ISR, page.Bytes(p.Size)})
		}
	}
	v.Tile("Moving partitions", v.view.Moving)
	v.Tile("Not on the preferred leader", v.view.NotPreferred)
	v.Table("Running moves", "Topic, Partition, Replicas, Adding, Removing, ISR, Size", rows)
	which := []page.Field{{Name: "topic", Label: "Topic"}, {Name: "partition", Label: "Partition"}}
	v.action(page.Form{
		Title: "Move partition", Help: "This sets no throttle. The first broker becomes the preferred leader.",
		Fields: append(which, page.Field{Name: "brokers", Label: "Brokers", Hint: "1, 2, 3"}),
	}, func() error {
		var brokers []int32
		for text := range strings.SplitSeq(v.input("brokers"), ",") {
			id, err := requiredNumber[int32]("Brokers", text)
			if err != nil {
				return err
			}
			brokers = append(brokers, id)
		}
		return reassign(v, brokers)
	})
	v.action(page.Form{Title: "Cancel move", Fields: which}, func() error { return reassign(v, nil) })
	v.Command = "kctl partition rebalance"
	return nil
}

func reassign(v *visit, brokers []int32) error {
	topic := strings.TrimSpace(v.input("topic"))
	partition, err := requiredNumber[int32]("Partition", v.input("partition"))
	if err != nil {
		return err
	}
	r, err := v.admin.AlterPartitionAssignments(v.ctx, kadm.AlterPartitionAssignmentsReq{topic: {partition: brokers}})
	return cmp.Or(err, explained(r.Error(), r[topic][partition].ErrMessage))
}

func clientsPage(v *visit) error {
	var clients, metrics, versions [][]any
	for _, c := range v.view.Clients {
		connections := 0
		for _, n := range c.Connections {
			connections += n
		}
		var apis []string
		for _, api := range slices.Sorted(maps.Keys(c.APIs)) {
			apis = append(apis, fmt.Sprint(api, " v", c.APIs[api]))
		}
		clients = append(clients, []any{
			c.ClientID, c.Software + " " + c.Version, c.Principal, c.Host, connections, c.Requests, page.Millis(c.ThrottledMs),
		})
		versions = append(versions, []any{c.ClientID, c.Host, apis})
		for _, m := range c.Telemetry {
			metrics = append(metrics, []any{c.ClientID, c.Host, m.Name, m.Value})
		}
	}
	v.Table("Clients", "Client, Software, Principal, Host, Connections, Requests, Throttled", clients)
	v.Table("API versions", "Client, Host, Lowest in use", versions)
	v.Table("Telemetry", "Client, Host, Metric, Value", metrics)
	return nil
}
