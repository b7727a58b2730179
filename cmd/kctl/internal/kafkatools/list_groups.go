package kafkatools

import (
	"context"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops/groupops"
)

func listGroupsTool() Tool {
	return Tool{
		name: "kafka-groups", usage: "list groups of every type (Kafka-compatible)",
		options: commonOptions(
			toolOption{"list", switchOption, "list the groups"},
			toolOption{"group-type", valueOption, "only groups of `TYPE`: classic, consumer, share or streams"},
			toolOption{"protocol", valueOption, "only groups with protocol type `NAME`"},
			toolOption{"consumer", switchOption, "only consumer groups, using either the classic or the consumer protocol"},
			toolOption{"share", switchOption, "only share groups"},
			toolOption{"streams", switchOption, "only streams groups"},
		),
		examples: []string{
			"kctl kafka-groups --bootstrap-server localhost:9092 --list",
			"kctl kafka-groups --bootstrap-server localhost:9092 --list --consumer",
		},
		run: func(a *toolCall) error {
			if kind := a.value("group-type"); kind != "" && !groupops.IsOneOf(kind, groupops.Types) {
				return exit.Usagef("--group-type %s: expected classic, consumer, share or streams", kind)
			}
			return a.withClient(listAllGroups)
		},
	}
}

func listAllGroups(ctx context.Context, a *toolCall, l *admin.Client) error {
	listed, err := groupops.ListGroups(ctx, l.OpsClient())
	if err != nil {
		return err
	}
	rows := [][]any{{"GROUP", "TYPE", "PROTOCOL"}}
	for _, g := range listed.Sorted() {
		switch kind := groupops.TypeOf(g); {
		case a.has("group-type") && !strings.EqualFold(a.value("group-type"), kind):
		case a.has("protocol") && a.value("protocol") != g.ProtocolType:
		case a.has("consumer") && g.ProtocolType != "consumer" && g.ProtocolType != "":
		case a.has("share") && kind != "share", a.has("streams") && kind != "streams":
		default:
			rows = append(rows, []any{g.Group, capitalized(kind), g.ProtocolType})
		}
	}
	a.printPadded(rows, " ", 24, 24)
	return nil
}
