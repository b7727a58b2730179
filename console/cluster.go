package console

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/internal/ops"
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
	certificatesTable(v, v.view.Brokers...)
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
	settingForm(v, "The change applies to this broker. ", ops.BrokerResource(b.ID))
	directoriesTable(v, b)
	certificatesTable(v, b)
	var rows [][]any
	for _, r := range b.Requests {
		rows = append(rows, []any{r.API, r.Total, latency(r.P50), latency(r.P99)})
	}
	v.Table("Requests", "API, Total, p50, p99", rows)
	ctx, cancel := v.briefly()
	defer cancel()
	described, err := v.admin.DescribeBrokerConfigs(ctx, b.ID)
	v.partial(cmp.Or(err, settingsTable(v, described), logLevel(ctx, v, b.ID)))
	return nil
}

// latency is absent for an API without recent requests.
func latency(d time.Duration) any {
	if d == 0 {
		return nil
	}
	return page.Micros(d.Microseconds())
}

func requester(v *visit, id int32) *kgo.Broker {
	if id == v.ID {
		return v.client.SeedBrokers()[0]
	}
	return v.client.Broker(int(id))
}

// controller falls back to this broker.
func controller(v *visit) *kgo.Broker {
	if slices.Contains(reporting(v), v.view.Controller) {
		return requester(v, v.view.Controller)
	}
	return requester(v, v.ID)
}

// certificatesTable is left out without TLS.
func certificatesTable(v *visit, brokers ...readmodel.Broker) {
	var rows [][]any
	for _, b := range brokers {
		for _, c := range b.Security.Certificates {
			rows = append(rows, []any{brokerLink(b.ID), c.Listener, c.Subject, c.Expires, certificateState(c)})
		}
	}
	if len(rows) > 0 || v.Format() != "" {
		v.Table("Certificates", "Broker, Listener, Subject, Expires, State", rows)
	}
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
	ctx, cancel := v.briefly()
	defer cancel()
	c, err := private.DescribeCluster.Call(ctx, controller(v), private.Empty{})
	if err != nil {
		v.partial(fmt.Errorf("the controller does not answer: %w", err))
		c, err = private.DescribeCluster.Call(v.ctx, requester(v, v.ID), private.Empty{})
	}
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
	if v.site.secured() {
		var failures [][]any
		for _, b := range v.view.Brokers {
			for _, f := range b.Security.FailedLogins {
				failures = append(failures, []any{brokerLink(b.ID), f.Listener, f.Mechanism, f.Total})
			}
		}
		v.Table("Failed logins", "Broker, Listener, Mechanism, Since start", failures)
	}
	v.Table("API versions", "Client, Host, Lowest in use", versions)
	v.Table("Telemetry", "Client, Host, Metric, Value", metrics)
	return nil
}
