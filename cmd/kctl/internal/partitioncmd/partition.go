// Package partitioncmd implements `kctl partition`: leader elections and reassignments.
package partitioncmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

func Command(s *ui.Session) *cli.Command {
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

// PartitionRow is a partition in a list.
type PartitionRow struct {
	admin.TopicPartition
	leader, epoch int32
	Replicas, isr []int32
	adding        []int32
	removing      []int32
}

func (p PartitionRow) preferred() bool { return len(p.Replicas) > 0 && p.leader == p.Replicas[0] }

func (p PartitionRow) moving() bool { return len(p.adding)+len(p.removing) > 0 }

// Origin and target are the replicas before and after a running reassignment, during which replicas holds both.
func (p PartitionRow) Origin() []int32 { return Without(p.Replicas, p.adding) }

func (p PartitionRow) Target() []int32 { return Without(p.Replicas, p.removing) }

func partitionListColumns() []output.Column[PartitionRow] {
	list := func(get func(PartitionRow) []int32) (func(PartitionRow) any, func(PartitionRow) string) {
		return func(p PartitionRow) any { return output.NotNil(get(p)) }, func(p PartitionRow) string { return output.JoinInts(get(p)) }
	}
	cols := []output.Column[PartitionRow]{
		{Key: "topic", Doc: "the topic", Value: func(p PartitionRow) any { return p.Topic }},
		{Key: "partition", Head: "P", Right: true, Doc: "the partition", Value: func(p PartitionRow) any { return p.Partition }},
		{
			Key: "leader", Right: true, Doc: "the broker that leads it, -1 none", Value: func(p PartitionRow) any { return p.leader },
			Text: func(p PartitionRow) string {
				if p.leader < 0 {
					return "none"
				}
				return fmt.Sprint(p.leader)
			},
		},
		{
			Key: "leader_epoch", Head: "EPOCH", Right: true, Doc: "how often the leader changed", Value: func(p PartitionRow) any { return p.epoch },
		},
	}
	for _, l := range []struct {
		key, doc string
		get      func(PartitionRow) []int32
	}{
		{"replicas", "brokers that hold it, the preferred leader first", func(p PartitionRow) []int32 { return p.Replicas }},
		{"isr", "replicas in sync", func(p PartitionRow) []int32 { return p.isr }},
		{"adding", "replicas that a reassignment adds", func(p PartitionRow) []int32 { return p.adding }},
		{"removing", "replicas that a reassignment takes away", func(p PartitionRow) []int32 { return p.removing }},
	} {
		value, text := list(l.get)
		cols = append(cols, output.Column[PartitionRow]{Key: l.key, Doc: l.doc, Value: value, Text: text})
	}
	return append(cols, output.Column[PartitionRow]{
		Key: "preferred", Doc: "whether the preferred leader leads", Value: func(p PartitionRow) any { return p.preferred() }, Wide: true,
	})
}

func partitionListCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list partitions with their leaders, replicas and issues",
		ArgsUsage: "[TOPIC...]",
		Description: cmdline.Describe("",
			"kctl partition list orders",
			"kctl partition list --leaderless",
			"kctl partition list --moving -o json"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.BoolFlag{Name: "leaderless", Usage: "only those without a leader"},
			&cli.BoolFlag{Name: "under-replicated", Usage: "only those with replicas out of sync"},
			&cli.BoolFlag{Name: "not-preferred", Usage: "only those not led by their preferred leader"},
			&cli.BoolFlag{Name: "moving", Usage: "only those that are being reassigned"},
			&cli.BoolFlag{Name: "internal", Usage: "also topics of the brokers themselves"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, partitionListColumns(), func(s *ui.Session, c *cli.Context) ([]PartitionRow, error) {
			l, ctx, closeClient, err := admin.Open(s, c)
			if err != nil {
				return nil, err
			}
			defer closeClient()
			rows, err := listedPartitions(ctx, l, c)
			return slices.DeleteFunc(rows, func(p PartitionRow) bool {
				return c.Bool("leaderless") && p.leader >= 0 || c.Bool("under-replicated") && len(p.isr) >= len(p.Replicas) ||
					c.Bool("not-preferred") && p.preferred() || c.Bool("moving") && !p.moving()
			}), err
		}),
	}
}

// listedPartitions needs the reassignments only for --moving, so that the list works without a controller.
func listedPartitions(ctx context.Context, l *admin.Client, c *cli.Context) ([]PartitionRow, error) {
	if c.Bool("moving") {
		return PartitionRows(ctx, l, c.Args().Slice(), c.Bool("internal"))
	}
	topics, err := l.Topics(ctx, c.Args().Slice(), "", c.Bool("internal"))
	if err != nil {
		return nil, err
	}
	return WithMoves(PartitionsIn(topics), KnownReassignments(ctx, l)), nil
}

