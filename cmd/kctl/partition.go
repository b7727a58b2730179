package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"
)

func partitionCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:  "partition",
		Usage: "list partitions, elect leaders, move replicas between brokers",
		Subcommands: []*cli.Command{
			partitionListCommand(s),
			partitionElectCommand(s),
			partitionReassignCommand(s),
			partitionRebalanceCommand(s),
		},
	}
}

// partitionRow is a partition in a list.
type partitionRow struct {
	topicPartition
	leader, epoch int32
	replicas, isr []int32
	adding        []int32
	removing      []int32
}

func (p partitionRow) preferred() bool { return len(p.replicas) > 0 && p.leader == p.replicas[0] }

func (p partitionRow) moving() bool { return len(p.adding)+len(p.removing) > 0 }

// origin and target are the replicas before and after a running reassignment, during which replicas holds both.
func (p partitionRow) origin() []int32 { return without(p.replicas, p.adding) }
func (p partitionRow) target() []int32 { return without(p.replicas, p.removing) }

func partitionListColumns() []column[partitionRow] {
	list := func(get func(partitionRow) []int32) (func(partitionRow) any, func(partitionRow) string) {
		return func(p partitionRow) any { return notNull(get(p)) }, func(p partitionRow) string { return joinInts(get(p)) }
	}
	cols := []column[partitionRow]{
		{key: "topic", doc: "the topic", value: func(p partitionRow) any { return p.topic }},
		{key: "partition", head: "P", right: true, doc: "the partition", value: func(p partitionRow) any { return p.partition }},
		{key: "leader", right: true, doc: "the broker that leads it, -1 none", value: func(p partitionRow) any { return p.leader }, text: func(p partitionRow) string {
			if p.leader < 0 {
				return "none"
			}
			return fmt.Sprint(p.leader)
		}},
		{key: "leader_epoch", head: "EPOCH", right: true, doc: "how often the leader changed", value: func(p partitionRow) any { return p.epoch }},
	}
	for _, l := range []struct {
		key, doc string
		get      func(partitionRow) []int32
	}{
		{"replicas", "brokers that hold it, the preferred leader first", func(p partitionRow) []int32 { return p.replicas }},
		{"isr", "replicas in sync", func(p partitionRow) []int32 { return p.isr }},
		{"adding", "replicas that a reassignment adds", func(p partitionRow) []int32 { return p.adding }},
		{"removing", "replicas that a reassignment takes away", func(p partitionRow) []int32 { return p.removing }},
	} {
		value, text := list(l.get)
		cols = append(cols, column[partitionRow]{key: l.key, doc: l.doc, value: value, text: text})
	}
	return append(cols, column[partitionRow]{key: "preferred", doc: "whether the preferred leader leads", value: func(p partitionRow) any { return p.preferred() }, wide: true})
}

func partitionListCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list partitions with leader, replicas and what is wrong with them",
		ArgsUsage: "[TOPIC...]",
		Description: describe("",
			"kctl partition list orders",
			"kctl partition list --leaderless",
			"kctl partition list --moving -o json"),
		Flags: flagSet([]cli.Flag{
			&cli.BoolFlag{Name: "leaderless", Usage: "only those without a leader"},
			&cli.BoolFlag{Name: "under-replicated", Usage: "only those with replicas out of sync"},
			&cli.BoolFlag{Name: "not-preferred", Usage: "only those not led by their preferred leader"},
			&cli.BoolFlag{Name: "moving", Usage: "only those that are being reassigned"},
			&cli.BoolFlag{Name: "internal", Usage: "also topics of the brokers themselves"},
		}, outputFlags(), clientFlags()),
		Action: listing(s, partitionListColumns(), func(c *cli.Context) ([]partitionRow, error) {
			l, ctx, hangUp, err := s.reach(c)
			if err != nil {
				return nil, err
			}
			defer hangUp()
			rows, err := l.listedPartitions(ctx, c)
			return slices.DeleteFunc(rows, func(p partitionRow) bool {
				return c.Bool("leaderless") && p.leader >= 0 || c.Bool("under-replicated") && len(p.isr) >= len(p.replicas) ||
					c.Bool("not-preferred") && p.preferred() || c.Bool("moving") && !p.moving()
			}), err
		}),
	}
}

// listedPartitions needs the reassignments only for --moving, so that the list works without a controller.
func (l *link) listedPartitions(ctx context.Context, c *cli.Context) ([]partitionRow, error) {
	if c.Bool("moving") {
		return l.partitionRows(ctx, c.Args().Slice(), c.Bool("internal"))
	}
	topics, err := l.topics(ctx, c.Args().Slice(), "", c.Bool("internal"))
	if err != nil {
		return nil, err
	}
	return withMoves(partitionsIn(topics), l.knownReassignments(ctx)), nil
}

