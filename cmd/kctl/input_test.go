package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/batch"
)

func TestEveryCommandParsesSettingsTheSameWay(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	const tool = " --entity-type topics --entity-name t --alter --add-config "
	commands := func(setting, topic string) []string {
		name, value, _ := strings.Cut(setting, "=")
		return []string{
			"topic create " + topic + "1 -c " + setting,
			"kafka-topics --create --topic " + topic + "2 --config " + setting,
			"apply -f " + w.file(fmt.Sprintf("topics: [{name: %s3, configs: {%s: %s}}]", topic, name, value)),
			"topic alter t -c " + setting, "config set topic t " + setting, "kafka-configs" + tool + setting,
		}
	}
	for _, line := range commands("retention.ms=6M", "months") {
		status := exit.Usage
		if strings.HasPrefix(line, "kafka-") {
			status = exit.Failed
		}
		w.expect(line, status, "180d for months or 6m for minutes")
	}
	for _, line := range commands("leader.replication.throttled.replicas="+strings.Repeat("0", 40_000)+":1", "long") {
		status := exit.Usage
		if strings.HasPrefix(line, "kafka-") {
			status = exit.Failed
		}
		w.expect(line, status, "INVALID_CONFIG|InvalidConfiguration", "maximum value size of 32767 bytes")
	}
	w.expect("topic create "+strings.Repeat("t", 40_000), exit.Usage, "limit of 32767 bytes")
	w.expect("topic list", 0, "!months", "!long")
	for i, line := range commands("min.cleanable.dirty.ratio=0.50", "ratio") {
		w.expect(line, 0)
		topic := "t"
		if i < 3 {
			topic = fmt.Sprint("ratio", i+1)
		}
		w.expect("config get topic "+topic+" min.cleanable.dirty.ratio", 0, `0\.50`)
		w.expect("config unset topic "+topic+" min.cleanable.dirty.ratio", 0)
	}
}

func TestTimestampIsStoredAsGivenOrRejected(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	produce := func(text string) []string {
		return []string{
			"produce t --print --input csv --file " + w.file("value,timestamp\nv,"+text+"\n"),
			"produce t --print --input jsonl --file " + w.file(`{"value":"v","timestamp":"`+text+`"}`),
		}
	}
	for _, text := range []string{"1709647629123456", "1709647629123456789", "9999-12-31", "0001-01-01T00:00:00Z", "-99999999999999"} {
		for _, line := range produce(text) {
			w.expect(line, exit.Usage, "milliseconds")
		}
	}
	w.expect("produce t --gen keys=1 --timestamp 2300-01-01", exit.Usage, "2261")
	w.expect("consume t -s @1709647629123456", exit.Usage, "microseconds")
	for text, want := range map[string]string{
		"2024-03-05 14:07:09.123+01": "2024-03-05T13:07:09.123Z", "-86400000": "1969-12-31T00:00:00.000Z",
	} {
		for _, line := range produce(text) {
			w.expect(line, 0, want)
		}
	}
}

func TestTimesBefore1970SelectTheLogStart(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "v", 3)
	const reset = "kafka-consumer-groups --group g --topic t --reset-offsets --execute "
	for _, line := range []string{
		reset + "--to-datetime 1969-12-31T23:59:59.999", reset + "--by-duration P30000D", reset + "--to-datetime 2020-01-01T00:00:00.000+01",
	} {
		w.commit("g", "t", 2)
		w.expect(line, 0)
		w.assertOffsets("g", "0")
	}
	w.expect(reset+"--by-duration P213504D", exit.Failed, "292 years")
	w.expect("consume t -s @1969-12-31T23:59:59.999 -e end", 0, `(?s)v.*v.*v`)
}

func TestConsumeShowsMicrosecondsOfAnotherProducer(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1, "message.timestamp.after.max.ms", "9223372036854775807"))
	const micros = 1709647629123456
	b := batch.NewBuilder(batch.BuilderOptions{})
	w.check(b.Append(batch.Record{Timestamp: micros, Value: []byte("v")}))
	records, err := b.Build()
	w.check(err)
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.Topics = -1, []kmsg.ProduceRequestTopic{{
		Topic: "t", TopicID: w.topicID("t"), Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}},
	}}
	_, err = w.cl.Broker(1).Request(t.Context(), req)
	w.check(err)
	w.expect("consume t -s start -e end -o json", 0, fmt.Sprint(`"timestamp": ?`, micros))
	w.expect("kafka-console-consumer -topic t -from-beginning --max-messages 1 --timeout-ms 9223372036854775807 "+
		"--property print.timestamp=true", 0, fmt.Sprint("CreateTime:", micros))
}

func (w harness) topicID(name string) [16]byte {
	topics, err := w.adm.ListTopics(w.Context(), name)
	w.check(err)
	return topics[name].ID
}

