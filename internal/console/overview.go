package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
)

const (
	excerptRows = 5
	// highTimeLag is the time lag from which the overview highlights a consumer group.
	highTimeLag = clusterview.Count(10 * time.Minute / time.Millisecond)
)

// toneIf colours a value with the tone if the condition is true.
func toneIf(cond bool, tone page.Tone, value any) any {
	if cond {
		return page.ColouredValue{Tone: tone, Value: value}
	}
	return value
}

// problemCountCell returns the cell for a number of partitions that should be 0. The number is
// shown as unknown while there is no controller. So is a 0 while a broker is unresponsive but not
// yet fenced. In both cases the metadata is out of date.
func problemCountCell(v *request, n int, tone page.Tone) any {
	if v.view.Controller < 0 {
		return lastKnownCell(v, n)
	}
	if !v.view.Size.Known() && n == 0 {
		return toneIf(true, page.ToneWarn, clusterview.UnknownCount)
	}
	return toneIf(n > 0, tone, n)
}

// leaderlessCell is problemCountCell for leaderless partitions. Their number is known as long as
// the unresponsive brokers lead no partition.
func leaderlessCell(v *request) any {
	leadsSilently := func(b clusterview.Broker) bool { return b.Node == nil && b.Leaders > 0 }
	if v.view.Controller < 0 || slices.ContainsFunc(v.view.Brokers, leadsSilently) {
		return problemCountCell(v, v.view.Leaderless, page.ToneBad)
	}
	return toneIf(v.view.Leaderless > 0, page.ToneBad, v.view.Leaderless)
}

// lastKnownCell returns the cell for a count that comes from the metadata. Without a controller the
// cell shows "unknown", with the last value as a hint. Exports keep a count above 0, as kctl does.
func lastKnownCell(v *request, n int) any {
	if v.view.Controller >= 0 {
		return n
	}
	shown := page.ValueWithHint{Value: toneIf(true, page.ToneWarn, clusterview.UnknownCount), Hint: fmt.Sprint("was ", n)}
	if n == 0 {
		return shown
	}
	return page.DisplayValue{As: shown, Export: n}
}

// totalSizeCell returns the cell for a size that is summed over all brokers. While some brokers do
// not respond, a hint indicates that their share is missing.
func totalSizeCell(v *request, size clusterview.Count) any {
	if size.Known() && len(v.view.Unreported) > 0 {
		return page.ValueWithHint{Value: page.Bytes(size), Hint: "on live brokers"}
	}
	return page.Bytes(size)
}

func overviewPage(v *request) error {
	view := v.view
	r := v.healthResult()
	r.Findings = append(r.Findings, v.hiddenResourceFindings()...)
	showFindings(v, v.healthCluster(), r)
	up, all := len(v.reportingBrokers()), len(view.Brokers)
	v.AddTile("Brokers", toneIf(up < all, page.ToneBad, fmt.Sprintf("%d of %d", up, all)))
	v.AddTile("Partitions", view.Health.Partitions)
	v.AddTile("Leaderless", leaderlessCell(v))
	v.AddTile("Under-replicated", problemCountCell(v, view.UnderReplicated, page.ToneWarn))
	groups := clusterview.UnknownCount
	if view.GroupsComplete {
		groups = clusterview.Count(len(view.Groups))
	}
	v.AddTile("Groups", groups)
	v.AddTile("Stored", totalSizeCell(v, view.Size))
	if archive := v.archiveStatus(); archive.StoreURL() != "" {
		v.AddTile("Last good backup", link(health.LastBackupText(archive.Backups(), time.Now()), "/backups"))
	}
	if v.hasNoTopics() {
		showGettingStarted(v)
	} else if v.ExportFormat() == "" {
		v.addCharts([]clusterview.Series{
			{Of: clusterview.SeriesBytesIn, Cluster: true},
			{Of: clusterview.SeriesBytesOut, Cluster: true},
			{Of: clusterview.SeriesLag, Cluster: true},
		}, view.BytesIn, view.BytesOut, view.Lag)
		slowestGroups(v)
		busiestTopics(v)
	}
	if v.Examined != "" {
		v.Leading.Details = append(v.Leading.Details, v.Examined)
	}
	eventsTable(v)
	return nil
}