// partitionRows lists the partitions of topics, all when none are named, with the reassignments that run. It asks for those
// first: in the other order, a move that ends in between would leave its old and new replicas looking permanent.
func (l *link) partitionRows(ctx context.Context, names []string, internal bool) ([]partitionRow, error) {
	moving, err := l.reassignments(ctx)
	if err != nil {
		return nil, err
	}
	topics, err := l.topics(ctx, names, "", internal)
	return withMoves(partitionsIn(topics), moving), err
}

func partitionsIn(topics []kmsg.MetadataResponseTopic) []partitionRow {
	var rows []partitionRow
	for _, t := range topics {
		for _, p := range t.Partitions {
			rows = append(rows, partitionRow{topicPartition: topicPartition{*t.Topic, p.Partition}, leader: p.Leader, epoch: p.LeaderEpoch, replicas: p.Replicas, isr: p.ISR})
		}
	}
	return rows
}

func withMoves(rows []partitionRow, moving map[topicPartition]kadm.ListPartitionReassignmentsResponse) []partitionRow {
	for i := range rows {
		if m, ok := moving[rows[i].topicPartition]; ok {
			rows[i].replicas, rows[i].adding, rows[i].removing = m.Replicas, m.AddingReplicas, m.RemovingReplicas
		}
	}
	return rows
}

func rowsByPlace(rows []partitionRow) map[topicPartition]partitionRow {
	out := make(map[topicPartition]partitionRow, len(rows))
	for _, r := range rows {
		out[r.topicPartition] = r
	}
	return out
}

// knownReassignments is reassignments for commands that can do without them: a failure is only a warning.
func (l *link) knownReassignments(ctx context.Context) map[topicPartition]kadm.ListPartitionReassignmentsResponse {
	ctx, cancel := context.WithTimeout(ctx, min(l.timeout/2, failoverPatience))
	defer cancel()
	moving, err := l.reassignments(ctx)
	if err != nil {
		l.s.warn("running moves are not shown: %s", errorText(err))
	}
	return moving
}

// reassignments lists the running reassignments of all topics. It sends the request itself, because kadm takes an empty
// set of topics to mean none and does not ask.
func (l *link) reassignments(ctx context.Context) (map[topicPartition]kadm.ListPartitionReassignmentsResponse, error) {
	resp, err := kmsg.NewPtrListPartitionReassignmentsRequest().RequestWith(ctx, l.cl)
	if err == nil {
		err = kafkaError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, about("list reassignments", err)
	}
	out := map[topicPartition]kadm.ListPartitionReassignmentsResponse{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			out[topicPartition{t.Topic, p.Partition}] = kadm.ListPartitionReassignmentsResponse{
				Topic: t.Topic, Partition: p.Partition,
				Replicas: p.Replicas, AddingReplicas: p.AddingReplicas, RemovingReplicas: p.RemovingReplicas,
			}
		}
	}
	return out, nil
}

// electionRow is the outcome of an election.
type electionRow struct {
	topicPartition
	kind, status, message string
}

func partitionElectCommand(s *session) *cli.Command {
	cols := []column[electionRow]{
		{key: "topic", doc: "the topic", value: func(e electionRow) any { return e.topic }},
		{key: "partition", head: "P", right: true, doc: "the partition", value: func(e electionRow) any { return e.partition }},
		{key: "election", doc: "preferred or unclean", value: func(e electionRow) any { return e.kind }},
		{key: "status", doc: "done; planned with --dry-run; unchanged when the leader was right; failed", value: func(e electionRow) any { return e.status }},
		{key: "message", doc: "why it failed, else empty", value: func(e electionRow) any { return e.message }},
	}
	return &cli.Command{
		Name:      "elect",
		Usage:     "have the preferred leaders lead again, or a replica that is out of sync",
		ArgsUsage: "TOPIC[:P,P]... | --all",
		Description: describe("--unclean elects a replica that lacks records where no replica in sync is left: acknowledged records are lost. It asks first; scripts say --yes.",
			"kctl partition elect --all",
			"kctl partition elect orders:0,1",
			"kctl partition elect --unclean orders:1"),
		Flags: flagSet([]cli.Flag{
			&cli.BoolFlag{Name: "preferred", Usage: "the first replica of each partition, if it is in sync (the default)"},
			&cli.BoolFlag{Name: "unclean", Usage: "any replica that lives, where there is no leader"},
			&cli.BoolFlag{Name: "all", Usage: "all partitions of all topics"},
			yesFlag(), dryRunFlag(),
		}, outputFlags(), clientFlags()),
		Action: listing(s, cols, s.partitionElect),
	}
}

