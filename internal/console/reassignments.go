package console

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/humanize"
)

const exampleThrottle = "50MiB/s"

func reassignmentsPage(v *request) error {
	reassignmentTabs(v, "Running")
	noteBalance(v)
	if v.view.NotPreferred > 0 {
		v.AddNote(page.ToneInfo, "Some partitions are not on their preferred leader. Leadership returns automatically when "+
			"that broker has caught up and is not draining, unless auto.leader.rebalance.enable is false. If it does "+
			"not return, run `kctl partition elect --all`, which shows the reason for each failure.")
	}
	which := []page.Field{{Name: "topic", Label: "Topic"}, {Name: "partition", Label: "Partition"}}
	v.addAction(page.Form{
		Title: "Move partition", Help: "List all brokers that should hold a replica. The first broker becomes the " +
			"preferred leader.",
		Fields: append(which, page.Field{Name: "brokers", Label: "Brokers", Hint: "1, 2, 3"},
			page.Field{Name: "throttle", Label: "Throttle per broker", Hint: "none, or a rate such as " + exampleThrottle}),
	}, func() (ops.Change, error) { return reassignPartition(v) })
	v.addAction(page.Form{Title: "Cancel move", Fields: which}, func() (ops.Change, error) {
		partition, err := requiredNumber[int32]("Partition", v.input("partition"))
		if err != nil {
			return ops.Change{}, err
		}
		tp := ops.TopicPartition{Topic: strings.TrimSpace(v.input("topic")), Partition: partition}
		v.setSuccessMessage("The reassignment of %s was cancelled.", tp)
		_, ch, err := partitionops.PlanCancelReassignments(v.ctx, v.ops(), map[string][]int32{tp.Topic: {partition}})
		return ch, err
	})
	throttleForms(v)
	if v.redirect == "" {
		showRunningReassignments(v)
	}
	v.Command = "kctl partition reassign --status"
	return nil
}

func showRunningReassignments(v *request) {
	var moves []partitionops.PartitionReassignment
	var rows [][]any
	for topic, p := range v.visiblePartitions() {
		if controller.IsReassigning(p.Partition) {
			moves = append(moves, partitionops.PartitionReassignment{
				Topic: topic, Partition: p.Index, To: controller.TargetReplicas(p.Partition),
				From: partitionops.ExcludeBrokers(brokerIDs(p.Replicas), brokerIDs(p.Adding)),
			})
			rows = append(rows, []any{
				topicLink(topic), page.ID(p.Index), p.Replicas, p.Adding, p.Removing, p.ISR, page.Bytes(p.Size),
			})
		}
	}
	ctx, cancel := v.shortContext()
	defer cancel()
	progress := v.site.reassignmentMeter.Measure(ctx, v.ops(), moves)
	var stalled []string
	for i, m := range moves {
		p, state := progress[m.TopicPartition], badge(page.ToneInfo, "running")
		if p.Stalled != "" {
			state, stalled = badge(page.ToneBad, "stalled"), append(stalled, fmt.Sprintf("%s: %s.", m, p.Stalled))
		}
		rows[i] = append(rows[i], state, copiedCell(p), rateCell(p), throttleCell(p), page.Millis(p.LeftMs), p.Stalled)
	}
	if len(stalled) > 0 {
		v.SetHeadline(page.ToneBad, fmt.Sprintf("Stalled: %d of %s.", len(stalled), humanize.Count(len(moves), "reassignment")),
			stalled[:min(len(stalled), excerptRows)]...)
	}
	v.AddTile("Moving partitions", v.view.Moving)
	if len(moves) > 0 {
		total := partitionops.TotalProgress(progress)
		if len(stalled) == len(moves) {
			total.Stalled = stalled[0]
		}
		v.AddTile("Copied", copiedCell(total))
		v.AddTile("Rate", rateCell(total))
		v.AddTile("Throttle", throttleCell(total))
		v.AddTile("Time left", page.Millis(total.LeftMs))
	}
	v.AddTile("Not on the preferred leader", v.view.NotPreferred)
	t := v.AddTable("Running moves", "Topic, Partition, Replicas, Adding, Removing, ISR, Size, State, Copied, Rate, "+
		"Throttle, Time left, Stalled", rows)
	t.Empty = "No reassignments are in progress."
	for _, shownElsewhere := range []string{"Size", "Stalled"} {
		t.HideColumns(shownElsewhere)
	}
}

func brokerIDs(ids []metadata.BrokerID) (out []int32) {
	for _, id := range ids {
		out = append(out, int32(id))
	}
	return out
}

func copiedCell(p partitionops.ReassignmentProgress) any {
	if p.Bytes < 0 {
		return page.Bytes(-1)
	}
	return page.ValueWithHint{Value: page.BarGauge{Value: page.Bytes(p.Copied), Of: p.Bytes}, Hint: "of " + humanize.Size(p.Bytes)}
}

func rateCell(p partitionops.ReassignmentProgress) any {
	return page.DisplayValue{As: p.RateText(), Export: p.Rate}
}

func throttleCell(p partitionops.ReassignmentProgress) any {
	return page.DisplayValue{As: partitionops.FormatThrottle(p.Throttle), Export: p.Throttle}
}

func reassignPartition(v *request) (ch ops.Change, _ error) {
	want := partitionops.ReassignmentFileEntry{Topic: strings.TrimSpace(v.input("topic"))}
	throttle, badThrottle := partitionops.ParseThrottle(v.input("throttle"))
	var err error
	want.Partition, err = requiredNumber[int32]("Partition", v.input("partition"))
	for text := range strings.SplitSeq(v.input("brokers"), ",") {
		id, badID := requiredNumber[int32]("Brokers", text)
		if err := cmp.Or(err, badID, badThrottle); err != nil {
			return ch, err
		}
		want.Replicas = append(want.Replicas, id)
	}
	file := partitionops.ReassignmentFile{Partitions: []partitionops.ReassignmentFileEntry{want}}
	plan, err := partitionops.PlanExplicitAssignment(v.ctx, v.ops(), file.ToSpec())
	if len(plan.Reassignments) == 0 {
		return ch, err
	}
	v.setSuccessMessage("The reassignment of %s has started.", plan.Reassignments[0])
	ch = plan.Change(v.ops(), throttle, nil)
	ch.Confirm = nil // the page shows the progress
	return ch, nil
}

func throttleForms(v *request) {
	change := func(throttle int64) (ops.Change, error) {
		moves, ch, err := partitionops.ThrottleChange(v.ctx, v.ops(), throttle)
		v.setSuccessMessage("%s", asSentence(partitionops.DescribeThrottleChange(moves, throttle)))
		return ch, err
	}
	v.addAction(page.Form{
		Title: "Set throttle", Help: "Limits the rate at which each broker sends and fetches data for the running " +
			"reassignments. The throttle ends with them.",
		Fields: []page.Field{{Name: "rate", Label: "Throttle per broker", Hint: exampleThrottle}},
	}, func() (ops.Change, error) {
		if strings.TrimSpace(v.input("rate")) == "" {
			return ops.Change{}, invalid("Enter a rate such as %s.", exampleThrottle)
		}
		throttle, err := partitionops.ParseThrottle(v.input("rate"))
		if err != nil {
			return ops.Change{}, err
		}
		return change(throttle)
	})
	v.addAction(page.Form{Title: "Remove throttle", Help: "Lets the running reassignments copy at full speed."},
		func() (ops.Change, error) { return change(0) })
}