// PartitionRows lists the partitions of topics, all when none are named, with the reassignments that run. It asks for those
// first: in the other order, a move that ends in between would leave its old and new replicas looking permanent.
func PartitionRows(ctx context.Context, l *admin.Client, names []string, internal bool) ([]PartitionRow, error) {
	moving, err := ListReassignments(ctx, l)
	if err != nil {
		return nil, err
	}
	topics, err := l.Topics(ctx, names, "", internal)
	return WithMoves(PartitionsIn(topics), moving), err
}

func PartitionsIn(topics []kmsg.MetadataResponseTopic) []PartitionRow {
	var rows []PartitionRow
	for _, t := range topics {
		for _, p := range t.Partitions {
			rows = append(rows, PartitionRow{
				TopicPartition: admin.TopicPartition{Topic: *t.Topic, Partition: p.Partition}, leader: p.Leader, epoch: p.LeaderEpoch,
				Replicas: p.Replicas, isr: p.ISR,
			})
		}
	}
	return rows
}

func WithMoves(rows []PartitionRow, moving map[admin.TopicPartition]kadm.ListPartitionReassignmentsResponse) []PartitionRow {
	for i := range rows {
		if m, ok := moving[rows[i].TopicPartition]; ok {
			rows[i].Replicas, rows[i].adding, rows[i].removing = m.Replicas, m.AddingReplicas, m.RemovingReplicas
		}
	}
	return rows
}

func rowsByPlace(rows []PartitionRow) map[admin.TopicPartition]PartitionRow {
	out := make(map[admin.TopicPartition]PartitionRow, len(rows))
	for _, r := range rows {
		out[r.TopicPartition] = r
	}
	return out
}

// KnownReassignments is ListReassignments with a failure reduced to a warning.
func KnownReassignments(ctx context.Context, l *admin.Client) map[admin.TopicPartition]kadm.ListPartitionReassignmentsResponse {
	ctx, cancel := context.WithTimeout(ctx, min(l.Timeout/2, admin.FailoverTimeout))
	defer cancel()
	moving, err := ListReassignments(ctx, l)
	if err != nil {
		l.Session.Warn("running moves are not shown: %s", exit.Text(err))
	}
	return moving
}

// ListReassignments lists the running reassignments of all topics. It sends the request itself, because kadm takes an empty
// set of topics to mean none and does not ask.
func ListReassignments(ctx context.Context, l *admin.Client) (map[admin.TopicPartition]kadm.ListPartitionReassignmentsResponse, error) {
	resp, err := kmsg.NewPtrListPartitionReassignmentsRequest().RequestWith(ctx, l.Kafka)
	if err == nil {
		err = exit.KafkaError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, exit.About("list reassignments", err)
	}
	out := map[admin.TopicPartition]kadm.ListPartitionReassignmentsResponse{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			out[admin.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = kadm.ListPartitionReassignmentsResponse{
				Topic: t.Topic, Partition: p.Partition,
				Replicas: p.Replicas, AddingReplicas: p.AddingReplicas, RemovingReplicas: p.RemovingReplicas,
			}
		}
	}
	return out, nil
}

// electionRow is the outcome of an election.
type electionRow struct {
	admin.TopicPartition
	kind, status, message string
}

func partitionElectCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[electionRow]{
		{Key: "topic", Doc: "the topic", Value: func(e electionRow) any { return e.Topic }},
		{Key: "partition", Head: "P", Right: true, Doc: "the partition", Value: func(e electionRow) any { return e.Partition }},
		{Key: "election", Doc: "preferred or unclean", Value: func(e electionRow) any { return e.kind }},
		{
			Key: "status", Doc: "done; planned with --dry-run; unchanged when the leader was right; failed",
			Value: func(e electionRow) any { return e.status },
		},
		{Key: "message", Doc: "why it failed, else empty", Value: func(e electionRow) any { return e.message }},
	}
	return &cli.Command{
		Name:      "elect",
		Usage:     "have the preferred leaders lead again, or a replica that is out of sync",
		ArgsUsage: "TOPIC[:P,P]... | --all",
		Description: cmdline.Describe("--unclean elects a replica that lacks records where no replica in sync is left: acknowledged records "+
			"are lost. It asks first; scripts say --yes.",
			"kctl partition elect --all",
			"kctl partition elect orders:0,1",
			"kctl partition elect --unclean orders:1"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.BoolFlag{Name: "preferred", Usage: "the first replica of each partition, if it is in sync (the default)"},
			&cli.BoolFlag{Name: "unclean", Usage: "elect any live replica for partitions without a leader"},
			&cli.BoolFlag{Name: "all", Usage: "all partitions of all topics"},
			ui.YesFlag(), cmdline.DryRunFlag(),
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, cols, partitionElect),
	}
}

