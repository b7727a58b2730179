package groupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// targetGrammar is what --to takes.
const targetGrammar = "start, end, OFFSET, @TIME, @-1h, +N or -N (from where it is), current, P:OFFSET,P:OFFSET, group:OTHER, file:FILE"

// OffsetMove is a partition whose committed offset changes.
type OffsetMove struct {
	Group string
	admin.TopicPartition
	from     *int64
	To       int64
	epoch    int32 // leader epoch to commit; -1: unknown
	metadata string
	restored bool // from a file or of a share group: more than the offset changes
	share    bool // the group is created as a share group if it does not exist
	Note     string
	Status   string
}

func moveColumns() []output.Column[OffsetMove] {
	return []output.Column[OffsetMove]{
		{Key: "topic", Doc: "the topic", Value: func(m OffsetMove) any { return m.Topic }},
		{Key: "partition", Head: "P", Right: true, Doc: "the partition", Value: func(m OffsetMove) any { return m.Partition }},
		{
			Key: "from", Right: true, Doc: "the offset before; null: none", Value: func(m OffsetMove) any { return m.from },
			Text: func(m OffsetMove) string {
				if m.from == nil {
					return ""
				}
				return fmt.Sprint(*m.from)
			},
		},
		{Key: "to", Right: true, Doc: "the offset after", Value: func(m OffsetMove) any { return m.To }},
		{
			Key: "delta", Right: true, Doc: "to - from; null without an offset before", Value: func(m OffsetMove) any { return m.delta() },
			Text: func(m OffsetMove) string {
				if d := m.delta(); d != nil {
					return fmt.Sprintf("%+d", *d)
				}
				return ""
			},
		},
		{
			Key: "records_again", Head: "READ AGAIN", Right: true, Doc: "records that are read a second time",
			Value: func(m OffsetMove) any { return max(0, -value(m.delta())) },
		},
		{
			Key: "records_skipped", Head: "SKIPPED", Right: true, Doc: "records that are never read",
			Value: func(m OffsetMove) any { return max(0, value(m.delta())) },
		},
		{Key: "note", Doc: "what was adjusted or why it failed, else empty", Value: func(m OffsetMove) any { return m.Note }},
		{
			Key: "status", Doc: "planned, done, unchanged, failed; skipped when an error in another row stopped the command",
			Value: func(m OffsetMove) any { return m.Status },
		},
	}
}

func (m OffsetMove) delta() *int64 {
	if m.from == nil {
		return nil
	}
	d := m.To - *m.from
	return &d
}

func value(n *int64) int64 {
	if n == nil {
		return 0
	}
	return *n
}

func groupResetCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:      "reset",
		Usage:     "move the offsets of a group; a dry run unless --yes is given",
		ArgsUsage: "GROUP",
		Description: cmdline.Describe("The group must have no members: stop its consumers first. Without --topic it moves every partition "+
			"that the group has an offset of. "+
			"Offsets outside of what a partition holds are moved to its start or end, and that is noted.\n\n"+
			"Targets (--to): "+targetGrammar+".",
			"kctl group reset billing --to start",
			"kctl group reset billing --to @-1h --topic orders:0,1 --yes",
			"kctl group reset billing --to -100 --yes",
			"kctl group reset billing-copy --to group:billing --allow-new-topics --yes"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "to", Usage: "`TARGET`, see above"},
			&cli.StringSliceFlag{Name: "topic", Usage: "only `TOPIC[:P,P]`; repeatable"},
			&cli.BoolFlag{Name: "all-topics", Usage: "every partition that the group has an offset of (the default)"},
			&cli.BoolFlag{Name: "allow-new-topics", Usage: "also partitions that the group has no offset of"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do it"},
			&cli.BoolFlag{Name: "dry-run", Usage: "say what would happen, change nothing (the default)"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, moveColumns(), groupReset),
	}
}