func (s *session) partitionElect(c *cli.Context) ([]electionRow, error) {
	if c.Bool("all") == (c.Args().Len() > 0) {
		return nil, usage("give partitions as TOPIC or TOPIC:P,P, or --all")
	}
	how, kind := kadm.ElectPreferredReplica, "preferred"
	if c.Bool("unclean") {
		if c.Bool("preferred") {
			return nil, usage("--preferred and --unclean contradict each other")
		}
		how, kind = kadm.ElectLiveReplica, "unclean"
	}
	only, err := parseTopicPartitions(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	l, ctx, hangUp, err := s.reach(c)
	if err != nil {
		return nil, err
	}
	defer hangUp()
	chosen, err := l.chosenPartitions(ctx, only)
	if err != nil {
		return nil, err
	}
	needless := func(p partitionRow) bool {
		return how == kadm.ElectPreferredReplica && p.preferred() || how == kadm.ElectLiveReplica && p.leader >= 0
	}
	if len(only) == 0 {
		chosen = slices.DeleteFunc(chosen, needless)
	}
	if len(chosen) == 0 {
		s.say("no partition needs an election")
	}
	if c.Bool("dry-run") || len(chosen) == 0 {
		var out []electionRow
		for _, p := range chosen {
			row := electionRow{topicPartition: p.topicPartition, kind: kind, status: "planned"}
			if needless(p) {
				row.status = "unchanged"
			}
			out = append(out, row)
		}
		return out, nil
	}
	if how == kadm.ElectLiveReplica {
		var losses []string
		for _, p := range chosen {
			losses = append(losses, fmt.Sprintf("%s-%d: records that only brokers out of reach have", p.topic, p.partition))
		}
		if err := s.confirm(c, losses, chosen[0].topic); err != nil {
			return nil, err
		}
	}
	ctx, cancel := l.limited(c) // the time to answer the question does not count
	defer cancel()
	return l.elect(ctx, how, kind, chosen)
}

func (l *link) elect(ctx context.Context, how kadm.ElectLeadersHow, kind string, chosen []partitionRow) ([]electionRow, error) {
	set := kadm.TopicsSet{}
	for _, p := range chosen {
		set.Add(p.topic, p.partition)
	}
	results, err := l.electLeaders(ctx, how, set)
	if err != nil {
		return nil, err
	}
	var out []electionRow
	err = each(chosen, func(p partitionRow) error {
		row := electionRow{topicPartition: p.topicPartition, kind: kind, status: "done"}
		err := results[p.topicPartition]
		switch {
		case errors.Is(err, kerr.ElectionNotNeeded):
			row.status, err = "unchanged", nil
		case err != nil:
			row.status, row.message = "failed", errorText(err)
		}
		out = append(out, row)
		return about(p.String(), err)
	})
	return out, err
}

// electLeaders returns the outcome for each partition; an empty set means all. kadm would drop a refusal of the whole request.
func (l *link) electLeaders(ctx context.Context, how kadm.ElectLeadersHow, set kadm.TopicsSet) (map[topicPartition]error, error) {
	req := kmsg.NewPtrElectLeadersRequest()
	req.ElectionType = int8(how)
	for _, t := range set.Sorted() {
		req.Topics = append(req.Topics, kmsg.ElectLeadersRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	resp, err := req.RequestWith(ctx, l.cl)
	if err != nil {
		return nil, err
	}
	results := map[topicPartition]error{}
	set.Each(func(topic string, p int32) { results[topicPartition{topic, p}] = errNoAnswer })
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			results[topicPartition{t.Topic, p.Partition}] = kafkaError(p.ErrorCode, p.ErrorMessage)
		}
	}
	return results, kafkaError(resp.ErrorCode, nil)
}

// chosenPartitions are the partitions of a selection, all of them when it is empty.
func (l *link) chosenPartitions(ctx context.Context, only map[string][]int32) ([]partitionRow, error) {
	topics, err := l.topics(ctx, sortedKeys(only), "", true)
	if err != nil {
		return nil, err
	}
	rows := partitionsIn(topics)
	for topic, wanted := range only {
		for _, w := range wanted {
			if !slices.ContainsFunc(rows, func(p partitionRow) bool { return p.topic == topic && p.partition == w }) {
				return nil, &failure{status: exitNotFound, text: fmt.Sprintf("topic %s has no partition %d", topic, w)}
			}
		}
	}
	return slices.DeleteFunc(rows, func(p partitionRow) bool {
		wanted := only[p.topic]
		return len(wanted) > 0 && !slices.Contains(wanted, p.partition)
	}), nil
}

// brokerPlaces are the live brokers with their racks.
func (l *link) brokerPlaces(ctx context.Context) ([]brokerPlace, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	resp, err := req.RequestWith(ctx, l.cl)
	if err != nil {
		return nil, err
	}
	var out []brokerPlace
	for _, b := range resp.Brokers {
		p := brokerPlace{id: b.NodeID}
		if b.Rack != nil {
			p.rack = *b.Rack
		}
		out = append(out, p)
	}
	slices.SortFunc(out, func(a, b brokerPlace) int { return cmp.Compare(a.id, b.id) })
	return out, nil
}