// setHealthHeadline sets the page's headline to the health of the cluster.
func setHealthHeadline(v *request, c health.Cluster, r health.Result) {
	const healthyText = "brokers are responding, every partition has a leader, and all replicas are in sync"
	first, bad := health.MostSevere(r.Findings)
	if !bad {
		isGap := func(f health.Finding) bool { return f.ID == health.FindingIDNotChecked }
		if r.Succeeded() && !slices.ContainsFunc(r.Findings, isGap) {
			v.SetHeadline(page.ToneGood, "Healthy: all "+healthyText+".")
		} else {
			v.SetHeadline(page.ToneInfo, "All "+healthyText+", but some health checks have not run or could not be completed.")
		}
		return
	}
	v.SetHeadline(tones[first.Severity], cmp.Or(health.SummarizeOutages(c, v.firstLeaderlessPartition(), time.Now()), findingHeadline(first)))
	switch { // scripts match these notes in exports
	case v.ExportFormat() == "":
	case first.Severity == health.Critical:
		v.AddNote(page.ToneBad, "Critical: data or service is at risk now. See the findings.")
	default:
		v.AddNote(page.ToneWarn, "Degraded: the cluster needs attention. See the findings.")
	}
}

// firstLeaderlessPartition names a partition without a leader. It prefers a partition of a topic
// that is not internal.
func (v *request) firstLeaderlessPartition() (name string) {
	for _, t := range v.view.Topics {
		if t.Leaderless == 0 || !v.seesTopic(t.Name) {
			continue
		}
		isLeaderless := func(p clusterview.Partition) bool { return p.Leader == metadata.NoBroker }
		name = fmt.Sprint(t.Name, "/", slices.IndexFunc(v.view.Partitions(t.Name), isLeaderless))
		if !t.Internal {
			break
		}
	}
	return name
}

func showAsExcerpt(t *page.Table, all, empty string) { t.Half, t.All, t.Empty = true, all, empty }

func emptyGroupsText(v *request, sentence string) string {
	if v.view.GroupsComplete && v.view.UnmeasuredGroups > 0 {
		return sentence + " The lag of some groups was not measured, because the cluster has too many groups."
	}
	if v.view.GroupsComplete {
		return sentence
	}
	return "Some groups could not be listed: a group coordinator is loading or cannot be reached."
}

// setGroupHeadline highlights a lagging group at the top of the page. It replaces a headline that
// reports no problem, and is added below any other headline.
func setGroupHeadline(v *request, g clusterview.Group) {
	behind := fmt.Sprintf("%s is %s behind.", page.Truncate(g.ID, 200), page.DisplayText(page.Millis(g.TimeLagMs)))
	if g.TimeLagMs <= 0 {
		behind = page.Truncate(g.ID, 200) + " needs attention."
	}
	if v.Leading.Tone == page.ToneGood {
		v.SetHeadline(page.ToneWarn, "The brokers are healthy, but group "+behind, groupSentence(v, g).Text)
	} else if v.Leading.Tone == page.ToneInfo {
		v.SetHeadline(page.ToneWarn, "The group "+behind, groupSentence(v, g).Text, v.Leading.Text)
	} else {
		v.Leading.Details = append(v.Leading.Details, "The group "+behind)
	}
}

func groupSentence(v *request, g clusterview.Group) health.Diagnosis {
	return health.DiagnoseGroup(v.visibleProgress(g))[0]
}

func slowestGroups(v *request) {
	var groups []*clusterview.Group
	for i := range v.view.Groups {
		if g := &v.view.Groups[i]; g.Lag != 0 && v.may(acl.Describe, acl.Group, g.ID) {
			if part, whole := v.withVisibleTopics(*g); !whole {
				g = new(part)
			}
			if g.Progress.LeftOut && g.Members == 0 {
				continue
			}
			if g.Lag != 0 && (g.TimeLagMs != 0 || !health.IsCaughtUp(v.visibleProgress(*g))) {
				groups = append(groups, g)
			}
		}
	}
	slices.SortFunc(groups, func(a, b *clusterview.Group) int { // compared as unsigned, unknown lags sort first
		if order := cmp.Or(cmp.Compare(uint64(b.TimeLagMs), uint64(a.TimeLagMs)), cmp.Compare(b.Lag, a.Lag)); order != 0 {
			return order
		}
		return strings.Compare(a.ID, b.ID)
	})
	for i, g := range groups {
		warned := i < excerptRows && groupSentence(v, *g).Severity == health.Warning
		if warned || g.Members > 0 && g.TimeLagMs >= highTimeLag {
			setGroupHeadline(v, *g)
			break
		}
	}
	groups = groups[:min(len(groups), excerptRows)]
	var most clusterview.Count
	for _, g := range groups {
		most = max(most, g.Lag)
	}
	var rows [][]any
	for _, g := range groups {
		behind := toneIf(g.TimeLagMs >= highTimeLag, page.ToneWarn, page.Millis(g.TimeLagMs))
		name := page.ValueWithHint{Value: groupLink(g.ID), Hint: groupSentence(v, *g).Text}
		rows = append(rows, []any{name, page.BarGauge{Value: g.Lag, Of: int64(most)}, behind})
	}
	empty := emptyGroupsText(v, "No consumer group is lagging.")
	showAsExcerpt(v.AddTable("Slowest groups", "Group, Lag, Time lag", rows), "/groups?groups.sort=-time_lag", empty)
}

