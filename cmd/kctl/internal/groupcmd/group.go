// Package groupcmd implements `kctl group`: members, lag and committed offsets.
package groupcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/protocol/private"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "group",
		Usage: "list, describe, watch and wait for groups of every type; move, save and delete their offsets",
		Subcommands: []*cli.Command{
			groupListCommand(s),
			groupDescribeCommand(s),
			groupMembersCommand(s),
			groupWatchCommand(s),
			groupWaitCommand(s),
			groupResetCommand(s),
			groupExportCommand(s),
			groupImportCommand(s),
			groupDeleteCommand(s),
			groupDeleteOffsetsCommand(s),
		},
	}
}

// ConsumerGroup is a group as its coordinator shows it.
type ConsumerGroup struct {
	ID           string
	kind         string // one of Types; "" when the broker is too old to tell
	State        string
	protocolType string
	Assignor     string
	Coordinator  int32
	Epoch        *int32 // nil in a classic group, as is TargetEpoch
	TargetEpoch  *int32
	Topology     *Topology // of a streams group
	Members      []GroupMember
	Partitions   []GroupPartition
	rebalances   []private.Rebalance
	topics       int // topics with an offset or an assignment
}

// GroupMember is a member of a group.
type GroupMember struct {
	ID       string                 `json:"member_id"`
	Instance *string                `json:"instance_id"`
	Client   string                 `json:"client_id"`
	Host     string                 `json:"host"`
	Topics   Partitions             `json:"assignment"`
	Protocol string                 `json:"protocol"` // one of Types
	Epoch    *int32                 `json:"epoch"`
	Target   Partitions             `json:"target_assignment"` // in a group of the consumer protocol
	Thread   *Thread                `json:"streams"`
	Assigned []admin.TopicPartition `json:"-"`
	group    string
}

// Lag sums the known partition lags. It is nil if none is known.
func (g *ConsumerGroup) Lag() *int64 {
	var sum *int64
	for _, p := range g.Partitions {
		if p.Lag != nil {
			if sum == nil {
				sum = new(int64)
			}
			*sum += *p.Lag
		}
	}
	return sum
}

// Unmeasured counts the partitions whose leader did not answer. Their lag is missing from the total.
func (g *ConsumerGroup) Unmeasured() (n int) {
	for _, p := range g.Partitions {
		if p.exists && p.Lag == nil {
			n++
		}
	}
	return n
}

func warnOfUnmeasured(s *ui.Session, groups []ConsumerGroup) {
	for _, g := range groups {
		if n := g.Unmeasured(); n > 0 {
			s.Warn("the lag of group %s leaves out %d partitions whose leader did not answer", g.ID, n)
		}
	}
}

// TimeLag is that of the partition that is farthest behind, in seconds.
func (g *ConsumerGroup) TimeLag() *float64 {
	var most *float64
	for _, p := range g.Partitions {
		if p.TimeLag != nil && (most == nil || *p.TimeLag > *most) {
			most = p.TimeLag
		}
	}
	return most
}

func groupColumns() []output.Column[ConsumerGroup] {
	return []output.Column[ConsumerGroup]{
		{Key: "group", Doc: "the group", Value: func(g ConsumerGroup) any { return g.ID }},
		{
			Key: "type", Doc: "classic, consumer (KIP-848), share or streams; null when the broker is too old to tell",
			Value: func(g ConsumerGroup) any { return output.TextOrNull(g.kind) },
		},
		{
			Key: "state", Doc: "Empty, PreparingRebalance, CompletingRebalance, Stable, Dead, Assigning, Reconciling, NotReady",
			Value: func(g ConsumerGroup) any { return g.State },
		},
		{Key: "members", Right: true, Doc: "number of members", Value: func(g ConsumerGroup) any { return len(g.Members) }},
		{Key: "topics", Right: true, Doc: "topics with an offset or an assignment", Value: func(g ConsumerGroup) any { return g.topics }},
		{
			Key: "lag", Right: true,
			Doc:   "records to read in all partitions; one without an offset counts from its log start; null when no partition can be measured",
			Value: func(g ConsumerGroup) any { return g.Lag() }, Text: func(g ConsumerGroup) string { return countOrNothing(g.Lag()) },
		},
		{
			Key: "time_lag_seconds", Head: "TIME LAG", Right: true,
			Doc:   "age of the oldest record that is still to be read; 0 without lag; null when it is not known",
			Value: func(g ConsumerGroup) any { return g.TimeLag() },
			Text:  func(g ConsumerGroup) string { return output.SecondsOrNothing(g.TimeLag()) },
		},
		{
			Key: "protocol_type", Wide: true, Doc: "what the members are: consumer, connect, ...",
			Value: func(g ConsumerGroup) any { return g.protocolType },
		},
		{
			Key: "assignor", Wide: true, Doc: "how partitions are divided; null without members",
			Value: func(g ConsumerGroup) any { return output.TextOrNull(g.Assignor) },
		},
		{Key: "coordinator", Right: true, Doc: "the broker that coordinates it", Value: func(g ConsumerGroup) any { return g.Coordinator }},
	}
}

