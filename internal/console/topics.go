package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// healthCell shows the worst known state of a topic, given the findings about it.
func healthCell(v *request, t *clusterview.Topic, r health.Result, found []health.Finding) any {
	state := replicationBadge(v, t)
	switch worst, bad := health.MostSevere(found); {
	case v.view.Controller < 0, state.Tone == page.ToneBad, state.Tone == page.ToneWarn && worst.Severity != health.Critical:
	case bad:
		return badge(tones[worst.Severity], worst.ID)
	case state.Tone != page.ToneGood:
	case !v.mayDescribeCluster(): // this user sees no findings; exports keep "healthy"
		return page.DisplayValue{As: badge(page.ToneGood, "in sync"), Export: state.Text}
	case !r.TopicWasChecked(t.Name):
		return page.DisplayValue{As: badge(page.ToneInfo, "not checked"), Export: "unknown"}
	}
	return state
}

// replicationBadge returns a topic's health according to the metadata alone.
func replicationBadge(v *request, t *clusterview.Topic) page.Badge {
	switch h := t.Health; {
	case h.Leaderless > 0:
		return badge(page.ToneBad, "leaderless")
	case v.view.Controller < 0 || !t.DiskSize.Known(): // the metadata may be out of date
		return badge(page.ToneWarn, "unknown")
	case h.UnderMinISR > 0:
		return badge(page.ToneBad, "under min ISR")
	case h.UnderReplicated > 0:
		return badge(page.ToneWarn, "under-replicated")
	case h.Moving > 0:
		return badge(page.ToneInfo, "moving")
	}
	return badge(page.ToneGood, "healthy")
}

func topicsPage(v *request) error {
	noteMissingGroups(v)
	internal := v.param("internal") != ""
	topicsTabs(v, "Application")
	if internal {
		v.Tab = "Internal"
	}
	r := v.healthResult()
	found := findingsByTopic(r)
	var rows [][]any
	for _, t := range v.view.Topics {
		if t.Internal != internal || !v.seesTopic(t.Name) {
			continue
		}
		var slowest, lag any = "", nil
		if !v.view.GroupsComplete {
			lag = clusterview.UnknownCount
		}
		for _, g := range t.Groups {
			if v.may(acl.Describe, acl.Group, g.Group) {
				slowest, lag = groupLink(g.Group), toneIf(g.TimeLagMs >= highTimeLag, page.ToneWarn, g.Lag)
				break
			}
		}
		rows = append(rows, []any{
			topicCell(v, t.Name), healthCell(v, &t, r, found[t.Name]), t.Partitions, t.ReplicationFactor, t.Records,
			page.Bytes(t.Size), page.Rate(t.BytesIn), page.Rate(t.BytesOut), slowest, lag,
			clusterview.UnknownCount, clusterview.UnknownCount, // see topicsTable
		})
	}
	topicsTable(v, rows).Empty = "No topics yet."
	createTopicForm(v)
	if v.hasNoTopics() && v.mayDescribeCluster() {
		showConnectInstructions(v)
	}
	return nil
}

// topicCell links a topic, and marks it if a mirror or a restore keeps it read-only.
func topicCell(v *request, name string) any {
	if t, ok := v.Image().Topic(name); ok {
		if c := metadata.IngestOf(t); c != nil {
			return page.ValueWithHint{Value: topicLink(name), Hint: "read-only: " + c.Owner}
		}
	}
	return topicLink(name)
}

func topicTab(tab string, show func(*request, *metadata.Topic) error) func(*request) error {
	return func(v *request) error {
		name := v.param("name")
		if err := v.require(acl.Describe, acl.Topic, name); err != nil {
			return err
		}
		t, ok := v.Image().Topic(name)
		if !ok {
			return httpErrorf(http.StatusNotFound, "Topic %q does not exist.", name)
		}
		v.Title, v.Tab, v.Tabs = name, tab, []page.Link{link("Overview", urlByName("/topic", name))}
		v.Tabs = append(v.Tabs, link("Records", urlByName("/topic/messages", name)))
		for _, other := range []string{"Producers", "Settings"} {
			v.Tabs = append(v.Tabs, link(other, urlByName("/topic/"+strings.ToLower(other), name)))
		}
		v.Subject = t.ID.String()
		if c := metadata.IngestOf(t); c != nil {
			v.AddNote(page.ToneInfo, fmt.Sprintf("The %v.", &metadata.IngestingError{Topic: name, Ingest: *c}))
		}
		return show(v, t)
	}
}

