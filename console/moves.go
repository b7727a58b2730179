package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/partitionops"
	"github.com/karstlog/karst/security/acl"
)

func movesPage(v *visit) error {
	movesTabs(v, "Running")
	noteBalance(v)
	if v.view.NotPreferred > 0 {
		v.Note(page.Info, "Leadership returns to a preferred leader only after that replica has caught up with the "+
			"current leader. Run `kctl partition elect --all` to try now, and to see the reason for each failure.")
	}
	var rows [][]any
	for topic, p := range v.visiblePartitions() {
		if len(p.Adding)+len(p.Removing) > 0 {
			rows = append(rows, []any{topicLink(topic), page.ID(p.Index), p.Replicas, p.Adding, p.Removing, p.ISR, page.Bytes(p.Size)})
		}
	}
	v.Tile("Moving partitions", v.view.Moving)
	v.Tile("Not on the preferred leader", v.view.NotPreferred)
	v.Table("Running moves", "Topic, Partition, Replicas, Adding, Removing, ISR, Size", rows)
	which := []page.Field{{Name: "topic", Label: "Topic"}, {Name: "partition", Label: "Partition"}}
	v.action(page.Form{
		Title: "Move partition", Help: "List all brokers that should hold a replica. The first broker becomes the " +
			"preferred leader.",
		Fields: append(which, page.Field{Name: "brokers", Label: "Brokers", Hint: "1, 2, 3"}),
	}, func() (ops.Change, error) { return movePartition(v) })
	v.action(page.Form{Title: "Cancel move", Fields: which}, func() (ops.Change, error) {
		partition, err := requiredNumber[int32]("Partition", v.input("partition"))
		if err != nil {
			return ops.Change{}, err
		}
		only := map[string][]int32{strings.TrimSpace(v.input("topic")): {partition}}
		_, ch, err := partitionops.Cancellation(v.ctx, v.ops(), only)
		return ch, err
	})
	throttleForms(v)
	v.Command = "kctl partition rebalance"
	return nil
}

func movePartition(v *visit) (ch ops.Change, err error) {
	want := partitionops.ReassignmentPartition{Topic: strings.TrimSpace(v.input("topic"))}
	want.Partition, err = requiredNumber[int32]("Partition", v.input("partition"))
	for text := range strings.SplitSeq(v.input("brokers"), ",") {
		id, badID := requiredNumber[int32]("Brokers", text)
		if err := cmp.Or(err, badID); err != nil {
			return ch, err
		}
		want.Replicas = append(want.Replicas, id)
	}
	file := partitionops.ReassignmentFile{Partitions: []partitionops.ReassignmentPartition{want}}
	plan, err := partitionops.PlanExact(v.ctx, v.ops(), file.Plan())
	if len(plan.Moves) == 0 {
		return ch, err
	}
	ch = plan.Change(v.ops(), 0, nil)
	ch.Apply, ch.Confirm = throttleNewMove(v, plan.Moves[0]).Then(ch.Apply), nil // the page shows the move run
	return ch, nil
}

// throttleNewMove returns the step that puts a move under the rate of "Set throttle", if one is set.
func throttleNewMove(v *visit, move partitionops.ReplicaMove) ops.Step {
	if v.throttleRate() < 0 || len(move.Moved()) == 0 {
		return nil
	}
	copies := partitionops.Copies{}
	copies.Add(move)
	return func(context.Context) error {
		err := addThrottledReplicas(v, move.Topic, copies)
		return fault.About("nothing was moved, because the throttle could not be set", err)
	}
}

// copyBrokersOf returns the brokers that already have a partition (From), and those to which a
// running move copies it (To).
func copyBrokersOf(p *metadata.Partition) (c partitionops.Copy) {
	for _, id := range p.Replicas {
		if slices.Contains(p.Adding, id) {
			c.To = append(c.To, int32(id))
		} else {
			c.From = append(c.From, int32(id))
		}
	}
	return c
}

// largeTopic is the number of partitions from which a list of throttled replicas can be too long for
// a config value. The console then sets the list to *, so it also removes a * from such a topic. On a
// smaller topic a * is the operator's own setting, and stays.
const largeTopic = 500

func (v *visit) isLargeTopic(name string) bool {
	t, ok := v.Image().Topic(name)
	return ok && len(t.Partitions) >= largeTopic
}

