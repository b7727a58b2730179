package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"
)

// targetGrammar is what --to takes.
const targetGrammar = "start, end, OFFSET, @TIME, @-1h, +N or -N (from where it is), current, P:OFFSET,P:OFFSET, group:OTHER, file:FILE"

// offsetMove is a partition whose committed offset changes.
type offsetMove struct {
	group string
	topicPartition
	from     *int64
	to       int64
	epoch    int32 // leader epoch to commit; -1: unknown
	metadata string
	restored bool // from a file: epoch and metadata may change even if the offset does not
	note     string
	status   string
}

func moveColumns() []column[offsetMove] {
	return []column[offsetMove]{
		{key: "topic", doc: "the topic", value: func(m offsetMove) any { return m.topic }},
		{key: "partition", head: "P", right: true, doc: "the partition", value: func(m offsetMove) any { return m.partition }},
		{key: "from", right: true, doc: "the offset before; null: none", value: func(m offsetMove) any { return m.from }, text: func(m offsetMove) string {
			if m.from == nil {
				return ""
			}
			return fmt.Sprint(*m.from)
		}},
		{key: "to", right: true, doc: "the offset after", value: func(m offsetMove) any { return m.to }},
		{key: "delta", right: true, doc: "to - from; null without an offset before", value: func(m offsetMove) any { return m.delta() }, text: func(m offsetMove) string {
			if d := m.delta(); d != nil {
				return fmt.Sprintf("%+d", *d)
			}
			return ""
		}},
		{key: "records_again", head: "READ AGAIN", right: true, doc: "records that are read a second time", value: func(m offsetMove) any { return max(0, -value(m.delta())) }},
		{key: "records_skipped", head: "SKIPPED", right: true, doc: "records that are never read", value: func(m offsetMove) any { return max(0, value(m.delta())) }},
		{key: "note", doc: "what was adjusted or why it failed, else empty", value: func(m offsetMove) any { return m.note }},
		{key: "status", doc: "planned, done, unchanged, failed; skipped when an error in another row stopped the command", value: func(m offsetMove) any { return m.status }},
	}
}

func (m offsetMove) delta() *int64 {
	if m.from == nil {
		return nil
	}
	d := m.to - *m.from
	return &d
}

func value(n *int64) int64 {
	if n == nil {
		return 0
	}
	return *n
}