func groupReset(s *ui.Session, c *cli.Context) ([]OffsetMove, error) {
	if err := cmdline.NeedArgs(c, 1, 1, "group"); err != nil {
		return nil, err
	}
	if c.String("to") == "" {
		return nil, exit.Usagef("missing --to: %s", targetGrammar)
	}
	if err := cmdline.CheckDryRun(c); err != nil {
		return nil, err
	}
	only, err := admin.ParseTopicPartitions(c.StringSlice("topic"))
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	r := Reset{Group: c.Args().First(), Target: c.String("to"), Only: only, AllowNew: c.Bool("allow-new-topics")}
	if r.copied, err = offsetsToCopy(ctx, l, r); err != nil {
		return nil, err
	}
	moves, err := PlanReset(ctx, l, r)
	if err != nil {
		return nil, err
	}
	if len(moves) == 0 {
		return nil, &exit.Error{Status: exit.NotFound, Text: "no partition of the group is meant"}
	}
	if onlyShare(c) {
		AsShare(moves)
	}
	return moves, finishMoves(ctx, l, moves, c.Bool("yes"))
}

// AsShare marks moves as those of share groups, which matters for groups that do not exist yet.
func AsShare(moves []OffsetMove) {
	for i := range moves {
		moves[i].share = true
	}
}

// Reset is a request to move a group's offsets.
type Reset struct {
	Group, Target string
	copied        map[admin.TopicPartition]int64 // from a file or another group; replaces target
	Only          map[string][]int32
	AllowNew      bool // include partitions without an offset
}

// offsetsToCopy reads the targets group:OTHER and file:FILE. It returns nil for all others.
func offsetsToCopy(ctx context.Context, l *admin.Client, r Reset) (map[admin.TopicPartition]int64, error) {
	switch kind, name, _ := strings.Cut(r.Target, ":"); {
	case kind == "group" && name != "":
		to, err := CommittedOffsets(ctx, l, name)
		if err == nil && len(to) == 0 {
			err = missingGroup(name)
		}
		return to, err
	case kind == "file" && name != "":
		file, err := ReadOffsets(l.Session, name)
		if err != nil {
			return nil, err
		}
		rows, err := file.of(r.Group)
		to := map[admin.TopicPartition]int64{}
		for tp, row := range rows {
			to[tp] = row.Offset
		}
		return to, err
	}
	return nil, nil
}

// PlanReset finds the offsets that a group would get.
func PlanReset(ctx context.Context, l *admin.Client, r Reset) ([]OffsetMove, error) {
	have, err := CommittedOffsets(ctx, l, r.Group)
	if err != nil {
		return nil, err
	}
	logs, err := resetLogs(ctx, l, have, r.selection(l.Session, have), r.AllowNew)
	if err != nil {
		return nil, err
	}
	to, explicit := r.copied, true
	if to == nil {
		if to, explicit, err = resetTargets(ctx, l, r.Target, have, logs); err != nil {
			return nil, err
		}
	}
	var moves []OffsetMove
	for _, g := range logs {
		if want, ok := to[g.TopicPartition]; ok {
			moves = append(moves, newMove(r.Group, g.TopicPartition, have, want).within(g))
		} else if !explicit {
			return nil, &exit.Error{
				Status: exit.Precondition, Text: fmt.Sprintf("the group has no offset of %s, so there is nothing to count from", g),
			}
		}
	}
	return moves, nil
}

const leftOutWarning = "left out %d partitions in which the group has no offset; --allow-new-topics includes them"

// selection is --topic, else the partitions of the copied offsets. Empty means the group's topics.
func (r Reset) selection(s *ui.Session, have map[admin.TopicPartition]int64) map[string][]int32 {
	if len(r.Only) > 0 {
		return r.Only
	}
	only, leftOut := map[string][]int32{}, 0
	for tp := range r.copied {
		if _, ok := have[tp]; ok || r.AllowNew {
			only[tp.Topic] = append(only[tp.Topic], tp.Partition)
		} else {
			leftOut++
		}
	}
	if leftOut > 0 {
		s.Warn(leftOutWarning, leftOut)
	}
	return only
}

func newMove(group string, tp admin.TopicPartition, have map[admin.TopicPartition]int64, to int64) OffsetMove {
	m := OffsetMove{Group: group, TopicPartition: tp, To: to, epoch: -1, Status: "skipped"}
	if o, ok := have[tp]; ok {
		m.from = &o
	}
	return m
}

// within limits a move to the offsets that the log has.
func (m OffsetMove) within(g admin.PartitionLog) OffsetMove {
	switch {
	case m.To < g.Start:
		m.To, m.epoch, m.Note = g.Start, -1, fmt.Sprintf("%d is before the start", m.To)
	case m.To > g.End:
		m.To, m.epoch, m.Note = g.End, -1, fmt.Sprintf("%d is beyond the end", m.To)
	}
	return m
}