func TestSavedKafkaToolOutputIsRecognizedAsInvalidInput(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.commit("g", "t", 0)
	plan := w.file(`{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1]}]}`)
	const reassign, reset = "kafka-reassign-partitions ", "kafka-consumer-groups --group g --reset-offsets "
	for line, want := range map[string]string{
		reassign + "--generate --broker-list 1 --topics-to-move-json-file " + w.file(`{"topics":[{"topic":"t"}]}`): `below "Proposed.*line 2 and on line 5`,
		reassign + "--execute --reassignment-json-file " + plan:                                                    "to roll back",
		reassign + "--verify --reassignment-json-file " + plan:                                                     "does not contain a reassignment plan",

		"kafka-topics --describe": "kafka-topics", "kafka-log-dirs --describe": "kafka-log-dirs",
		"kafka-get-offsets --topic t": "kafka-get-offsets", "kafka-consumer-groups --describe --group g": "--export",
		reset + "--all-topics --to-earliest --dry-run": "--export",
	} {
		saved := w.file(w.expect(line, 0))
		for _, reader := range []string{
			reassign + "--execute --reassignment-json-file ", "kafka-delete-records --offset-json-file ",
			"kafka-leader-election --election-type preferred --path-to-json-file ", reset + "--execute --from-file ",
		} {
			w.expect(reader+saved, exit.Failed, "this is the output of .*"+want)
		}
	}
}

func TestClientFilesAreParsedLikeJavaAndLibrdkafka(t *testing.T) {
	const module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
	s := startSecured(t, t.TempDir(), "super.users=User:ann;User:bob;User:cy;User:di",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config="+module+` user_ann="a/b" user_bob="b\\t\\" user_cy="@c" user_di="grün";`)
	addr := s.on("SASL_PLAINTEXT").addr
	base := "metadata.broker.list=" + addr + "\nsecurity.protocol=sasl_plaintext\nsasl.mechanisms=PLAIN\n"
	auth := func(password string) string {
		return base + "sasl.jaas.config=" + module + ` username="ann" password="` + password + "\";\n"
	}
	provider := func(class string) string {
		return "config.providers=p\nconfig.providers.p.class=org.apache.kafka.common.config.provider." + class + "ConfigProvider\n"
	}
	dir := t.TempDir()
	s.check(os.WriteFile(filepath.Join(dir, "pw"), []byte("a/b\n"), 0o600))
	jaas := "-Djava.security.auth.login.config=" + s.file("KafkaServer { "+module+"; };\nKafkaClient {\n"+
		`com.sun.security.auth.module.Krb5LoginModule optional;`+module+"\n"+`username="ann" password="${first}${/}b"; };`)
	for name, c := range map[string]struct{ file, opts, rejected string }{
		"JAAS file":          {file: base, opts: "-Xmx1g " + jaas + ` -Dfirst="a"`},
		"no system property": {file: base, opts: jaas, rejected: "line 4: password"},
		"the property wins":  {file: auth("a/b"), opts: jaas},
		"backslashes":        {file: `sasl.password=b\t\` + "\n" + base + "sasl.username=bob"},
		"at sign":            {file: base + "sasl.username=cy\nsasl.password=@c"},
		"ISO 8859-1":         {file: base + "sasl.jaas.config=" + module + " username=di password=\"gr\xfcn\";"},
		"variable":           {file: auth("${p:PW}") + provider("EnvVar")},
		"file":               {file: auth("${p:"+s.file("pw=a/b")+":pw}") + provider("File")},
		"directory":          {file: auth("${p:"+dir+":pw}") + provider("Directory")},
		"missing variable":   {file: auth("${p:NONE}") + provider("EnvVar"), rejected: "not set"},
		"foreign provider":   {file: auth("${p:PW}") + provider("Vault"), rejected: "cannot run the provider class"},
		"outside the allow-list": {
			file:     auth("${p:PW}") + provider("EnvVar") + "config.providers.p.param.allowlist.pattern=P",
			rejected: "allowlist.pattern",
		},
		"password on its own line": {file: base + "sasl.username=ann\nsasl.password=\na/b", rejected: "line 6: not a setting"},
		"password without =":       {file: base + "sasl.username=ann\nsasl.passworda/b", rejected: "line 5: not a setting"},
		"one backslash too many": {
			file: base + "sasl.mechanism=PLAIN\\\nsasl.password=a/b", rejected: "line 4: the value of",
		},
		"address under a typo": {file: "bootstrap.server=" + addr, rejected: "usable broker address"},
		"address of Spring":    {file: "spring.kafka.bootstrap-servers=" + addr, rejected: "usable broker address"},
		"address of Kafka 0.8": {file: "broker.list=" + addr, rejected: "usable broker address"},
		"address of a shell":   {file: "export KAFKA=" + addr, rejected: "usable broker address"},
	} {
		// Whatever goes wrong, the profile keeps the command away from the default address.
		env := map[string]string{
			"KAFKA_OPTS": c.opts, "PW": "a/b", "KCTL_CONFIG": s.file("current: p\nprofiles: {p: {bootstrap: ['" + s.addr + "']}}"),
		}
		session, _, stderr := clitest.NewSession("", env)
		status := session.ReportError(run(t.Context(), session, []string{"topic", "list", "--timeout", "1m", "--command-config", s.file(c.file)}))
		if (status == 0) != (c.rejected == "") || !strings.Contains(stderr.String(), c.rejected) || strings.Contains(stderr.String(), "a/b") {
			t.Errorf("%s: status %d\n%s", name, status, stderr)
		}
	}
}
