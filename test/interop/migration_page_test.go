package interop

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/test/internal/proc"
)

// migrationPage plays a user who follows docs/migration.md, with a Kafka broker and a Karst broker.
type migrationPage struct {
	*realKafka
	karst    *proc.Broker
	home     string
	local    *strings.Replacer // maps the page's addresses and paths to the test's
	commands string            // where kctl goes without -b
}

// TestMigrationGuide runs every shell block of docs/migration.md in order. It mirrors a real Kafka
// broker, cuts over and rolls back, and then imports that broker's directory and rolls back again.
func TestMigrationGuide(t *testing.T) {
	t.Parallel()
	p := &migrationPage{
		realKafka: newRealKafka(t, kafka4, "num.partitions=1"), home: t.TempDir(),
		karst: serve(t, "--set", "karst.mirror.key="+strings.Repeat("k", 32), "--set", "offsets.topic.num.partitions=1",
			"--set", "group.initial.rebalance.delay.ms=0"),
	}
	p.local = strings.NewReplacer("kafka1:9092", p.plain, "localhost:9092", p.plain, "k1:9092", p.karst.Addr,
		"kafka2:9092", p.plain,
		"/var/lib/kafka/data", p.dir, "/var/lib/karst", filepath.Join(p.home, "karst"), "server.properties", p.config)
	p.useKafka()
	page, err := os.ReadFile("../../docs/migration.md")
	p.must(err)
	var imported *proc.Broker
	for _, m := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		switch block := m[1]; {
		case strings.Contains(block, "schema copy"): // it is for a Kafka without _schemas
		case strings.Contains(block, "mirror back"):
			p.sh(`echo d | kctl produce orders; test "$(kctl consume orders -g billing -n 1 -o value)" = c`)
			p.sh(block)
			p.commands = p.plain
			p.sh(`test "$(kctl consume orders -g billing -n 1 -o value)" = d`)
			p.commands = p.karst.Addr
		case strings.Contains(block, "storage import"):
			p.stop()
			p.commands = p.plain
			p.sh(block)
		case strings.Contains(block, "kctl serve"):
			// serveOn has a --data of its own. The console would take its default port.
			args := regexp.MustCompile(`kctl serve|--data \S+`).ReplaceAllString(p.local.Replace(block), "")
			imported = serveOn(t, p.plain, append(strings.Fields(args), "--http-addr", "")...)
			p.sh(`printf '%s\n' e f | kctl produce orders; test "$(kctl consume orders -g billing -n 1 -o value)" = e`)
		case strings.Contains(block, "kafka-consumer-groups.sh"):
			stop(t, imported)
			p.start()
			p.sh("until kctl group describe billing; do sleep 0.2; done") // the coordinator has loaded
			p.sh(block)
		default:
			p.sh(block)
		}
	}
	p.sh(`test "$(kctl consume orders -g billing -n 1 -o value)" = f
		test "$(kctl consume orders -s start -n 6 -o value | tr -d '\n')" = abcdef`)
}

func (p *migrationPage) useKafka() {
	p.start()
	p.commands = p.plain
	p.sh(`kctl topic create orders clicks _schemas
		echo secret | kctl user create mirror --password-file -
		kctl acl create --allow mirror --op read --op describe-configs --topic '*'
		printf '%s\n' a b c | kctl produce orders
		kctl consume orders -g billing -s start -n 2`)
	p.commands = p.karst.Addr
	// The page's own file needs TLS. TestMirrorPages runs that.
	p.write(filepath.Join(p.home, "source.properties"), "bootstrap.servers="+p.sasl+
		"\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"+
		"sasl.username=mirror\nsasl.password=secret\n")
	authFlags := p.client(p.sasl, kgo.SASL(scram.Auth{User: "mirror", Pass: "secret"}.AsSha256Mechanism()))
	retryUntilDone(p.t, "the user can log in", authFlags.Ping)
}

func (p *migrationPage) sh(script string) {
	p.t.Helper()
	tool := javaArgs(p.jars, toolClass["kafka-consumer-groups"])
	prelude := fmt.Sprintf(`set -eo pipefail
		kctl() { if [ "$1 $2" = "mirror delete" ]; then set -- "$@" --yes; fi; "$KCTL" "$@"; }
		kafka-consumer-groups.sh() { java '%s' "$@"; }
		`, strings.Join(tool, "' '"))
	ctx, cancel := context.WithTimeout(p.t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", prelude+p.local.Replace(script))
	cmd.Dir, cmd.WaitDelay = p.home, time.Second
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + p.home, "KCTL=" + kctl(p.t), "KCTL_TIMEOUT=2m",
		"KCTL_BOOTSTRAP_SERVER=" + p.commands,
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		p.t.Fatalf("%s\n%v\n%s", script, err, out)
	}
}