// offsetsOf asks for the offsets of a group as its coordinator has them.
func offsetsOf(ctx context.Context, l *admin.Client, group string) (fetched kadm.OffsetResponses, err error) {
	err = retryCoordinator(ctx, func() (err error) {
		fetched, err = l.Admin.FetchOffsets(ctx, group)
		return cmp.Or(err, fetchError(fetched))
	})
	if len(fetched) == 0 && (err == nil || errors.Is(err, kerr.GroupIDNotFound)) && isShare(ctx, l, group) {
		_, fetched, err = shareOffsets(ctx, l, group)
	}
	return fetched, err
}

// fetchError is the error of a partition whose offset could not be read. A deleted topic simply has no offsets.
func fetchError(fetched kadm.OffsetResponses) error {
	for _, o := range fetched.Sorted() {
		if o.Err != nil && !errors.Is(o.Err, kerr.UnknownTopicOrPartition) && !errors.Is(o.Err, kerr.UnknownTopicID) {
			return exit.About(admin.TopicPartition{Topic: o.Topic, Partition: o.Partition}.String(), o.Err)
		}
	}
	return nil
}

// CommittedOffsets is the offsets of a group; a group that does not exist has none.
func CommittedOffsets(ctx context.Context, l *admin.Client, group string) (map[admin.TopicPartition]int64, error) {
	out := map[admin.TopicPartition]int64{}
	fetched, err := offsetsOf(ctx, l, group)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return out, nil
	}
	if err != nil {
		return nil, exit.About("group "+group, err)
	}
	fetched.Each(func(o kadm.OffsetResponse) {
		if o.Err == nil && o.At >= 0 {
			out[admin.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = o.At
		}
	})
	return out, nil
}

// resetLogs are the partitions that a reset is about.
func resetLogs(ctx context.Context, l *admin.Client, have map[admin.TopicPartition]int64, only map[string][]int32,
	allowNew bool,
) ([]admin.PartitionLog, error) {
	topics := slices.Sorted(maps.Keys(only))
	if len(only) == 0 {
		known := map[string]bool{}
		for tp := range have {
			known[tp.Topic] = true
		}
		topics = slices.Sorted(maps.Keys(known))
	}
	if len(topics) == 0 {
		return nil, &exit.Error{
			Status: exit.NotFound, Text: "the group has no offsets", Advice: "name topics with --topic, and add --allow-new-topics",
		}
	}
	logs, err := l.Logs(ctx, topics, kgo.ReadUncommitted())
	if err != nil {
		return nil, err
	}
	var out []admin.PartitionLog
	for _, g := range logs {
		if wanted := only[g.Topic]; len(wanted) > 0 && !slices.Contains(wanted, g.Partition) {
			continue
		}
		if _, ok := have[g.TopicPartition]; !ok && !allowNew {
			if len(only) == 0 {
				continue
			}
			return nil, &exit.Error{
				Status: exit.Precondition, Text: fmt.Sprintf("the group has no offset of %s", g), Advice: "add --allow-new-topics to give it one",
			}
		}
		out = append(out, g)
	}
	if len(only) == 0 && len(out) < len(logs) {
		l.Session.Warn(leftOutWarning, len(logs)-len(out))
	}
	for topic, wanted := range only {
		for _, p := range wanted {
			if !slices.ContainsFunc(out, func(g admin.PartitionLog) bool { return g.Topic == topic && g.Partition == p }) {
				return nil, &exit.Error{Status: exit.NotFound, Text: fmt.Sprintf("topic %s has no partition %d", topic, p)}
			}
		}
	}
	return out, nil
}

// resetTargets turns a target into offsets. explicit: it names partitions, and the others stay where they are.
func resetTargets(ctx context.Context, l *admin.Client, target string, have map[admin.TopicPartition]int64,
	logs []admin.PartitionLog,
) (to map[admin.TopicPartition]int64, explicit bool, err error) {
	switch {
	case target == "current":
		return have, true, nil
	case target[0] == '+' || target[0] == '-':
		by, err := strconv.ParseInt(target, 10, 64)
		if err != nil {
			return nil, false, exit.Usagef("--to %s: want %s", target, targetGrammar)
		}
		to = map[admin.TopicPartition]int64{}
		for tp, o := range have {
			to[tp] = admin.Shifted(o, by)
		}
		return to, false, nil
	}
	p, err := admin.ParsePosition(target)
	if err != nil {
		return nil, false, exit.Usagef("--to %s: want %s", target, targetGrammar)
	}
	to, err = l.Resolve(ctx, p, logs)
	return to, p.Kind == admin.PerPartition, err
}

