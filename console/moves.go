package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/security/acl"
)

// A throttle is a rate on the brokers, and lists of replicas on the topics.
const (
	leaderRate       = "leader.replication.throttled.rate"
	followerRate     = "follower.replication.throttled.rate"
	leaderReplicas   = "leader.replication.throttled.replicas"
	followerReplicas = "follower.replication.throttled.replicas"
)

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
		Title: "Move partition", Help: "The first broker becomes the preferred leader.",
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
	throttleForms(v)
	v.Command = "kctl partition rebalance"
	return nil
}

func reassign(v *visit, brokers []int32) error {
	topic := strings.TrimSpace(v.input("topic"))
	partition, err := requiredNumber[int32]("Partition", v.input("partition"))
	if err != nil {
		return err
	}
	list := throttled{}
	if t, ok := v.Image().Topic(topic); ok && int(partition) < len(t.Partitions) && throttleRate(v) >= 0 {
		p := &t.Partitions[partition]
		var adding []metadata.BrokerID
		for _, id := range brokers {
			if !slices.Contains(p.ISR, metadata.BrokerID(id)) {
				adding = append(adding, metadata.BrokerID(id))
			}
		}
		list.add(partition, p.Replicas, adding)
	}
	r, err := v.admin.AlterPartitionAssignments(v.ctx, kadm.AlterPartitionAssignmentsReq{topic: {partition: brokers}})
	if err := cmp.Or(err, explained(r.Error(), r[topic][partition].ErrMessage)); err != nil {
		return err
	}
	return list.apply(v, topic)
}

// throttleRate is the default of all brokers, or -1 without one.
func throttleRate(v *visit) int64 {
	defaults := v.Image().Configs(metadata.Resource{Type: metadata.ResourceBroker})
	rate, _ := number[int64](leaderRate, defaults[leaderRate]) // validated when set
	return rate
}

func topicSetting(v *visit, topic, name string) string {
	return v.Image().Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})[name]
}

func throttleForms(v *visit) {
	if rate := throttleRate(v); rate >= 0 && v.may(acl.DescribeConfigs, acl.Cluster, acl.ClusterName) {
		v.Tile("Throttle", page.Rate(rate))
		if v.view.Moving == 0 {
			v.Note(page.Warn, "Nothing is moving. Remove the throttle when you are done: it also slows replicas that recover.")
		}
	}
	v.action(page.Form{
		Title: "Set throttle", Help: "It limits the running moves and those started here. A broker's own rate takes precedence.",
		Fields: []page.Field{{Name: "rate", Label: "MiB/s per broker"}},
	}, func() error { return setThrottle(v) })
	v.action(page.Form{
		Title: "Remove throttle", Help: "This removes the cluster's rate, and every topic's list of throttled replicas unless it is *.",
	}, func() error { return removeThrottle(v) })
}

func setThrottle(v *visit) error {
	mib, err := requiredNumber[int32]("MiB/s", v.input("rate"))
	if mib == 0 {
		return cmp.Or(err, invalid("A rate of 0 would stop the moves. Use Remove throttle or Cancel move."))
	}
	rate := new(fmt.Sprint(int64(mib) << 20))
	change := []kadm.AlterConfig{{Name: leaderRate, Value: rate}, {Name: followerRate, Value: rate}}
	if err := altered(v.admin.AlterBrokerConfigs(v.ctx, change)); err != nil {
		return err
	}
	for t := range v.Image().Topics() {
		list := throttled{}
		for i, p := range t.Partitions {
			list.add(int32(i), p.Replicas, p.Adding)
		}
		err = cmp.Or(err, list.apply(v, t.Name))
	}
	return err
}

func removeThrottle(v *visit) error {
	change := []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: leaderRate}, {Op: kadm.DeleteConfig, Name: followerRate}}
	err := altered(v.admin.AlterBrokerConfigs(v.ctx, change))
	for _, name := range []string{leaderReplicas, followerReplicas} {
		var topics []string
		for t := range v.Image().Topics() {
			if list := topicSetting(v, t.Name, name); list != "" && list != "*" && v.seesTopic(t.Name) {
				topics = append(topics, t.Name)
			}
		}
		if err == nil && len(topics) > 0 {
			err = altered(v.admin.AlterTopicConfigs(v.ctx, []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: name}}, topics...))
		}
	}
	return err
}

// throttled holds the partition:broker pairs to add to a topic's lists, by setting.
type throttled map[string][]string

func (t throttled) add(partition int32, replicas, adding []metadata.BrokerID) {
	for _, id := range adding {
		t[followerReplicas] = append(t[followerReplicas], fmt.Sprintf("%d:%d", partition, id))
	}
	for _, id := range replicas {
		if len(adding) > 0 && !slices.Contains(adding, id) {
			t[leaderReplicas] = append(t[leaderReplicas], fmt.Sprintf("%d:%d", partition, id))
		}
	}
}

func (t throttled) apply(v *visit, topic string) error {
	var change []kadm.AlterConfig
	for name, pairs := range t {
		if topicSetting(v, topic, name) != "*" {
			change = append(change, kadm.AlterConfig{Op: kadm.AppendConfig, Name: name, Value: new(strings.Join(pairs, ","))})
		}
	}
	if len(change) == 0 {
		return nil
	}
	if !v.seesTopic(topic) {
		return refuse(http.StatusForbidden, "Topics that you may not describe are moving without the throttle.")
	}
	if err := altered(v.admin.AlterTopicConfigs(v.ctx, change, topic)); err != nil {
		return fmt.Errorf("topic %s is moving without the throttle: %w", topic, err)
	}
	return nil
}