func topicPage(v *request, topic *metadata.Topic) error {
	topicConfig := v.localSettings(ops.TopicResource(topic.Name), retentionTime, retentionSize, cleanupPolicy, minInSync)
	retentionForm(v, topic.Name, topicConfig)
	topicForms(v, topic)
	if v.redirect != "" {
		return nil
	}
	t, ok := v.view.Topic(topic.Name)
	if !ok {
		v.AddNote(page.ToneInfo, "This topic is new, and its statistics are not available yet.")
		return nil
	}
	noteMissingGroups(v)
	setUnhealthyTopicHeadline(v, t)
	r := v.healthResult()
	found := findingsByTopic(r)[t.Name]
	v.AddTile("Health", healthCell(v, t, r, found))
	m, mt, mirrored := metadata.MirrorsOf(v.Image()).ForTopic(topic)
	if mirrored && mt.State != metadata.MirrorStateStopped && v.mayDescribeCluster() {
		tile := page.ValueWithHint{Value: mirrorLink(m.Name, m.Name)}
		if mt.State == metadata.MirrorStatePaused {
			tile.Hint = "paused"
		}
		v.AddTile("Mirror", tile)
	}
	v.AddTile("Partitions", t.Partitions)
	replicas := page.ValueWithHint{Value: t.ReplicationFactor}
	if minimum, known := topicConfig[minInSync]; known {
		replicas.Hint = "min. in sync: " + minimum
	}
	v.AddTile("Replicas", replicas)
	v.AddTile("Records", t.Records)
	v.AddTile("Size", page.Bytes(t.Size))
	v.AddTile("On all disks", totalSizeCell(v, t.DiskSize))
	if len(topicConfig) > 0 {
		v.AddTile("Retention", retention(ops.TopicResource(t.Name), topicConfig))
	}
	v.addCharts([]clusterview.Series{{Of: clusterview.SeriesBytesIn, Name: t.Name}, {Of: clusterview.SeriesBytesOut, Name: t.Name}},
		t.BytesIn, t.BytesOut)
	partitionsTable(v, t.Name)
	var groups [][]any
	for _, g := range t.Groups {
		if v.may(acl.Describe, acl.Group, g.Group) {
			behind := toneIf(g.TimeLagMs >= highTimeLag, page.ToneWarn, page.Millis(g.TimeLagMs))
			groups = append(groups, []any{groupLink(g.Group), g.Members, g.Lag, behind})
		}
	}
	v.AddTable("Groups", "Group, Members, Lag, Time lag", groups).Empty = emptyGroupsText(v, "No consumer groups were found for this topic.")
	showArchivedTopic(v, t.Name)
	showSomeFindings(v, append(found, slices.DeleteFunc(r.Findings, func(f health.Finding) bool {
		return r.TopicWasChecked(t.Name) || !f.IsAboutMissingInput(health.SnapshotTopics|health.SnapshotLogs|health.SnapshotTransactions)
	})...))
	return nil
}

// setUnhealthyTopicHeadline sets the headline of a topic's page if the topic is unhealthy. The
// headline names only brokers that have replicas of the topic.
func setUnhealthyTopicHeadline(v *request, t *clusterview.Topic) {
	state := replicationBadge(v, t)
	if state.Tone != page.ToneBad && state.Tone != page.ToneWarn {
		return
	}
	if v.view.Controller < 0 {
		state.Tone = page.ToneBad
	}
	c, offline, holds := v.healthCluster(), "", map[metadata.BrokerID]bool{}
	for _, p := range slices.Backward(v.view.Partitions(t.Name)) {
		for _, id := range p.Replicas {
			holds[id] = true
		}
		if p.Leader == metadata.NoBroker {
			offline = fmt.Sprint(t.Name, "/", p.Index)
		}
	}
	c.Brokers = slices.DeleteFunc(c.Brokers, func(b kctlmsg.Broker) bool { return !holds[metadata.BrokerID(b.ID)] })
	c.Partitions = kctlmsg.PartitionCounts{
		Leaderless: t.Leaderless, UnderMinISR: t.UnderMinISR, UnderReplicated: t.UnderReplicated,
	}
	if text := health.SummarizeOutages(c, offline, time.Now()); text != "" {
		v.SetHeadline(state.Tone, text)
	}
}

