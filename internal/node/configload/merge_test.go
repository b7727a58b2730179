package configload

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/config"
)

// inEffect returns the value of a broker's option, or with "topic " before it, of a topic's.
func inEffect(l *LoadedConfig, name string) string {
	layers := config.Layers{Static: l.Static}
	if ofTopic, ok := strings.CutPrefix(name, "topic "); ok {
		v, _ := layers.TopicValue(ofTopic)
		return v.Value
	}
	switch value, set := l.Static[name]; {
	case name == "log.dirs":
		return strings.Join(l.Broker.LogDirs, ",")
	case name == "node.id":
		return fmt.Sprint(l.Broker.NodeID)
	case set:
		return value
	}
	v, _ := layers.BrokerValue(name)
	return v.Value
}

func TestJAASVariableOverSeveralLines(t *testing.T) {
	for _, broker := range []loadCase{{}, {env: "KARST_JOIN=k2:7946"}, {dirs: "/d/raft"}} {
		for _, lineEnd := range []string{" \\\n", " \\\r\n  ", "\n"} {
			o := broker.options(t)
			o.Environ = append(o.Environ, "KARST_DATA=/d", "KARST_CLUSTER_TLS=off", "KAFKA_LISTENERS=MY_SHOP://:9092",
				"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=MY_SHOP:SASL_PLAINTEXT", "KAFKA_SASL_ENABLED_MECHANISMS=PLAIN",
				"KAFKA_LISTENER_NAME_MY_SHOP_PLAIN_SASL_JAAS_CONFIG=org.apache.kafka.common.security.plain."+
					"PlainLoginModule required"+lineEnd+`user_a="1"`+lineEnd+"user_b=\"2\";\n")
			l, err := Load(o)
			if err != nil {
				t.Fatalf("%v, %q: %v", broker, lineEnd, err)
			}
			contains(t, l.Static["listener.name.my_shop.plain.sasl.jaas.config"], `user_b="2"`)
			if strings.Contains(fmt.Sprint(l.Warnings), "backslash") != (lineEnd == "\n") {
				t.Errorf("%v, %q: %v", broker, lineEnd, l.Warnings)
			}
		}
	}
}

func TestVariablesThatKafkaIgnoresDoNotFailStartup(t *testing.T) {
	ofImages := []string{"karst.create.topics", "karst.cluster.id"}
	for _, o := range config.Options(config.ScopeBroker) {
		name, own := strings.CutPrefix(o.Name, "karst.")
		if !own || isSecurity(o.Name) || slices.Contains(ofImages, o.Name) {
			continue
		}
		for _, rest := range []string{"=WARN", "=true", "=3", "=k:9092", "=6M", "=${X}", "=", "_FILE=/none"} {
			if _, err := Load(loadCase{env: variableOf(name) + rest}.options(t)); err != nil {
				t.Errorf("%s%s: %v", variableOf(name), rest, err)
			}
		}
	}
	runCases(t, []loadCase{
		{
			name: "the file counts", file: "karst.log.level=debug", env: "KAFKA_LOG_LEVEL=WARN",
			want: "karst.log.level=debug", warned: []string{"KAFKA_LOG_LEVEL: this environment variable is ignored"},
		},
		{name: "an application's", env: "KAFKA_TOPIC_MAX_PARTITIONS=3", warned: []string{"set KARST_TOPIC_MAX_PARTITIONS"}},
		{
			name: "a Java topic policy", file: "create.topic.policy.class.name=a.B\nalter.config.policy.class.name=a.C",
			warned: []string{"use karst.topic.min.replication.factor, karst.topic.max.partitions and karst.topic.protected"},
		},
		{name: "our own", env: "KARST_LOG_LEVEL=LOUD", wantErr: []string{"LOUD"}},
		{name: "security", env: "KAFKA_CLUSTER_TLS_CERT=/c", wantErr: []string{"karst.cluster.tls.key"}},
	})
}

func TestConflictsAreReported(t *testing.T) {
	for _, c := range []struct {
		file, env, warning string
		findings           int
	}{
		{"log.retention.ms=5", "KAFKA_LOG_RETENTION_HOURS=1", "takes precedence over KAFKA_LOG_RETENTION_HOURS=1", 0},
		{"log.flush.interval.ms=9", "KAFKA_LOG_FLUSH_SCHEDULER_INTERVAL_MS=5", "whereas Kafka would use", 1},
	} {
		l := load(t, loadCase{file: c.file, env: c.env}.options(t))
		contains(t, fmt.Sprint(l.Warnings), c.warning)
		if len(l.Broker.Outdated) != c.findings {
			t.Errorf("%v: findings %v", c, l.Broker.Outdated)
		}
	}
}
