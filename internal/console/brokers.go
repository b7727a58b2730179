package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/brokerops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func (v *request) addressesOf(id int32) (all []string) {
	if registered, ok := v.view.Image.Broker(metadata.BrokerID(id)); ok {
		for _, e := range registered.Endpoints {
			all = append(all, address(e))
		}
	}
	return all
}

// brokerStateCell returns the cell for a broker's state. The page shows the same word as kctl, and
// exports contain the state as the metadata records it.
func brokerStateCell(v *request, id int32, state string) page.DisplayValue {
	c := health.Cluster{
		Nodes:   map[int32]kctlmsg.Node{},
		Brokers: []kctlmsg.Broker{{ID: id, State: state}},
	}
	if !slices.Contains(v.view.Unreported, id) {
		c.Nodes[id] = kctlmsg.Node{}
	}
	shown := badge(page.ToneBad, c.RegisteredBrokers()[0].State)
	switch shown.Text {
	case "alive":
		shown.Tone = page.ToneGood
	case "draining":
		shown.Tone = page.ToneWarn
	}
	if b, ok := v.impairment(id); ok {
		shown = badge(page.ToneBad, "impaired: "+b.Cause)
	}
	return page.DisplayValue{As: shown, Export: state}
}

func (v *request) impairment(id int32) (kctlmsg.ImpairedBroker, bool) {
	if v.impairments == nil {
		report, _ := v.healthCluster().Impairments()
		v.impairments = report.Broker
	}
	return v.impairments(id)
}

// warnOfUnavailableBrokers adds a warning to every page if there is no controller or if brokers do
// not respond. It runs after the page's handler, and keeps a headline that the handler has set.
func warnOfUnavailableBrokers(v *request) {
	if v.view == nil { // a live tail has released its view
		return
	}
	if controller := v.view.KnownController; controller < 0 {
		v.MarkIncomplete(noControllerNote(v.view.LastContact))
	} else if v.view.Controller < 0 {
		v.MarkIncomplete(fmt.Sprintf("The controller (broker %d) cannot reach the broker that serves this console. The "+
			"leaders and in-sync replicas shown here may be out of date. Use the console of another broker.",
			controller))
	}
	if len(v.view.Unreported) == 0 {
		return
	}
	if v.Leading == nil && v.mayDescribeCluster() {
		v.SetHeadline(page.ToneBad, health.SummarizeOutages(v.healthCluster(), v.firstLeaderlessPartition(), time.Now()))
	}
	missing := "No report from " + health.FormatBrokerIDs(v.view.Unreported) +
		", so the sizes, rates, groups and clients shown here may be incomplete."
	if v.ExportFormat() == "" && v.Leading != nil && strings.HasPrefix(v.Leading.Text, "Broker") {
		v.Leading.Details = append(v.Leading.Details, missing)
	} else {
		v.MarkIncomplete(missing)
	}
}

func noControllerNote(lastContact time.Duration) string {
	age := ""
	if lastContact > 0 {
		age = " (last updated " + humanize.Duration(lastContact) + " ago)"
	}
	return "The cluster has no controller. No changes can be made, and the leaders and in-sync replicas shown here " +
		"may be out of date" + age + "."
}

func brokersPage(v *request) error {
	var largest int64
	for _, b := range v.view.Brokers {
		largest = max(largest, int64(b.Size))
	}
	var rows [][]any
	for _, b := range v.view.Brokers {
		name := page.ValueWithHint{Value: brokerLink(b.ID)}
		if b.ID == v.view.Controller {
			name.Hint = "controller"
		}
		impaired, _ := v.impairment(b.ID)
		rows = append(rows, []any{
			name, brokerStateCell(v, b.ID, b.State), v.addressesOf(b.ID), b.Rack, lastKnownCell(v, b.Leaders), b.Replicas,
			page.BarGauge{Value: page.Bytes(b.Size), Of: largest},
			page.Rate(b.BytesIn), page.Rate(b.BytesOut), b.Connections, impaired.Cause,
		})
	}
	t := v.AddTable("Brokers", "Broker, State, Address, Rack, Leaders, Replicas, Size, In, Out, Connections, Impaired",
		rows)
	t.HideColumns("Impaired") // the page shows it as the state
	if !slices.ContainsFunc(v.view.Brokers, func(b clusterview.Broker) bool { return b.Rack != "" }) {
		t.HideColumns("Rack")
	}
	certificatesTable(v, v.view.Brokers...)
	return nil
}

