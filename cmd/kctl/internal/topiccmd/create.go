package topiccmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
)

func topicCreateCommand(s *ui.Session) *cli.Command {
	cols := changeColumns(
		detailColumn("partitions", "", "number of partitions", output.PlainText),
		detailColumn("replication_factor", "RF", "number of replicas per partition", output.PlainText),
		detailColumn("id", "-", "the topic id", nil),
		detailColumn("configs", "-", "the specified settings", nil),
	)
	return cmdline.KindMutating.Command(&cli.Command{
		Name:      "create",
		Usage:     "create topics",
		ArgsUsage: "TOPIC...",
		Description: cmdline.BuildDescription("Creates one or more topics, and waits until they are visible on every live "+
			"broker and each partition has a leader.",
			"kctl topic create orders",
			"kctl topic create orders -p 6 -c retention.ms=7d -c cleanup.policy=compact,delete",
			"kctl topic create orders --if-not-exists --dry-run -o json",
			"kctl topic create placed --assignments '0:1,2;1:2,3'"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.IntFlag{Name: "partitions", Aliases: []string{"p"}, Usage: "`N`: number of partitions (default: the " +
				"broker's num.partitions)"},
			&cli.IntFlag{
				Name: "replication-factor", Aliases: []string{"r"}, Usage: "`N`: number of replicas per partition " +
					"(default: the broker's default.replication.factor)",
			},
			cmdline.ConfigFlag(),
			&cli.StringSliceFlag{
				Name: "assignments",
				Usage: "`PARTITION:BROKER,BROKER`: manual replica assignment, with the preferred leader first; " +
					"repeatable or separated by semicolons",
			},
			&cli.BoolFlag{Name: "if-not-exists", Usage: "do not fail if a topic already exists"},
			cmdline.NoWaitFlag(),
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, cols, topicCreate),
	})
}

func topicCreate(s *ui.Session, c *cli.Context) ([]change, error) {
	if err := cmdline.CheckArgCount(c, 1, -1, "topic"); err != nil {
		return nil, err
	}
	template, err := admin.NewTopicFromFlags(c)
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	var topics []kmsg.CreateTopicsRequestTopic
	for _, name := range c.Args().Slice() {
		t := template
		t.Topic = name
		topics = append(topics, t)
	}
	var rows []change
	settings := map[string]string{} // the same for all new topics
	status, err := l.Run(c, l.TopicCreation(topics, func(t ops.TopicOutcome) error {
		switch {
		case errors.Is(t.Err, kerr.TopicAlreadyExists) && c.Bool("if-not-exists"): // its settings may differ from the request
			rows = append(rows, change{topic: t.Topic, action: "create", status: ops.ChangeUnchanged})
		case errors.Is(t.Err, kerr.InvalidReplicaAssignment):
			return exit.Wrap("topic "+t.Topic, assignmentError(ctx, l, t.Err, template))
		case t.Err != nil:
			return exit.Wrap("topic "+t.Topic, configHint(t.Err, template.Configs))
		default:
			rows = append(rows, change{topic: t.Topic, action: "create", details: createDetails(t.Created, template)})
			for _, setting := range t.Created.Configs {
				settings[setting.Name] = output.StringOrEmpty(setting.Value)
			}
		}
		return nil
	}))
	if text := retentionText(settings); text != "" && !c.IsSet("output") {
		subject := "the topic "
		if len(topics) > 1 {
			subject = "each new topic "
		}
		s.FinalNote = strings.TrimSpace(subject + text + "\n" + s.FinalNote)
	}
	return withStatus(rows, status), err
}

// withStatus sets the status of the rows that do not have one yet.
func withStatus(rows []change, status string) []change {
	for i := range rows {
		rows[i].status = cmp.Or(rows[i].status, status)
	}
	return rows
}

