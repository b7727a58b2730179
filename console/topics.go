package console

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/readmodel"
	"github.com/karstlog/karst/security/acl"
)

func healthBadge(h readmodel.Health) page.Badge {
	switch {
	case h.Leaderless > 0:
		return badge(page.Bad, "leaderless")
	case h.UnderMinISR > 0:
		return badge(page.Bad, "under min ISR")
	case h.UnderReplicated > 0:
		return badge(page.Warn, "under-replicated")
	case h.Moving > 0:
		return badge(page.Info, "moving")
	}
	return badge(page.Good, "healthy")
}

func topicsPage(v *visit) error {
	noteMissingGroups(v)
	internal := v.param("internal") != ""
	v.Tab, v.Tabs = "Application", []page.Link{link("Application", "/topics"), link("Internal", "/topics?internal=1")}
	if internal {
		v.Tab = "Internal"
	}
	var rows [][]any
	for _, t := range v.view.Topics {
		if t.Internal != internal || !v.seesTopic(t.Name) {
			continue
		}
		var slowest, lag any = "", nil
		for _, g := range t.Groups {
			if v.may(acl.Describe, acl.Group, g.Group) {
				slowest, lag = groupLink(g.Group), g.Lag
				break
			}
		}
		rows = append(rows, []any{
			topicLink(t.Name), healthBadge(t.Health), t.Partitions, t.ReplicationFactor, t.Records, page.Bytes(t.Size),
			page.Rate(t.BytesIn), page.Rate(t.BytesOut), slowest, lag,
		})
	}
	v.Table("Topics", "Topic, Health, Partitions, Replicas, Records, Size, In, Out, Slowest group, Lag", rows)
	v.action(page.Form{Title: "Create topic", Fields: []page.Field{
		{Name: "topic", Label: "Name"},
		{Name: "partitions", Label: "Partitions", Hint: "default"},
		{Name: "replicas", Label: "Replicas", Hint: "default"},
		{Name: "settings", Label: "Settings, one per line", Type: "textarea", Hint: "cleanup.policy=compact"},
	}}, func() error { return createTopic(v) })
	return nil
}

func createTopic(v *visit) error {
	partitions, badPartitions := number[int32]("Partitions", v.input("partitions"))
	replicas, badReplicas := number[int16]("Replicas", v.input("replicas"))
	settings, badSettings := pairs(v.input("settings"))
	if err := cmp.Or(badPartitions, badReplicas, badSettings); err != nil {
		return err
	}
	t := kmsg.CreateTopicsRequestTopic{NumPartitions: partitions, ReplicationFactor: replicas}
	for _, s := range settings {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: s[0], Value: &s[1]})
	}
	return createAs(v, t)
}

// createAs creates a topic under the name in the form.
func createAs(v *visit, t kmsg.CreateTopicsRequestTopic) error {
	t.Topic = strings.TrimSpace(v.input("topic"))
	return refused(ops.AllTopics(v.ops().CreateTopics(v.ctx, false, t)))
}

func topicTab(tab string, show func(*visit, *metadata.Topic) error) func(*visit) error {
	return func(v *visit) error {
		name := v.param("name")
		if err := v.require(acl.Describe, acl.Topic, name); err != nil {
			return err
		}
		t, ok := v.Image().Topic(name)
		if !ok {
			return refuse(http.StatusNotFound, "There is no topic %q.", name)
		}
		v.Title, v.Tab, v.Tabs = name, tab, []page.Link{link("Overview", named("/topic", name))}
		for _, other := range []string{"Messages", "Producers", "Settings"} {
			v.Tabs = append(v.Tabs, link(other, named("/topic/"+strings.ToLower(other), name)))
		}
		return show(v, t)
	}
}

func topicPage(v *visit, topic *metadata.Topic) error {
	t, ok := v.view.Topic(topic.Name)
	if !ok {
		v.Note(page.Info, "This topic is new and has not been measured yet. Reload in a moment.")
		return nil
	}
	noteMissingGroups(v)
	v.Tile("Health", healthBadge(t.Health))
	v.Tile("Partitions", t.Partitions)
	v.Tile("Replicas", t.ReplicationFactor)
	v.Tile("Records", t.Records)
	v.Tile("Size", page.Bytes(t.Size))
	v.Tile("On all disks", page.Bytes(t.DiskSize))
	v.charts([]readmodel.Series{{Of: readmodel.BytesIn, Name: t.Name}, {Of: readmodel.BytesOut, Name: t.Name}}, t.BytesIn, t.BytesOut)
	var partitions, groups [][]any
	for _, p := range v.view.Partitions(t.Name) {
		partitions = append(partitions, []any{
			link(page.ID(p.Index), fmt.Sprint(named("/topic/messages", t.Name), "&partition=", p.Index)), brokerLink(int32(p.Leader)),
			p.Replicas, p.ISR, p.ELR, page.ID(p.Start), page.ID(p.Stable), page.ID(p.HighWatermark), page.Bytes(p.Size),
		})
	}
	for _, g := range t.Groups {
		if v.may(acl.Describe, acl.Group, g.Group) {
			groups = append(groups, []any{groupLink(g.Group), g.Members, g.Lag, page.Millis(g.TimeLagMs)})
		}
	}
	v.Table("Partitions", "Partition, Leader, Replicas, ISR, ELR, Start, Last stable, End, Size", partitions)
	showArchivedTopic(v, t.Name)
	v.Table("Groups", "Group, Members, Lag, Time lag", groups)
	return nil
}