func busiestTopics(v *request) {
	var topics []*clusterview.Topic
	for i, t := range v.view.Topics {
		if !t.Internal && v.seesTopic(t.Name) {
			topics = append(topics, &v.view.Topics[i])
		}
	}
	slices.SortStableFunc(topics, func(a, b *clusterview.Topic) int {
		return cmp.Or(cmp.Compare(b.BytesIn, a.BytesIn), cmp.Compare(b.BytesOut, a.BytesOut), cmp.Compare(b.Size, a.Size))
	})
	var rows [][]any
	for _, t := range topics[:min(len(topics), excerptRows)] {
		in := page.BarGauge{Value: page.Rate(t.BytesIn), Of: int64(topics[0].BytesIn)}
		rows = append(rows, []any{topicLink(t.Name), in, page.Rate(t.BytesOut), page.Bytes(t.Size)})
	}
	t := v.AddTable("Busiest topics", "Topic, In, Out, Size", rows)
	showAsExcerpt(t, "/topics?topics.sort=-in", "No topics are visible to you.")
}

// findListener returns this broker's first listener whose protocol begins with prefix, and the
// addresses that the brokers have on it.
func findListener(v *request, prefix string) (protocol, addresses string) {
	self, ok := v.Image().Broker(metadata.BrokerID(v.ID))
	if !ok {
		return "", ""
	}
	i := slices.IndexFunc(self.Endpoints, func(e metadata.Endpoint) bool { return strings.HasPrefix(e.Security, prefix) })
	if i < 0 {
		return "", ""
	}
	var all []string
	for _, b := range v.Image().Brokers() {
		for _, e := range b.Endpoints {
			if e.Name == self.Endpoints[i].Name && len(all) < 3 {
				all = append(all, address(e))
			}
		}
	}
	return self.Endpoints[i].Security, strings.Join(all, ",")
}

// showGettingStarted shows how to create a topic and connect a client. A cluster without topics
// shows this in place of the charts.
func showGettingStarted(v *request) {
	if v.Leading.Tone == page.ToneGood && v.ExportFormat() == "" {
		v.SetHeadline(page.ToneGood, "The cluster is ready and has no topics yet. Create a topic, or connect a client.")
	} else if v.ExportFormat() == "" {
		v.Leading.Details = append(v.Leading.Details, "The cluster has no topics yet. Create a topic, or connect a client.")
	}
	createTopicForm(v)
	showConnectInstructions(v)
}

func (v *request) hasNoTopics() bool {
	return !slices.ContainsFunc(v.view.Topics, func(t clusterview.Topic) bool { return !t.Internal })
}

func showConnectInstructions(v *request) {
	protocol, addresses := findListener(v, "")
	first, _, _ := strings.Cut(addresses, ",")
	target := humanize.ShellQuote(first)
	if protocol == "PLAINTEXT" {
		target += " --profile -" // a profile would add its TLS and credentials
	}
	shell := v.AddCodeBlock("Produce and consume", strings.ReplaceAll("kctl topic create hello -b ADDR\n"+
		"echo 'first record' | kctl produce hello -b ADDR\n"+
		"kctl consume hello --start start --num 1 -b ADDR", "ADDR", target))
	shell.Half, shell.Help = true, "Run these commands in a shell. The record then appears under Topics."
	client := v.AddCodeBlock("Connect a client", "bootstrap.servers="+addresses+"\nsecurity.protocol="+protocol)
	client.Half, client.Help = true, "Any Kafka client works without changes."
	if protocol != "PLAINTEXT" {
		shell.Help = "This listener requires authentication or TLS. See `kctl profile --help` for how to configure kctl."
	}
}
