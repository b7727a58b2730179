package kafkatools

const javaShareClient = "this tool is a Java client; run it from an Apache Kafka distribution"

// unsupportedTools lists the remaining tools in Kafka's bin directory, each with the reason and the
// alternative.
var unsupportedTools = map[string]string{
	"kafka-client-metrics":             "use `kctl config set client-metrics NAME`",
	"kafka-console-share-consumer":     javaShareClient + ", or use `kctl share-group work`",
	"kafka-jmx":                        "Karst does not support JMX; read /metrics on a broker's HTTP port",
	"kafka-metadata-shell":             "Karst's metadata log is not in Kafka's format; use `kctl cluster status` and `kctl topic describe`",
	"kafka-mirror-maker":               "MirrorMaker is a Java client; use `kctl mirror create` to mirror another cluster",
	"kafka-preferred-replica-election": "use kafka-leader-election --election-type preferred",
	"kafka-replica-verification": "Karst brokers compare their replicas automatically, and `kctl doctor` " +
		"reports any differences",
	"kafka-share-consumer-perf-test": javaShareClient,
	"kafka-verifiable-consumer": "this tool tests the Java client; run it from an Apache Kafka distribution, " +
		"or use `kctl consume`",
	"kafka-verifiable-producer": "this tool tests the Java client; run it from an Apache Kafka distribution, " +
		"or use `kctl produce`",
	"kafka-verifiable-share-consumer": javaShareClient,
}

// unsupportedTool returns a tool that only fails with the reason; nil if the name is not among unsupportedTools.
func unsupportedTool(name string) *Tool {
	reason, ok := unsupportedTools[name]
	if !ok {
		return nil
	}
	return &Tool{name: name, raw: true, run: func(*toolCall) error { return toolError("%s is not available: %s", name, reason) }}
}