func producersPage(v *visit, t *metadata.Topic) error {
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
		v.partial(fmt.Errorf("%d of %d partitions have no leader", away, len(t.Partitions)))
	}
	var rows [][]any
	for _, p := range producersOf(v, set) {
		rows = append(rows, []any{
			page.ID(p.Partition), page.ID(p.ProducerID), page.ID(p.ProducerEpoch), optional(int64(p.LastSequence)),
			optional(p.CurrentTxnStartOffset), time.UnixMilli(p.LastTimestamp),
		})
	}
	v.Table("Producers", "Partition, Producer, Epoch, Sequence, Open transaction at, Last write", rows)
	return nil
}

// producersOf returns the producers of the partitions whose leaders answer.
func producersOf(v *visit, set kadm.TopicsSet) []kadm.DescribedProducer {
	ctx, cancel := v.briefly()
	defer cancel()
	producers, err := v.ops().Producers(ctx, set)
	v.partial(err)
	return producers
}

func cloneTopic(v *visit, t *metadata.Topic) error {
	rows, err := v.ops().ConfigRows(v.ctx, ops.TopicResource(t.Name), nil)
	if err != nil {
		return refused(err)
	}
	clone := kmsg.CreateTopicsRequestTopic{
		NumPartitions: int32(len(t.Partitions)), ReplicationFactor: int16(len(copyOf(&t.Partitions[0]).From)),
	}
	for _, r := range ops.ChangedOnly(rows) {
		if r.Key != partitionops.LeaderReplicas && r.Key != partitionops.FollowerReplicas {
			clone.Configs = append(clone.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: r.Key, Value: r.Value})
		}
	}
	v.redirect = "/topics?done=1"
	return createAs(v, clone)
}

func topicSettingsPage(v *visit, t *metadata.Topic) error {
	settingForm(v, "", ops.TopicResource(t.Name))
	v.action(page.Form{
		Title: "Add partitions", Help: "Keys will map to other partitions. Partitions cannot be removed.",
		Fields: []page.Field{{Name: "total", Label: "New total", Hint: fmt.Sprint("now ", len(t.Partitions))}},
	}, func() error {
		total, err := requiredNumber[int32]("New total", v.input("total"))
		if err != nil {
			return err
		}
		grown := kmsg.CreatePartitionsRequestTopic{Topic: t.Name, Count: total}
		return refused(ops.AllTopics(v.ops().AddPartitions(v.ctx, false, grown)))
	})
	v.action(page.Form{
		Title: "Clone topic", Help: "Creates an empty topic with the same settings and numbers of partitions and replicas.",
		Fields: []page.Field{{Name: "topic", Label: "New name"}},
	}, func() error { return cloneTopic(v, t) })
	v.destructive(page.Form{Title: "Delete records", Help: "This cannot be undone.", Fields: []page.Field{
		{Name: "partition", Label: "Partition"}, {Name: "before", Label: "Before offset"},
	}}, t.Name, func() error {
		partition, badPartition := requiredNumber[int32]("Partition", v.input("partition"))
		before, badOffset := requiredNumber[int64]("Offset", v.input("before"))
		if err := cmp.Or(badPartition, badOffset); err != nil {
			return err
		}
		var offsets kadm.Offsets
		offsets.AddOffset(t.Name, partition, before, -1)
		trimmed, err := v.ops().DeleteRecords(v.ctx, offsets)
		return refused(cmp.Or(err, trimmed[ops.TopicPartition{Topic: t.Name, Partition: partition}].Err))
	})
	v.destructive(page.Form{Title: "Delete topic", Help: "All its records are deleted. This cannot be undone."}, t.Name, func() error {
		v.redirect = "/topics?done=1"
		return refused(ops.AllTopics(v.ops().DeleteTopics(v.ctx, t.Name)))
	})
	if v.redirect != "" {
		return nil
	}
	described, err := v.admin.DescribeTopicConfigs(v.ctx, t.Name)
	return cmp.Or(err, settingsTable(v, described))
}
