package kafkatools

import (
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// toolOfClass maps the main classes of Kafka's tools to the tools. Package names are omitted,
// because most classes have moved between Kafka releases.
var toolOfClass = map[string]string{
	"AclCommand":                "kafka-acls",
	"BrokerApiVersionsCommand":  "kafka-broker-api-versions",
	"ClusterTool":               "kafka-cluster",
	"ConfigCommand":             "kafka-configs",
	"ConsoleConsumer":           "kafka-console-consumer",
	"ConsoleProducer":           "kafka-console-producer",
	"ConsumerGroupCommand":      "kafka-consumer-groups",
	"ConsumerPerformance":       "kafka-consumer-perf-test",
	"DelegationTokenCommand":    "kafka-delegation-tokens",
	"DeleteRecordsCommand":      "kafka-delete-records",
	"DumpLogSegments":           "kafka-dump-log",
	"EndToEndLatency":           "kafka-e2e-latency",
	"FeatureCommand":            "kafka-features",
	"GetOffsetShell":            "kafka-get-offsets",
	"GroupsCommand":             "kafka-groups",
	"JmxTool":                   "kafka-jmx",
	"Kafka":                     "kafka-server-start",
	"LeaderElectionCommand":     "kafka-leader-election",
	"LogDirsCommand":            "kafka-log-dirs",
	"MetadataQuorumCommand":     "kafka-metadata-quorum",
	"MirrorMaker":               "kafka-mirror-maker",
	"ProducerPerformance":       "kafka-producer-perf-test",
	"ReassignPartitionsCommand": "kafka-reassign-partitions",
	"ShareGroupCommand":         "kafka-share-groups",
	"StorageTool":               "kafka-storage",
	"StreamsGroupCommand":       "kafka-streams-groups",
	"StreamsResetter":           "kafka-streams-application-reset",
	"TopicCommand":              "kafka-topics",
	"TransactionsCommand":       "kafka-transactions",
}

func runClassTool() Tool {
	return Tool{
		name: "kafka-run-class", usage: "run one of Kafka's own tools by class name (Kafka-compatible)", raw: true,
		about: "Runs kctl's implementation of the tool with the specified main class, and passes the remaining " +
			"arguments to it. No Java code is run.",
		// These options serve only the help text. The tool that the class names parses the real
		// options.
		options: []toolOption{{"bootstrap-server", valueOption, "`HOST:PORT`; this and all other options are passed " +
			"to the tool"}},
		examples: []string{
			"kctl kafka-run-class kafka.tools.GetOffsetShell --bootstrap-server localhost:9092",
			"kctl kafka-run-class kafka.admin.BrokerApiVersionsCommand --bootstrap-server localhost:9092",
		},
		run: runClass,
	}
}

func runClass(a *toolCall) error {
	// The class name may follow options of kafka-run-class itself. -name and -loggc concern only
	// the JVM's log files, and are ignored.
	at := slices.IndexFunc(a.operands, func(w string) bool {
		return strings.HasPrefix(w, "kafka.") || strings.HasPrefix(w, "org.apache.kafka.")
	})
	if at >= 0 {
		class, args := a.operands[at], a.operands[at+1:]
		if slices.Contains(a.operands[:at], "-daemon") {
			args = append([]string{"-daemon"}, args...)
		}
		getenv := a.s.Getenv
		a.s.Getenv = func(name string) string { // the script passes -Dname=value on to the JVM
			if name == "KAFKA_OPTS" {
				return getenv(name) + " " + strings.Join(a.operands[:at], " ")
			}
			return getenv(name)
		}
		if tool := FindTool(a.s, []string{toolOfClass[class[strings.LastIndexByte(class, '.')+1:]]}); tool != nil {
			return tool.Execute(a.ctx, a.s, args)
		}
	}
	return exit.Usagef("kafka-run-class cannot run Java code, and supports only these Kafka classes: %s",
		strings.Join(slices.Sorted(maps.Keys(toolOfClass)), ", "))
}