func groupResetCommand(s *session) *cli.Command {
	return &cli.Command{
		Name:      "reset",
		Usage:     "move the offsets of a group; a dry run unless --yes is given",
		ArgsUsage: "GROUP",
		Description: describe("The group must have no members: stop its consumers first. Without --topic it moves every partition that the group has an offset of. "+
			"Offsets outside of what a partition holds are moved to its start or end, and that is noted.\n\n"+
			"Targets (--to): "+targetGrammar+".",
			"kctl group reset billing --to start",
			"kctl group reset billing --to @-1h --topic orders:0,1 --yes",
			"kctl group reset billing --to -100 --yes",
			"kctl group reset billing-copy --to group:billing --allow-new-topics --yes"),
		Flags: flagSet([]cli.Flag{
			&cli.StringFlag{Name: "to", Usage: "`TARGET`, see above"},
			&cli.StringSliceFlag{Name: "topic", Usage: "only `TOPIC[:P,P]`; repeatable"},
			&cli.BoolFlag{Name: "all-topics", Usage: "every partition that the group has an offset of (the default)"},
			&cli.BoolFlag{Name: "allow-new-topics", Usage: "also partitions that the group has no offset of"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do it"},
			&cli.BoolFlag{Name: "dry-run", Usage: "say what would happen, change nothing (the default)"},
		}, outputFlags(), clientFlags()),
		Action: listing(s, moveColumns(), s.groupReset),
	}
}

func (s *session) groupReset(c *cli.Context) ([]offsetMove, error) {
	if err := needArgs(c, 1, 1, "group"); err != nil {
		return nil, err
	}
	if c.String("to") == "" {
		return nil, usage("missing --to: %s", targetGrammar)
	}
	if err := checkDryRun(c); err != nil {
		return nil, err
	}
	only, err := parseTopicPartitions(c.StringSlice("topic"))
	if err != nil {
		return nil, err
	}
	l, ctx, hangUp, err := s.reach(c)
	if err != nil {
		return nil, err
	}
	defer hangUp()
	r := reset{group: c.Args().First(), target: c.String("to"), only: only, allowNew: c.Bool("allow-new-topics")}
	if r.copied, err = l.offsetsToCopy(ctx, r); err != nil {
		return nil, err
	}
	moves, err := l.planReset(ctx, r)
	if err != nil {
		return nil, err
	}
	if len(moves) == 0 {
		return nil, &failure{status: exitNotFound, text: "no partition of the group is meant"}
	}
	return moves, l.finishMoves(ctx, moves, c.Bool("yes"))
}

// reset is a request to move a group's offsets.
type reset struct {
	group, target string
	copied        map[topicPartition]int64 // from a file or another group; replaces target
	only          map[string][]int32
	allowNew      bool // include partitions without an offset
}

// offsetsToCopy reads the targets group:OTHER and file:FILE. It returns nil for all others.
func (l *link) offsetsToCopy(ctx context.Context, r reset) (map[topicPartition]int64, error) {
	switch kind, name, _ := strings.Cut(r.target, ":"); {
	case kind == "group" && name != "":
		to, err := l.committed(ctx, name)
		if err == nil && len(to) == 0 {
			err = missingGroup(name)
		}
		return to, err
	case kind == "file" && name != "":
		file, err := l.s.readOffsets(name)
		if err != nil {
			return nil, err
		}
		rows, err := file.of(r.group)
		to := map[topicPartition]int64{}
		for tp, row := range rows {
			to[tp] = row.Offset
		}
		return to, err
	}
	return nil, nil
}

// parseTopicPartitions reads "orders" and "orders:0,2-4"; an empty list of partitions is all.
func parseTopicPartitions(given []string) (map[string][]int32, error) {
	out := map[string][]int32{}
	for _, g := range given {
		topic, list, some := strings.Cut(g, ":")
		partitions, err := parsePartitions(list)
		if err != nil || topic == "" || some && len(partitions) == 0 {
			return nil, usage("%q: want TOPIC or TOPIC:P,P", g)
		}
		if have, twice := out[topic]; twice && (len(have) == 0 || !some) {
			partitions = nil
		} else {
			partitions = append(have, partitions...)
		}
		out[topic] = partitions
	}
	return out, nil
}

// planReset finds the offsets that a group would get.
func (l *link) planReset(ctx context.Context, r reset) ([]offsetMove, error) {
	have, err := l.committed(ctx, r.group)
	if err != nil {
		return nil, err
	}
	logs, err := l.resetLogs(ctx, have, r.selection(l.s, have), r.allowNew)
	if err != nil {
		return nil, err
	}
	to, explicit := r.copied, true
	if to == nil {
		if to, explicit, err = l.resetTargets(ctx, r.target, have, logs); err != nil {
			return nil, err
		}
	}
	var moves []offsetMove
	for _, g := range logs {
		if want, ok := to[g.topicPartition]; ok {
			moves = append(moves, newMove(r.group, g.topicPartition, have, want).within(g))
		} else if !explicit {
			return nil, &failure{status: exitCondition, text: fmt.Sprintf("the group has no offset of %s, so there is nothing to count from", g)}
		}
	}
	return moves, nil
}

const leftOutWarning = "left out %d partitions in which the group has no offset; --allow-new-topics includes them"

// selection is --topic, else the partitions of the copied offsets. Empty means the group's topics.
func (r reset) selection(s *session, have map[topicPartition]int64) map[string][]int32 {
	if len(r.only) > 0 {
		return r.only
	}
	only, leftOut := map[string][]int32{}, 0
	for tp := range r.copied {
		if _, ok := have[tp]; ok || r.allowNew {
			only[tp.topic] = append(only[tp.topic], tp.partition)
		} else {
			leftOut++
		}
	}
	if leftOut > 0 {
		s.warn(leftOutWarning, leftOut)
	}
	return only
}

func newMove(group string, tp topicPartition, have map[topicPartition]int64, to int64) offsetMove {
	m := offsetMove{group: group, topicPartition: tp, to: to, epoch: -1, status: "skipped"}
	if o, ok := have[tp]; ok {
		m.from = &o
	}
	return m
}

// within limits a move to the offsets that the log has.
func (m offsetMove) within(g partitionLog) offsetMove {
	switch {
	case m.to < g.start:
		m.to, m.epoch, m.note = g.start, -1, fmt.Sprintf("%d is before the start", m.to)
	case m.to > g.end:
		m.to, m.epoch, m.note = g.end, -1, fmt.Sprintf("%d is beyond the end", m.to)
	}
	return m
}

// offsetsOf asks for the offsets of a group as its coordinator has them.
func (l *link) offsetsOf(ctx context.Context, group string) (fetched kadm.OffsetResponses, err error) {
	err = patiently(ctx, func() (err error) {
		fetched, err = l.adm.FetchOffsets(ctx, group)
		return cmp.Or(err, fetchError(fetched))
	})
	return fetched, err
}

// fetchError is the error of a partition whose offset could not be read. A deleted topic simply has no offsets.
func fetchError(fetched kadm.OffsetResponses) error {
	for _, o := range fetched.Sorted() {
		if o.Err != nil && !errors.Is(o.Err, kerr.UnknownTopicOrPartition) && !errors.Is(o.Err, kerr.UnknownTopicID) {
			return about(topicPartition{o.Topic, o.Partition}.String(), o.Err)
		}
	}
	return nil
}

// committed is the offsets of a group; a group that does not exist has none.
func (l *link) committed(ctx context.Context, group string) (map[topicPartition]int64, error) {
	out := map[topicPartition]int64{}
	fetched, err := l.offsetsOf(ctx, group)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return out, nil
	}
	if err != nil {
		return nil, about("group "+group, err)
	}
	fetched.Each(func(o kadm.OffsetResponse) {
		if o.Err == nil && o.At >= 0 {
			out[topicPartition{o.Topic, o.Partition}] = o.At
		}
	})
	return out, nil
}

