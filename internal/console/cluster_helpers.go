package console

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// reportingBrokers lists the brokers that have sent a report and are not fenced, and so can be
// expected to respond to a request.
func (v *request) reportingBrokers() (ids []int32) {
	for _, b := range v.view.Brokers {
		if b.Node != nil && b.State != "fenced" {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

func (v *request) visiblePartitions() iter.Seq2[string, clusterview.Partition] {
	return func(yield func(string, clusterview.Partition) bool) {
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

// latencyCell returns the cell for a request latency. The cell is empty for 0, which an API
// without recent requests reports.
func latencyCell(d time.Duration) any {
	if d == 0 {
		return nil
	}
	return page.Micros(d.Microseconds())
}

func (v *request) brokerHandle(id int32) *kgo.Broker {
	if id == v.ID {
		return v.client.SeedBrokers()[0]
	}
	return v.client.Broker(int(id))
}

// controller returns the client's handle for the controller, or for this broker if the controller
// is not expected to respond.
func (v *request) controller() *kgo.Broker {
	if slices.Contains(v.reportingBrokers(), v.view.Controller) {
		return v.brokerHandle(v.view.Controller)
	}
	return v.brokerHandle(v.ID)
}

// certificatesTable adds the table of the brokers' TLS certificates. An HTML page leaves the
// table out if there are no certificates.
func certificatesTable(v *request, brokers ...clusterview.Broker) {
	var rows [][]any
	for _, b := range brokers {
		for _, c := range b.Security.Certificates {
			rows = append(rows, []any{brokerLink(b.ID), c.Listener, c.Subject, c.Expires, certificateState(c)})
		}
	}
	if len(rows) > 0 || v.ExportFormat() != "" {
		v.AddTable("Certificates", "Broker, Listener, Subject, Expires, State", rows)
	}
}

func directoriesTable(v *request, brokers ...clusterview.Broker) {
	var rows [][]any
	for _, b := range brokers {
		if b.Node == nil {
			continue
		}
		for _, d := range b.Node.Dirs {
			state := badge(page.ToneGood, "online")
			for _, problem := range b.Node.DirProblems {
				if problem.Path == d.Path {
					state = badge(page.ToneBad, problem.Kind)
				}
			}
			rows = append(rows, []any{
				brokerLink(b.ID), d.Path, state, usedPercent(d), page.Bytes(d.Usable),
				page.Bytes(d.Total),
			})
		}
	}
	v.AddTable("Log directories", "Broker, Path, State, Used, Free, Capacity", rows)
}

func storagePage(v *request) error {
	directoriesTable(v, v.view.Brokers...)
	var rows [][]any
	bySize := func(a, b clusterview.Topic) int { return cmp.Compare(b.DiskSize, a.DiskSize) }
	var largest int64
	for _, t := range slices.SortedStableFunc(slices.Values(v.view.Topics), bySize) {
		if v.seesTopic(t.Name) {
			largest = max(largest, int64(t.DiskSize))
			onDisks := page.DisplayValue{As: page.BarGauge{Value: page.Bytes(t.DiskSize), Of: largest}, Export: t.DiskSize}
			if !t.Size.Known() { // a whole partition is missing from the sum
				onDisks.As = clusterview.UnknownCount
			}
			rows = append(rows, []any{topicLink(t.Name), t.Records, page.Bytes(t.Size), onDisks, page.Rate(t.BytesIn)})
		}
	}
	v.AddTable("Topics by size", "Topic, Records, Size, On all disks, In", rows)
	return nil
}

func quorumPage(v *request) error {
	ctx, cancel := v.shortContext()
	defer cancel()
	c, err := kctlmsg.DescribeCluster.Call(ctx, v.controller(), kctlmsg.EmptyRequest{})
	if err != nil {
		v.warnIfIncomplete(fmt.Errorf("the controller did not respond: %w", err))
		c, err = kctlmsg.DescribeCluster.Call(v.ctx, v.brokerHandle(v.ID), kctlmsg.EmptyRequest{})
	}
	if err != nil {
		return err
	}
	if c.Controller < 0 {
		v.SetHeadline(page.ToneBad, "The cluster has no controller. A majority of the voters below must be running and able to "+
			"reach each other.")
	}
	v.AddTile("Controller", toneIf(c.Controller < 0, page.ToneBad, brokerLink(c.Controller)))
	v.AddTile("Term", int64(c.Term))
	v.AddTile("Commit index", int64(c.Commit))
	v.AddTile("Cluster level", int64(v.Image().Level()))
	var servers, members [][]any
	for _, s := range c.Servers {
		role := badge(page.ToneInfo, "nonvoter")
		if s.Leader {
			role = badge(page.ToneGood, "leader")
		} else if s.Voter {
			role.Text = "voter"
		}
		contact := toneIf(slices.Contains(v.view.Unreported, s.Broker), page.ToneBad, page.Millis(s.ContactMs))
		servers = append(servers, []any{brokerLink(s.Broker), role, s.Addr, s.Match, s.Lag, contact})
	}
	for _, b := range c.Brokers {
		members = append(members, []any{
			brokerLink(b.ID), stateBadge(b.Gossip), brokerStateCell(v, b.ID, b.State), b.ClusterAddr,
			problemCountCell(v, b.OutOfSync, page.ToneWarn),
		})
	}
	v.AddTable("Raft", "Broker, Role, Address, Match index, Lag, Last contact", servers)
	v.AddTable("Members", "Broker, Gossip, State, Cluster address, Replicas out of sync", members)
	return nil
}

func clientsPage(v *request) error {
	list, err := v.Model.Clients(v.ctx)
	if err != nil {
		return err
	}
	v.Measured = list.At
	// warnOfUnavailableBrokers covers the brokers that are also missing from the view.
	if slices.ContainsFunc(list.Unreported, func(id int32) bool { return !slices.Contains(v.view.Unreported, id) }) {
		v.MarkIncomplete("No report from " + health.FormatBrokerIDs(list.Unreported) + ", so the list may be incomplete.")
	}
	var clients, metrics, versions [][]any
	for _, c := range list.Clients {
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
	v.AddTable("Clients", "Client, Software, Principal, Host, Connections, Requests, Throttled", clients).
		Empty = "No clients are connected."
	if v.site.secured() {
		var failures [][]any
		for _, b := range v.view.Brokers {
			for _, f := range b.Security.FailedLogins {
				failures = append(failures, []any{brokerLink(b.ID), f.Listener, f.Mechanism, f.Total})
			}
		}
		// The table's key in exports is "failed_logins".
		tableIfAny(v, "Failed logins", "Broker, Listener, Mechanism, Since start", failures).Title = "Failed authentications"
	}
	tableIfAny(v, "API versions", "Client, Host, Lowest in use", versions)
	tableIfAny(v, "Telemetry", "Client, Host, Metric, Value", metrics)
	return nil
}
