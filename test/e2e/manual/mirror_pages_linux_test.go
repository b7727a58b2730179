package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// confirming wraps kctl so that the commands which prompt are confirmed, as a person would.
const confirming = `kctl() {
	case "$1 $2" in
	"mirror failover" | "mirror recover" | "mirror delete" | "topic delete") set -- "$@" --yes ;;
	esac
	command kctl "$@"
}`

// followMirrorPage runs the shell blocks and the hidden setup commands of a page, up to a heading
// if the page has it. It saves a block of properties as source.properties.
func (s *site) followMirrorPage(page, until string, before func(block string)) {
	s.t.Helper()
	b, err := os.ReadFile("../../../docs/" + page)
	s.check(err)
	text, _, _ := strings.Cut(string(b), "\n## "+until+"\n")
	// Each cluster has only one broker here.
	text = strings.NewReplacer(",k2:", ",k1:", ",kafka2:", ",kafka1:", ",standby2:", ",standby1:").Replace(text)
	blocks := regexp.MustCompile("(?s)(```sh|```properties|<!-- staging:)[^\n]*\n(.*?)(?:```|-->)")
	for _, m := range blocks.FindAllStringSubmatch(text, -1) {
		before(m[2])
		if m[1] == "```properties" {
			s.check(os.WriteFile(filepath.Join(s.dir, "source.properties"), []byte(m[2]), 0o600))
		} else {
			s.sh(m[2])
		}
	}
}

func (s *site) holds(host, want string) {
	s.t.Helper()
	got := strings.Fields(s.sh("kctl consume orders -s start --exit -o value 2>/dev/null -b " + host))
	if strings.Join(got, " ") != want {
		s.t.Fatalf("%s has %q, want %q", host, got, want)
	}
}

// TestMirrorPages follows the mirror's part of docs/migration.md, and then docs/standby.md. The
// machine k2 is kafka1, where Karst plays the role of Kafka, and k4 is standby1 and an empty
// registry.
func TestMirrorPages(t *testing.T) {
	testkit.SlowParallel(t)
	s := newSite(t, siteOptions{})
	s.sh(confirming + `
		for hosts in etc/*/hosts; do printf '%s\n' '10.0.0.2 kafka1' '10.0.0.4 standby1' >>$hosts; done
		kctl cluster certs kafka1; cp certs/ca.pem kafka-ca.pem
		ssh k2 'cat >/etc/karst/listener.pem; chown karst /etc/karst/listener.pem' <certs/kafka1/listener.pem`)
	for host, settings := range map[string]string{
		"k1": "listeners=PLAINTEXT://0.0.0.0:9092 advertised.listeners=PLAINTEXT://k1:9092 karst.mirror.key=" +
			strings.Repeat("k", 32),
		"k2": "listeners=PLAINTEXT://kafka1:9092,SASL_SSL://kafka1:9094 sasl.enabled.mechanisms=SCRAM-SHA-512 " +
			"ssl.keystore.location=/etc/karst/listener.pem",
		"k4": "listeners=PLAINTEXT://standby1:9092 karst.registry.addr=standby1:8081",
	} {
		s.sh(on(host, "printf '%s\\n' offsets.topic.num.partitions=1 group.initial.rebalance.delay.ms=0 "+
			"mirror.metadata.refresh.interval.ms=200 "+settings+" >>/etc/karst/server.properties; "+
			"systemctl start karst"))
	}
	s.sh(`export MIRROR_PASSWORD=secret
		echo schema.registry.url=http://standby1:8081 >registry.properties
		echo secret | kctl user create mirror --password-file - -b kafka1:9092
		kctl topic create orders -p 1 -b kafka1:9092
		printf '%s\n' a b c | kctl produce orders -b kafka1:9092
		kctl consume orders -g billing -s start -n 2 -b kafka1:9092`)

	s.followMirrorPage("migration.md", "Import a stopped broker", func(block string) {
		switch {
		case strings.Contains(block, "mirror back"):
			s.sh(`echo d | kctl produce orders; test "$(kctl consume orders -g billing -n 1 -o value)" = c`)
		case strings.Contains(block, "mirror delete"):
			s.holds("kafka1:9092", "a b c d")
			s.sh(`test "$(kctl consume orders -g billing -n 1 -o value -b kafka1:9092)" = d
				echo no longer frozen | kctl produce orders -b kafka1:9092`)
		}
	})

	s.followMirrorPage("standby.md", "", func(block string) {
		if strings.Contains(block, "--topics orders") { // the page accepts some lag
			s.sh("kctl mirror status main --wait -b standby1:9092")
		}
	})
	s.sh("echo e | kctl produce orders -b k1:9092; kctl mirror verify main --wait 2m -b standby1:9092")
	s.holds("k1:9092", "a b c d at the standby e")
	s.holds("standby1:9092", "a b c d at the standby e")
}
