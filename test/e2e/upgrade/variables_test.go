package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// The JAAS parser removes one level of escaping, and Kafka's images remove another.
const (
	jaasVariable = `LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG=` +
		`org.apache.kafka.common.security.plain.PlainLoginModule required user_a="sesame\\\\1";`
	retentionVariable = "LOG_RETENTION_HOURS=1000"
)

// staticValues are the values that a broker derives from the two variables and from
// log.retention.ms in its file.
type staticValues struct{ password, retention string }

var (
	literalValues = staticValues{`sesame\\1`, "log.retention.hours=1000"}
	kafkaValues   = staticValues{`sesame\1`, "log.retention.ms=3600000"}
)

func (want staticValues) check(t *testing.T, b *proc.Broker, id int) {
	t.Helper()
	cl := e2ekit.Client(t, b.Addr, kgo.SASL(plain.Auth{User: "a", Pass: want.password}.AsMechanism()))
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: fmt.Sprint(id),
		ConfigNames: []string{"log.retention.ms", "log.retention.hours"},
	}}
	resp, err := req.RequestWith(e2ekit.Within(t), cl.SeedBrokers()[0])
	if err != nil {
		t.Fatalf("broker %d: %v", id, err)
	}
	got := ""
	for _, c := range resp.Resources[0].Configs {
		if c.Source == kmsg.ConfigSourceStaticBrokerConfig && c.Value != nil &&
			(got == "" || c.Name == "log.retention.ms") {
			got = c.Name + "=" + *c.Value
		}
	}
	if got != want.retention {
		t.Fatalf("broker %d has %q, want %s", id, got, want.retention)
	}
}

// modificationTimes lists everything in a directory.
func modificationTimes(t *testing.T, dir string) (list string) {
	t.Helper()
	err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err == nil {
			list += fmt.Sprintln(path, info.ModTime())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func TestUpgradeKeepsTheValuesOfKafkaVariables(t *testing.T) {
	testkit.SlowParallel(t)
	for version, values := range map[string][]staticValues{ // of the first broker and of one that joined
		"0.4.0":              {literalValues, literalValues},
		proc.PreviousVersion: {kafkaValues, literalValues},
	} {
		t.Run(version, func(t *testing.T) { upgradeKafkaVariables(t, proc.ReleaseBinary(t, version), values) })
	}
}

func upgradeKafkaVariables(t *testing.T, released string, values []staticValues) {
	file := filepath.Join(t.TempDir(), "server.properties")
	text := "log.retention.ms=3600000\nsasl.enabled.mechanisms=PLAIN\nkarst.cluster.tls=off\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	c := proc.NewClusterOf(t, 2, func(int) proc.Options {
		return proc.Options{Env: []string{"KAFKA_" + jaasVariable, "KAFKA_" + retentionVariable}}
	})
	c.Broker(1).SetFlags("--config", file, "--id", "1", "--bootstrap")
	c.Broker(2).SetFlags("--config", file, "--id", "2", "--join", c.Broker(1).Gossip)
	run := func(binary string) {
		t.Helper()
		c.SetBinary(binary)
		c.Start()
		for i, b := range c.Brokers {
			values[i].check(t, b, i+1)
		}
		c.Stop()
	}
	for _, b := range c.Brokers {
		b.Listeners = "SASL_PLAINTEXT://" + b.Addr
	}
	run(released)

	c.SetBinary(proc.Binary(t))
	for i, b := range c.Brokers {
		if values[i] == kafkaValues {
			continue
		}
		before := modificationTimes(t, b.Data)
		printedText := b.ExpectStartFailure()
		if dry := b.ExpectStartFailure("--dry-run"); dry != printedText {
			t.Errorf("the dry run says\n%s\nbut the start says\n%s", dry, printedText)
		}
		if modificationTimes(t, b.Data) != before || strings.Contains(printedText, "sesame") {
			t.Errorf("broker %d modified its data or printed the password:\n%s", i+1, printedText)
		}
		for _, variable := range []string{jaasVariable, retentionVariable} {
			name, _, _ := strings.Cut(variable, "=")
			if !strings.Contains(printedText, "KARST_"+name) {
				t.Errorf("broker %d does not ask for KARST_%s:\n%s", i+1, name, printedText)
			}
			b.AddEnv("KARST_" + variable)
		}
	}
	run(proc.Binary(t))
	for i, b := range c.Brokers { // a rollback may remove the added variables, and then needs the old rules
		got, err := os.ReadFile(filepath.Join(b.Data, "settings.reading"))
		if (string(got) == "kafka\n") != (values[i] == kafkaValues) {
			t.Errorf("%s records the interpretation %q, %v", b.Data, got, err)
		}
	}
	run(proc.PreviousReleaseBinary(t))
}