// resetLogs are the partitions that a reset is about.
func (l *link) resetLogs(ctx context.Context, have map[topicPartition]int64, only map[string][]int32, allowNew bool) ([]partitionLog, error) {
	topics := sortedKeys(only)
	if len(only) == 0 {
		known := map[string]bool{}
		for tp := range have {
			known[tp.topic] = true
		}
		topics = sortedKeys(known)
	}
	if len(topics) == 0 {
		return nil, &failure{status: exitNotFound, text: "the group has no offsets", advice: "name topics with --topic, and add --allow-new-topics"}
	}
	logs, err := l.logs(ctx, topics, kgo.ReadUncommitted())
	if err != nil {
		return nil, err
	}
	var out []partitionLog
	for _, g := range logs {
		if wanted := only[g.topic]; len(wanted) > 0 && !slices.Contains(wanted, g.partition) {
			continue
		}
		if _, ok := have[g.topicPartition]; !ok && !allowNew {
			if len(only) == 0 {
				continue
			}
			return nil, &failure{status: exitCondition, text: fmt.Sprintf("the group has no offset of %s", g), advice: "add --allow-new-topics to give it one"}
		}
		out = append(out, g)
	}
	if len(only) == 0 && len(out) < len(logs) {
		l.s.warn(leftOutWarning, len(logs)-len(out))
	}
	for topic, wanted := range only {
		for _, p := range wanted {
			if !slices.ContainsFunc(out, func(g partitionLog) bool { return g.topic == topic && g.partition == p }) {
				return nil, &failure{status: exitNotFound, text: fmt.Sprintf("topic %s has no partition %d", topic, p)}
			}
		}
	}
	return out, nil
}

// resetTargets turns a target into offsets. explicit: it names partitions, and the others stay where they are.
func (l *link) resetTargets(ctx context.Context, target string, have map[topicPartition]int64, logs []partitionLog) (to map[topicPartition]int64, explicit bool, err error) {
	switch {
	case target == "current":
		return have, true, nil
	case target[0] == '+' || target[0] == '-':
		by, err := strconv.ParseInt(target, 10, 64)
		if err != nil {
			return nil, false, usage("--to %s: want %s", target, targetGrammar)
		}
		to = map[topicPartition]int64{}
		for tp, o := range have {
			to[tp] = shifted(o, by)
		}
		return to, false, nil
	}
	p, err := parsePosition(target)
	if err != nil {
		return nil, false, usage("--to %s: want %s", target, targetGrammar)
	}
	to, err = l.resolve(ctx, p, logs)
	return to, p.kind == perPartition, err
}