// finishMoves commits the moves with yes, else says that nothing was changed. It sets their statuses.
func finishMoves(ctx context.Context, l *admin.Client, moves []OffsetMove, yes bool) error {
	err := refuseMembers(ctx, l, slices.Sorted(maps.Keys(movesByGroup(moves))))
	switch {
	case yes && err != nil:
		return err
	case yes:
		return CommitMoves(ctx, l, moves)
	case err != nil:
		l.Session.Warn("%s", err)
	}
	for i := range moves {
		moves[i].succeed("planned")
	}
	l.Session.Say("dry run: nothing changed; add --yes to apply")
	return nil
}

func (m *OffsetMove) succeed(status string) {
	if m.Status = status; !m.restored && m.from != nil && *m.from == m.To {
		m.Status = "unchanged"
	}
}

func movesByGroup(moves []OffsetMove) map[string][]*OffsetMove {
	out := map[string][]*OffsetMove{}
	for i, m := range moves {
		out[m.Group] = append(out[m.Group], &moves[i])
	}
	return out
}

// refuseMembers finds active groups before any group is changed.
func refuseMembers(ctx context.Context, l *admin.Client, groups []string) error {
	return exit.Each(groups, func(group string) error {
		if hasAnyMembers(ctx, l, group) { // the commit reports a group that cannot be reached
			return hasMembers(group, nil)
		}
		return nil
	})
}

func hasMembers(group string, cause error) error {
	return &exit.Error{
		Status: exit.Precondition, Text: "group " + group + " has members, so its offsets cannot be changed", Err: cause,
		Advice: "stop its consumers first; `kctl group members " + group + "` lists them, `kctl group wait " + group + " --state Empty` waits",
	}
}

// retryCoordinator retries while no coordinator is available, for example while the offsets topic is being created.
func retryCoordinator(ctx context.Context, do func() error) error {
	starting := func(err error) bool {
		return errors.Is(err, kerr.CoordinatorNotAvailable) || errors.Is(err, kerr.CoordinatorLoadInProgress) ||
			errors.Is(err, kerr.NotCoordinator)
	}
	return admin.Retry{Retriable: starting, Pause: 50 * time.Millisecond}.Do(ctx, do)
}

func CommitMoves(ctx context.Context, l *admin.Client, moves []OffsetMove) error {
	byGroup := movesByGroup(moves)
	return exit.Each(slices.Sorted(maps.Keys(byGroup)), func(group string) error { return commitGroup(ctx, l, group, byGroup[group]) })
}

// commitGroup commits without being a member, which a coordinator allows while the group has none. Each move gets its
// status from the answer.
func commitGroup(ctx context.Context, l *admin.Client, group string, moves []*OffsetMove) error {
	offsets := kadm.Offsets{}
	for _, m := range moves {
		offsets.Add(kadm.Offset{Topic: m.Topic, Partition: m.Partition, At: m.To, LeaderEpoch: m.epoch, Metadata: m.metadata})
	}
	var resp kadm.OffsetResponses
	share := moves[0].share || isShare(ctx, l, group)
	err := retryCoordinator(ctx, func() (err error) {
		if share {
			resp, err = alterShareOffsets(ctx, l, group, offsets)
		} else {
			resp, err = l.Admin.CommitOffsets(ctx, group, offsets)
		}
		return cmp.Or(err, resp.Error())
	})
	for _, m := range moves {
		m.restored = m.restored || share
		m.succeed("done")
		r, ok := resp.Lookup(m.Topic, m.Partition)
		if own := exit.ItemError(ok, r.Err, err); own != nil {
			m.Status, m.Note, err = "failed", exit.Text(own), cmp.Or(err, own)
		}
	}
	if errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.RebalanceInProgress) ||
		errors.Is(err, kerr.StaleMemberEpoch) || errors.Is(err, kerr.NonEmptyGroup) {
		return hasMembers(group, err)
	}
	return exit.About("group "+group, err)
}