func leaderOf(v *request, p clusterview.Partition) any {
	if p.Leader == metadata.NoBroker {
		return page.DisplayValue{As: page.ColouredValue{Tone: page.ToneBad, Value: "none"}}
	}
	return toneIf(slices.Contains(v.view.Unreported, int32(p.Leader)), page.ToneBad, brokerLink(int32(p.Leader)))
}

// replicasOf marks the replicas that are not in sync, in words as well as in colour.
func replicasOf(v *request, p clusterview.Partition) page.DisplayValue {
	var list page.CellValues
	for _, id := range p.Replicas {
		b, registered := v.view.Image.Broker(id)
		name := fmt.Sprint("broker ", id)
		switch {
		case !registered || b.Fenced:
			list = append(list, badge(page.ToneBad, name+" down"))
		case slices.Contains(v.view.Unreported, int32(id)):
			list = append(list, badge(page.ToneBad, name+" unresponsive"))
		case slices.Contains(p.Adding, id):
			list = append(list, badge(page.ToneInfo, name+" joining"))
		case !slices.Contains(p.ISR, id):
			list = append(list, badge(page.ToneWarn, name+" out of sync"))
		default:
			list = append(list, badge(page.ToneGood, fmt.Sprint(id)))
		}
	}
	return page.DisplayValue{As: list, Export: p.Replicas}
}

func partitionsTable(v *request, topic string) {
	all := v.view.Partitions(topic)
	var largest int64
	for _, p := range all {
		largest = max(largest, int64(p.Size))
	}
	var rows [][]any
	for _, p := range all {
		rows = append(rows, []any{
			link(page.ID(p.Index), fmt.Sprint(urlByName("/topic/messages", topic), "&partition=", p.Index)), leaderOf(v, p),
			replicasOf(v, p), p.ISR, p.ELR, page.ID(p.Start), toneIf(p.Stable < p.HighWatermark, page.ToneWarn, page.ID(p.Stable)),
			page.ID(p.HighWatermark),
			page.BarGauge{Value: page.Bytes(p.Size), Of: largest},
		})
	}
	t := v.AddTable("Partitions", "Partition, Leader, Replicas, ISR, ELR, Start, Last stable, End, Size", rows)
	t.HideColumns("ISR")
	if !slices.ContainsFunc(all, func(p clusterview.Partition) bool { return len(p.ELR) > 0 }) {
		t.HideColumns("ELR")
	}
}

func producersPage(v *request, t *metadata.Topic) error {
	if err := v.require(acl.Read, acl.Topic, t.Name); err != nil {
		return err
	}
	var set kadm.TopicsSet
	for i, p := range t.Partitions {
		if p.Leader != metadata.NoBroker {
			set.Add(t.Name, int32(i))
		}
	}
	if away := len(t.Partitions) - len(set[t.Name]); away > 0 {
		v.warnIfIncomplete(fmt.Errorf("there is no leader for %d of %d partitions", away, len(t.Partitions)))
	}
	var rows [][]any
	for _, p := range producersOf(v, set) {
		rows = append(rows, []any{
			page.ID(p.Partition), page.ID(p.ProducerID), page.ID(p.ProducerEpoch), offsetCell(int64(p.LastSequence)),
			offsetCell(p.CurrentTxnStartOffset), time.UnixMilli(p.LastTimestamp),
		})
	}
	v.AddTable("Producers", "Partition, Producer, Epoch, Sequence, Open transaction at, Last write", rows).
		Empty = "No idempotent or transactional producer has written to this topic recently."
	producerClientsTable(v, t)
	return nil
}

// producersOf returns the producers of the partitions whose leaders respond.
func producersOf(v *request, set kadm.TopicsSet) []kadm.DescribedProducer {
	ctx, cancel := v.shortContext()
	defer cancel()
	producers, err := v.ops().Producers(ctx, set)
	v.warnIfIncomplete(err)
	return producers
}

func topicSettingsPage(v *request, t *metadata.Topic) error {
	settingForm(v, "", ops.TopicResource(t.Name))
	topicForms(v, t)
	if v.redirect != "" {
		return nil
	}
	described, err := v.admin.DescribeTopicConfigs(v.ctx, t.Name)
	return cmp.Or(err, settingsTable(v, ops.TopicResource(t.Name), described))
}