func partitionElect(s *ui.Session, c *cli.Context) ([]electionRow, error) {
	if c.Bool("all") == (c.Args().Len() > 0) {
		return nil, exit.Usagef("give partitions as TOPIC or TOPIC:P,P, or --all")
	}
	how, kind := kadm.ElectPreferredReplica, "preferred"
	if c.Bool("unclean") {
		if c.Bool("preferred") {
			return nil, exit.Usagef("--preferred and --unclean contradict each other")
		}
		how, kind = kadm.ElectLiveReplica, "unclean"
	}
	only, err := admin.ParseTopicPartitions(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	chosen, err := ChosenPartitions(ctx, l, only)
	if err != nil {
		return nil, err
	}
	needless := func(p PartitionRow) bool {
		return how == kadm.ElectPreferredReplica && p.preferred() || how == kadm.ElectLiveReplica && p.leader >= 0
	}
	if len(only) == 0 {
		chosen = slices.DeleteFunc(chosen, needless)
	}
	if len(chosen) == 0 {
		s.Say("no partition needs an election")
	}
	if c.Bool("dry-run") || len(chosen) == 0 {
		var out []electionRow
		for _, p := range chosen {
			row := electionRow{TopicPartition: p.TopicPartition, kind: kind, status: "planned"}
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
			losses = append(losses, fmt.Sprintf("%s-%d: records that only brokers out of reach have", p.Topic, p.Partition))
		}
		if err := s.Confirm(c, losses, chosen[0].Topic); err != nil {
			return nil, err
		}
	}
	ctx, cancel := l.WithTimeout(c) // the prompt does not count against the timeout
	defer cancel()
	return elect(ctx, l, how, kind, chosen)
}

func elect(ctx context.Context, l *admin.Client, how kadm.ElectLeadersHow, kind string, chosen []PartitionRow) ([]electionRow, error) {
	set := kadm.TopicsSet{}
	for _, p := range chosen {
		set.Add(p.Topic, p.Partition)
	}
	results, err := ElectLeaders(ctx, l, how, set)
	if err != nil {
		return nil, err
	}
	var out []electionRow
	err = exit.Each(chosen, func(p PartitionRow) error {
		row := electionRow{TopicPartition: p.TopicPartition, kind: kind, status: "done"}
		err := results[p.TopicPartition]
		switch {
		case errors.Is(err, kerr.ElectionNotNeeded):
			row.status, err = "unchanged", nil
		case err != nil:
			row.status, row.message = "failed", exit.Text(err)
		}
		out = append(out, row)
		return exit.About(p.String(), err)
	})
	return out, err
}

// ElectLeaders returns the outcome for each partition; an empty set means all. kadm would drop a refusal of the whole request.
func ElectLeaders(ctx context.Context, l *admin.Client, how kadm.ElectLeadersHow, set kadm.TopicsSet) (map[admin.TopicPartition]error,
	error,
) {
	req := kmsg.NewPtrElectLeadersRequest()
	req.ElectionType = int8(how)
	for _, t := range set.Sorted() {
		req.Topics = append(req.Topics, kmsg.ElectLeadersRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	resp, err := req.RequestWith(ctx, l.Kafka)
	if err != nil {
		return nil, err
	}
	results := map[admin.TopicPartition]error{}
	set.Each(func(topic string, p int32) {
		results[admin.TopicPartition{Topic: topic, Partition: p}] = exit.ErrNoAnswer
	})
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			results[admin.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = exit.KafkaError(p.ErrorCode, p.ErrorMessage)
		}
	}
	return results, exit.KafkaError(resp.ErrorCode, nil)
}

// ChosenPartitions are the partitions of a selection, all of them when it is empty.
func ChosenPartitions(ctx context.Context, l *admin.Client, only map[string][]int32) ([]PartitionRow, error) {
	topics, err := l.Topics(ctx, slices.Sorted(maps.Keys(only)), "", true)
	if err != nil {
		return nil, err
	}
	rows := PartitionsIn(topics)
	for topic, wanted := range only {
		for _, w := range wanted {
			if !slices.ContainsFunc(rows, func(p PartitionRow) bool { return p.Topic == topic && p.Partition == w }) {
				return nil, &exit.Error{Status: exit.NotFound, Text: fmt.Sprintf("topic %s has no partition %d", topic, w)}
			}
		}
	}
	return slices.DeleteFunc(rows, func(p PartitionRow) bool {
		wanted := only[p.Topic]
		return len(wanted) > 0 && !slices.Contains(wanted, p.Partition)
	}), nil
}

// BrokerPlaces are the live brokers with their racks.
func BrokerPlaces(ctx context.Context, l *admin.Client) ([]BrokerPlace, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	resp, err := req.RequestWith(ctx, l.Kafka)
	if err != nil {
		return nil, err
	}
	var out []BrokerPlace
	for _, b := range resp.Brokers {
		p := BrokerPlace{ID: b.NodeID}
		if b.Rack != nil {
			p.Rack = *b.Rack
		}
		out = append(out, p)
	}
	slices.SortFunc(out, func(a, b BrokerPlace) int { return cmp.Compare(a.ID, b.ID) })
	return out, nil
}

func Without(ids, not []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(ids), func(id int32) bool { return slices.Contains(not, id) })
}