func countOrNothing(n *int64) string {
	if n == nil {
		return ""
	}
	return units.FormatCount(*n)
}

func groupListCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list groups with their lag",
		ArgsUsage: "[GROUP...]",
		Description: cmdline.Describe("",
			"kctl group list",
			"kctl group list --state Empty -o name",
			"kctl group list --type consumer -o json"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringSliceFlag{Name: "state", Usage: "only groups in `STATE`: Empty, Stable, ...; repeatable"},
			&cli.StringSliceFlag{Name: "type", Usage: "only groups of `TYPE`: classic, consumer, share, streams; repeatable"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, groupColumns(), groupList),
	}
}

func groupList(s *ui.Session, c *cli.Context) ([]ConsumerGroup, error) {
	l, ctx, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	named := c.Args().Slice()
	groups, err := DescribeGroups(ctx, l, named)
	if err != nil {
		return nil, err
	}
	groups = slices.DeleteFunc(groups, func(g ConsumerGroup) bool {
		return !IsOneOf(g.State, c.StringSlice("state")) || !IsOneOf(g.kind, c.StringSlice("type")) || onlyShare(c) && g.kind != Share
	})
	err = fillTotals(ctx, l, groups)
	warnOfUnmeasured(s, groups)
	return groups, err
}

func IsOneOf(word string, wanted []string) bool {
	return len(wanted) == 0 || slices.ContainsFunc(wanted, func(w string) bool { return strings.EqualFold(w, word) })
}

// ListGroups asks every broker. It waits for a coordinator that is taking over, and for a lost broker to leave the metadata.
func ListGroups(ctx context.Context, l *admin.Client) (listed kadm.ListedGroups, err error) {
	err = retryCoordinator(ctx, func() error {
		listed, err = admin.RetryLostBroker(ctx, l, func() (kadm.ListedGroups, error) { return l.Admin.ListGroups(ctx) })
		return err
	})
	return listed, err
}

func missingGroup(name string) error {
	return &exit.Error{Text: "group " + name, Err: kerr.GroupIDNotFound, Advice: "`kctl group list` shows what exists"}
}

// PartitionsText is "orders:0,1 payments:0".
func PartitionsText(topics Partitions) string {
	var parts []string
	for _, t := range slices.Sorted(maps.Keys(topics)) {
		var numbers []string
		for _, p := range topics[t] {
			numbers = append(numbers, fmt.Sprint(p))
		}
		parts = append(parts, t+":"+strings.Join(numbers, ","))
	}
	return strings.Join(parts, " ")
}

func memberColumns() []output.Column[GroupMember] {
	return []output.Column[GroupMember]{
		{Key: "member_id", Head: "MEMBER", Doc: "the member", Value: func(m GroupMember) any { return m.ID }},
		{Key: "group", Wide: true, Doc: "its group", Value: func(m GroupMember) any { return m.group }},
		{
			Key: "instance_id", Head: "INSTANCE", Doc: "group.instance.id of a static member, else null",
			Value: func(m GroupMember) any { return m.Instance },
		},
		{Key: "client_id", Head: "CLIENT", Doc: "client.id", Value: func(m GroupMember) any { return m.Client }},
		{Key: "host", Doc: "where it connects from", Value: func(m GroupMember) any { return m.Host }},
		{Key: "partitions", Right: true, Doc: "number of partitions it has", Value: func(m GroupMember) any { return len(m.Assigned) }},
		{
			Key: "assignment", Doc: "its partitions, by topic",
			Value: func(m GroupMember) any { return m.Topics }, Text: func(m GroupMember) string { return PartitionsText(m.Topics) },
		},
		{Key: "protocol", Wide: true, Doc: "classic, consumer, share or streams", Value: func(m GroupMember) any { return m.Protocol }},
		{Key: "epoch", Wide: true, Right: true, Doc: "its epoch; null in a classic group", Value: func(m GroupMember) any { return m.Epoch }},
	}
}

func groupMembersCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:      "members",
		Usage:     "list the members of groups and what they have",
		ArgsUsage: "GROUP...",
		Description: cmdline.Describe("",
			"kctl group members billing",
			"kctl group members billing -o jsonl"),
		Flags: cmdline.FlagSet(nil, output.Flags(), admin.Flags()),
		Action: output.Listing(s, memberColumns(), func(s *ui.Session, c *cli.Context) ([]GroupMember, error) {
			if err := cmdline.NeedArgs(c, 1, -1, "group"); err != nil {
				return nil, err
			}
			l, ctx, closeClient, err := open(s, c)
			if err != nil {
				return nil, err
			}
			defer closeClient()
			groups, err := DescribeGroups(ctx, l, c.Args().Slice())
			var out []GroupMember
			for _, g := range groups {
				out = append(out, g.Members...)
			}
			return out, err
		}),
	}
}