// addThrottledReplicas adds to a topic's lists of throttled replicas. A list that is * covers them
// already.
func addThrottledReplicas(v *visit, topic string, copies partitionops.Copies) error {
	var changes []ops.Alteration
	for _, change := range copies.Lists(kmsg.IncrementalAlterConfigOpAppend) {
		switch current := v.topicSetting(topic, change.Key); {
		case current == partitionops.AllReplicas:
		case v.isLargeTopic(topic):
			changes = append(changes, partitionops.WidenIfTooLong(change, current))
		default:
			changes = append(changes, change)
		}
	}
	if len(changes) > 0 && !v.seesTopic(topic) {
		return refuse(http.StatusForbidden, "You do not have the Describe permission on the topic.")
	}
	return v.alter(changes)
}

// throttleRate returns the replication throttle that is set as the default of all brokers, or
// -1 if none is set.
func (v *visit) throttleRate() int64 {
	defaults := v.Image().Configs(metadata.Resource{Type: metadata.ResourceBroker})
	rate, _ := parseNumber[int64](partitionops.LeaderRate, defaults[partitionops.LeaderRate]) // validated when set
	return rate
}

func (v *visit) topicSetting(topic, name string) string {
	return v.Image().Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})[name]
}

func throttleForms(v *visit) {
	if rate := v.throttleRate(); rate >= 0 && v.may(acl.DescribeConfigs, acl.Cluster, acl.ClusterName) {
		v.Tile("Throttle", page.Rate(rate))
		if v.view.Moving == 0 {
			v.Note(page.Warn, "No reassignments are in progress. Remove the throttle when you are done, because it "+
				"also slows down replica recovery.")
		}
	}
	v.action(page.Form{
		Title: "Set throttle", Help: "Limits the replication rate of running reassignments and of new reassignments " +
			"started from this page. A rate set on an individual broker takes precedence.",
		Fields: []page.Field{{Name: "rate", Label: "MiB/s per broker"}},
	}, func() (ops.Change, error) {
		return ops.Change{
			Apply: func(context.Context) error { return setThrottle(v) }, Confirm: v.ops().WaitForMetadata,
		}, nil
	})
	v.action(page.Form{
		Title: "Remove throttle",
		Help: fmt.Sprintf("Removes the cluster-wide throttle rate and the topics' throttled replica lists. "+
			"The console uses \"*\" (all replicas) only for topics with %d or more partitions, so on a smaller "+
			"topic, \"*\" is treated as a manual setting and is kept.", largeTopic),
	}, func() (ops.Change, error) {
		return ops.Change{
			Apply: func(context.Context) error { return removeThrottle(v) }, Confirm: v.ops().WaitForMetadata,
		}, nil
	})
}

func setThrottle(v *visit) error {
	mib, err := requiredNumber[int32]("MiB/s", v.input("rate"))
	if mib == 0 {
		return cmp.Or(err, invalid("A rate of 0 would stall the reassignments. Use Remove throttle or Cancel move instead."))
	}
	if err := v.alter(partitionops.Rates(ops.BrokerDefaults(), int64(mib)<<20)); err != nil {
		return err
	}
	for t := range v.Image().Topics() {
		copies := partitionops.Copies{}
		for i := range t.Partitions {
			if c := copyBrokersOf(&t.Partitions[i]); len(c.To) > 0 {
				copies[ops.TopicPartition{Topic: t.Name, Partition: int32(i)}] = c
			}
		}
		switch failure := addThrottledReplicas(v, t.Name, copies); {
		case failure == nil || err != nil:
		case v.seesTopic(t.Name):
			err = fmt.Errorf("topic %s is being reassigned without the throttle: %w", t.Name, failure)
		default:
			err = refuse(http.StatusForbidden, "Some topics are being reassigned without the throttle, because you "+
				"do not have the Describe permission on them.")
		}
	}
	return err
}

func removeThrottle(v *visit) error {
	if err := v.alter(ops.BrokerDefaults().Unset(partitionops.LeaderRate, partitionops.FollowerRate)); err != nil {
		return err
	}
	var changes []ops.Alteration
	for t := range v.Image().Topics() {
		for _, name := range []string{partitionops.LeaderReplicas, partitionops.FollowerReplicas} {
			list := v.topicSetting(t.Name, name)
			if list != "" && (list != partitionops.AllReplicas || v.isLargeTopic(t.Name)) && v.seesTopic(t.Name) {
				changes = append(changes, ops.TopicResource(t.Name).Unset(name)...)
			}
		}
	}
	return v.alter(changes)
}
