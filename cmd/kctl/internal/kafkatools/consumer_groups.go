package kafkatools

import (
	"cmp"
	"errors"
	"fmt"
	"regexp/syntax"
	"slices"

	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/internal/ops/groupops"
)

func consumerGroupsTool() Tool {
	tool := groupTool{
		kind: groupops.TypeConsumer, assignor: "ASSIGNMENT-STRATEGY",
		offsets: describeGroupOffsets, members: describeGroupMembers,
	}
	own := []toolOption{{"validate-regex", valueOption, "validate a `REGEX` for a consumer subscription"}}
	return tool.build(slices.Concat(topicOptions, own),
		"kctl kafka-consumer-groups --bootstrap-server localhost:9092 --describe --group billing",
		"kctl kafka-consumer-groups --bootstrap-server localhost:9092 --group billing --topic orders --reset-offsets --to-earliest --execute")
}

func validateRegex(a *toolCall, regex string) {
	_, err := syntax.Parse(regex, syntax.Perl)
	if bad, ok := errors.AsType[*syntax.Error](err); ok {
		a.print("The regular expression `%s` is invalid: %s.", regex, bad.Code)
	} else {
		a.print("The regular expression `%s` is valid.", regex)
	}
}

func describeGroupOffsets(a *toolCall, g *groupops.ConsumerGroup) {
	if len(g.Partitions) == 0 && len(g.Members) == 0 {
		return
	}
	lines := [][]string{{
		"GROUP", "TOPIC", "PARTITION", "LEADER-EPOCH", "CURRENT-OFFSET", "LOG-END-OFFSET", "LAG", "CONSUMER-ID", "HOST", "CLIENT-ID",
	}}
	for _, p := range g.Partitions {
		if p.Committed == nil { // scripts parse this table, so match Kafka: no lag without an offset
			p.Lag = nil
			if p.Member == nil {
				continue
			}
		}
		line := []string{
			g.ID, p.Topic, fmt.Sprint(p.Partition), leaderEpoch(p), numberOrDash(p.Committed),
			numberOrDash(p.End), numberOrDash(p.Lag),
		}
		if p.Member == nil {
			lines = append(lines, append(line, "-", "-", "-"))
		} else {
			lines = append(lines, append(line, *p.Member, "/"+*p.Host, *p.Client))
		}
	}
	for _, m := range g.Members {
		if len(m.Assigned) == 0 {
			lines = append(lines, []string{g.ID, "-", "-", "-", "-", "-", "-", m.ID, "/" + m.Host, m.Client})
		}
	}
	a.print("")
	printGroupTable(a, a.verboseOnly(lines, "LEADER-EPOCH"))
}

func describeGroupMembers(a *toolCall, g *groupops.ConsumerGroup) {
	verbose := []string{"CURRENT-EPOCH", "CURRENT-ASSIGNMENT", "TARGET-EPOCH", "TARGET-ASSIGNMENT", "UPGRADED"}
	lines := [][]string{append([]string{"GROUP", "CONSUMER-ID", "GROUP-INSTANCE-ID", "HOST", "CLIENT-ID", "#PARTITIONS"}, verbose...)}
	var static, mixed bool
	for _, m := range g.Members {
		static, mixed = static || m.Instance != nil, mixed || m.Protocol != g.Members[0].Protocol
		lines = append(lines, []string{
			g.ID, m.ID, cmp.Or(output.StringOrEmpty(m.Instance), "-"), "/" + m.Host, m.Client, fmt.Sprint(len(m.Assigned)),
			numberOrDash(m.Epoch), assignmentText(m.Topics), numberOrDash(g.TargetEpoch),
			assignmentText(m.Target), fmt.Sprint(m.Protocol != groupops.TypeClassic),
		})
	}
	if !static {
		lines = withoutColumns(lines, "GROUP-INSTANCE-ID")
	}
	if !mixed {
		lines = withoutColumns(lines, "UPGRADED")
	}
	a.print("")
	printGroupTable(a, a.verboseOnly(lines, verbose...))
}