// shifted is an offset moved by so many records; what is beyond the largest number is that number.
func shifted(offset, by int64) int64 {
	if by > 0 && offset > math.MaxInt64-by {
		return math.MaxInt64
	}
	return offset + by
}

// finishMoves commits the moves with yes, else says that nothing was changed. It sets their statuses.
func (l *link) finishMoves(ctx context.Context, moves []offsetMove, yes bool) error {
	err := l.refuseMembers(ctx, sortedKeys(movesByGroup(moves)))
	switch {
	case yes && err != nil:
		return err
	case yes:
		return l.commitMoves(ctx, moves)
	case err != nil:
		l.s.warn("%s", err)
	}
	for i := range moves {
		moves[i].succeed("planned")
	}
	l.s.say("dry run: nothing changed; add --yes to apply")
	return nil
}

func (m *offsetMove) succeed(status string) {
	if m.status = status; !m.restored && m.from != nil && *m.from == m.to {
		m.status = "unchanged"
	}
}

func movesByGroup(moves []offsetMove) map[string][]*offsetMove {
	out := map[string][]*offsetMove{}
	for i, m := range moves {
		out[m.group] = append(out[m.group], &moves[i])
	}
	return out
}

// refuseMembers finds active groups before any group is changed.
func (l *link) refuseMembers(ctx context.Context, groups []string) error {
	described, _ := l.adm.DescribeGroups(ctx, groups...) // the commit reports a group that cannot be reached
	return each(groups, func(group string) error {
		if len(described[group].Members) > 0 {
			return hasMembers(group, nil)
		}
		return nil
	})
}

func hasMembers(group string, cause error) error {
	return &failure{
		status: exitCondition, text: "group " + group + " has members, so its offsets cannot be changed", err: cause,
		advice: "stop its consumers first; `kctl group members " + group + "` lists them, `kctl group wait " + group + " --state Empty` waits",
	}
}

// patiently does something again while no coordinator is up yet: the first group of a cluster waits for its topic.
func patiently(ctx context.Context, do func() error) error {
	starting := func(err error) bool {
		return errors.Is(err, kerr.CoordinatorNotAvailable) || errors.Is(err, kerr.CoordinatorLoadInProgress) || errors.Is(err, kerr.NotCoordinator)
	}
	return again{passes: starting, pause: 50 * time.Millisecond}.ask(ctx, do)
}

func (l *link) commitMoves(ctx context.Context, moves []offsetMove) error {
	byGroup := movesByGroup(moves)
	return each(sortedKeys(byGroup), func(group string) error { return l.commitGroup(ctx, group, byGroup[group]) })
}

// commitGroup commits without being a member, which a coordinator allows while the group has none. Each move gets its
// status from the answer.
func (l *link) commitGroup(ctx context.Context, group string, moves []*offsetMove) error {
	offsets := kadm.Offsets{}
	for _, m := range moves {
		offsets.Add(kadm.Offset{Topic: m.topic, Partition: m.partition, At: m.to, LeaderEpoch: m.epoch, Metadata: m.metadata})
	}
	var resp kadm.OffsetResponses
	err := patiently(ctx, func() (err error) {
		resp, err = l.adm.CommitOffsets(ctx, group, offsets)
		return cmp.Or(err, resp.Error())
	})
	for _, m := range moves {
		m.succeed("done")
		r, ok := resp.Lookup(m.topic, m.partition)
		if own := itemError(ok, r.Err, err); own != nil {
			m.status, m.note, err = "failed", errorText(own), cmp.Or(err, own)
		}
	}
	if errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.RebalanceInProgress) || errors.Is(err, kerr.StaleMemberEpoch) {
		return hasMembers(group, err)
	}
	return about("group "+group, err)
}