// assignmentError gives a rejected replica assignment the exit status NotFound if it names an
// unknown broker. Kafka uses one error code for every kind of invalid assignment.
func assignmentError(ctx context.Context, l *admin.Client, rejection error, t kmsg.CreateTopicsRequestTopic) error {
	var brokers []int32
	for _, a := range t.ReplicaAssignment {
		brokers = append(brokers, a.Replicas...)
	}
	if exit.IsNotFound(l.RequireBrokers(ctx, brokers...)) {
		return &exit.Error{Status: exit.NotFound, Err: rejection}
	}
	return rejection
}

// configHint adds a spelling suggestion to the error about a rejected setting.
func configHint(err error, given []kmsg.CreateTopicsRequestTopicConfig) error {
	for _, g := range given {
		if _, known := config.Lookup(config.ScopeTopic, g.Name); !known && err != nil {
			if near := config.SuggestOptionName(config.ScopeTopic, g.Name); near != "" {
				return &exit.Error{Err: err, Advice: fmt.Sprintf("unknown setting %s; did you mean %s?", g.Name, near)}
			}
		}
	}
	return err
}

func createDetails(t kmsg.CreateTopicsResponseTopic, asked kmsg.CreateTopicsRequestTopic) output.OrderedObject {
	var o output.OrderedObject
	if n := max(t.NumPartitions, asked.NumPartitions, int32(len(asked.ReplicaAssignment))); n > 0 {
		o = append(o, output.Field{Key: "partitions", Value: n})
	}
	if n := max(t.ReplicationFactor, asked.ReplicationFactor); n > 0 {
		o = append(o, output.Field{Key: "replication_factor", Value: n})
	}
	if t.TopicID != [16]byte{} {
		o = append(o, output.Field{Key: "id", Value: ops.TopicID(t.TopicID)})
	}
	configs := output.OrderedObject{}
	for _, c := range asked.Configs {
		configs = append(configs, output.Field{Key: c.Name, Value: *c.Value})
	}
	return append(o, output.Field{Key: "configs", Value: configs})
}

func topicAddPartitionsCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name:      "add-partitions",
		Usage:     "add partitions to topics",
		ArgsUsage: "TOPIC...",
		Description: cmdline.BuildDescription("Increases the partition count of topics. Partitions cannot be removed later. "+
			"Adding partitions changes which partition a key maps to, so per-key ordering is not preserved across "+
			"the change.",
			"kctl topic add-partitions orders --to 12",
			"kctl topic add-partitions orders --to 12 --dry-run"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.IntFlag{Name: "to", Usage: "`N`: new total number of partitions"},
			cmdline.NoWaitFlag(),
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, changeColumns(
			detailColumn("from", "", "previous number of partitions", output.PlainText),
			detailColumn("to", "", "new number of partitions", output.PlainText),
		), topicAddPartitions),
	})
}

func topicAddPartitions(s *ui.Session, c *cli.Context) ([]change, error) {
	if err := cmdline.CheckArgCount(c, 1, -1, "topic"); err != nil {
		return nil, err
	}
	to := c.Int("to")
	if to < 1 {
		return nil, exit.Usagef("missing --to N, the new total number of partitions")
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	topics, err := l.Topics(ctx, c.Args().Slice(), true)
	if err != nil {
		return nil, err
	}
	from := map[string]int{}
	var wanted []kmsg.CreatePartitionsRequestTopic
	for _, t := range topics {
		from[*t.Topic] = len(t.Partitions)
		r := kmsg.NewCreatePartitionsRequestTopic()
		r.Topic, r.Count = *t.Topic, int32(to)
		wanted = append(wanted, r)
	}
	var rows []change
	status, err := l.Run(c, l.PartitionAddition(wanted, func(t ops.TopicOutcome) error {
		if t.Err == nil {
			details := output.OrderedObject{{Key: "from", Value: from[t.Topic]}, {Key: "to", Value: to}}
			rows = append(rows, change{topic: t.Topic, action: "add-partitions", details: details})
		}
		return t.Failure()
	}))
	return withStatus(rows, status), err
}