func brokerPage(v *request) error {
	i := slices.IndexFunc(v.view.Brokers, func(b clusterview.Broker) bool { return fmt.Sprint(b.ID) == v.param("id") })
	if i < 0 {
		return httpErrorf(http.StatusNotFound, "Broker %q does not exist.", v.param("id"))
	}
	b := v.view.Brokers[i]
	v.Title = fmt.Sprint("Broker ", b.ID)
	v.AddTile("State", brokerStateCell(v, b.ID, b.State))
	v.AddTile("Address", v.addressesOf(b.ID))
	if b.Rack != "" {
		v.AddTile("Rack", b.Rack)
	}
	v.AddTile("Leaders", lastKnownCell(v, b.Leaders))
	v.AddTile("Replicas", b.Replicas)
	if b.Node == nil {
		showUnavailableBroker(v, b)
		return nil
	}
	if _, ok := v.impairment(b.ID); ok {
		showFindingsOfBroker(v, b.ID)
	} else {
		defer showFindingsOfBroker(v, b.ID) // last, because CSV exports only the first table
	}
	v.AddTile("Connections", b.Connections)
	v.AddTile("Uptime", page.Millis(b.Node.UptimeMs))
	v.AddTile("Version", b.Node.Version)
	settingForm(v, "The change applies to this broker. ", ops.BrokerResource(b.ID))
	drainForms(v, b)
	directoriesTable(v, b)
	certificatesTable(v, b)
	var rows [][]any
	for _, r := range b.Requests {
		if v.ExportFormat() == "" { // exports keep the label of the metrics
			r.API = v.RequestName(r.API)
		}
		rows = append(rows, []any{r.API, r.Total, latencyCell(r.P50), latencyCell(r.P99)})
	}
	v.AddTable("Requests", "API, Total, p50, p99", rows).Empty = "No client has sent a request yet."
	v.Live = v.Live && v.may(acl.DescribeConfigs, acl.Cluster, acl.ClusterResourceName) // every denial would be audited
	ctx, cancel := v.shortContext()
	defer cancel()
	described, err := v.admin.DescribeBrokerConfigs(ctx, b.ID)
	v.warnIfIncomplete(cmp.Or(err, settingsTable(v, ops.BrokerResource(b.ID), described), logLevel(ctx, v, b.ID)))
	return nil
}

// drainForms adds the forms that start, repeat and undo a drain. A drain transfers leadership only
// while its request is running, so it must be repeated once whatever blocked it is resolved.
func drainForms(v *request, b clusterview.Broker) {
	draining := b.State == "draining"
	if !draining || b.Leaders > 0 {
		v.addAction(page.Form{
			Title: "Drain", Danger: true,
			Help: "Moves partition leadership to other brokers until this broker is restarted or undrained. Meanwhile " +
				"its replicas are not in sync, so their partitions are under-replicated, and reassignments to it wait.",
		}, func() (ops.Change, error) {
			d := &brokerops.Drain{Broker: b.ID}
			ch := d.Change(v.ops(), v.controller())
			ch.Apply = ch.Apply.Then(ops.ProgressStep(func() { v.setSuccessMessage("%s", drainState(b.ID, d.Leaders)) }))
			ch.Confirm = nil // the broker's page shows what the drain waits for
			return ch, nil
		})
	}
	if !draining {
		return
	}
	v.addAction(page.Form{Title: "Undrain", Help: "Allows this broker to lead partitions again.", Primary: true},
		func() (ops.Change, error) {
			v.setSuccessMessage("Broker %d can lead partitions again.", b.ID)
			return (&brokerops.Drain{Broker: b.ID, Undo: true}).Change(v.ops(), v.controller()), nil
		})
	if b.Leaders == 0 || v.redirect != "" {
		return
	}
	ctx, cancel := v.shortContext()
	defer cancel()
	var details []string
	for _, obstacle := range brokerops.DrainBlockers(ctx, v.ops(), b.ID) {
		details = append(details, asSentence(obstacle))
	}
	v.SetHeadline(page.ToneWarn, drainState(b.ID, b.Leaders),
		append(details, "When each of its partitions has another in-sync replica, select Drain again.")...)
}

func drainState(id int32, leaders int) string {
	if leaders == 0 {
		return fmt.Sprintf("Broker %d is drained, and leads no partitions.", id)
	}
	return fmt.Sprintf("Broker %d is draining, but still leads %s.", id, humanize.Count(leaders, "partition"))
}

func showFindingsOfBroker(v *request, id int32) {
	showFindingsAbout(v, health.SnapshotLogs, func(f health.Finding) bool { return f.IsAboutBroker(id) })
}

// showUnavailableBroker fills the page of a broker that has sent no report. It shows what the other
// brokers know: the findings about the broker, and the partitions that have a replica on it.
func showUnavailableBroker(v *request, b clusterview.Broker) {
	if b.State != "fenced" {
		v.AddNote(page.ToneWarn, "This broker did not report its status: "+operr.ReplaceLibraryPhrases(b.ReportError))
	}
	showFindingsOfBroker(v, b.ID)
	var offline, others, internal [][]any
	for topic, p := range v.visiblePartitions() {
		if !slices.Contains(p.Replicas, metadata.BrokerID(b.ID)) {
			continue
		}
		row := []any{topicLink(topic), page.ID(p.Index), leaderOf(v, p), replicasOf(v, p)}
		switch {
		case p.Leader == metadata.NoBroker:
			offline = append(offline, row)
		case metadata.IsInternal(topic):
			internal = append(internal, row)
		default:
			others = append(others, row)
		}
	}
	// The table's key in exports is "partitions_that_miss_it".
	v.AddTable("Partitions that miss it", "Topic, Partition, Leader, Replicas", slices.Concat(offline, others, internal)).
		Title = "Affected partitions"
}
