package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/checkcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

// An invalid command, or one that refers to something that does not exist, exits with the status
// that scripts expect and a message that gives the reason.
func TestInvalidCommandsExitWithStatusAndReason(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	at := []string{"-b", b.Bootstrap()[0], "--timeout", "60s"}
	file := func(text string) string {
		name := filepath.Join(t.TempDir(), "f")
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	topic := func(text string) string { return file("topics:\n- name: odd\n" + text) }
	for _, c := range []struct {
		line   string
		status int
		want   string // on stdout or stderr
	}{
		{"group wait g --lag=-1", exit.Usage, "not be negative"},
		{"group wait g --members=-1", exit.Usage, "not be negative"},
		{"group watch g --every 0", exit.Usage, "greater than 0"},
		{"group watch g -n 0", exit.Usage, "at least 1"},
		{"group watch", exit.Usage, "missing group"},
		{"group describe none", exit.NotFound, "group list"},
		{"group export none", exit.NotFound, "has no committed offsets"},
		{"group delete none --yes", exit.NotFound, "group list"},
		{"group delete none --dry-run", exit.NotFound, "group list"},
		{"group delete none --dry-run --if-exists", exit.OK, "unchanged"},
		{"group delete-offsets none --topic t --yes", exit.NotFound, "no committed offsets for"},
		{"group delete-offsets none", exit.Usage, "missing --topic"},
		{"group import", exit.Usage, "no offsets"},
		{"group import --yes --dry-run", exit.Usage, "cannot be used"},
		{"group reset none --to start", exit.NotFound, "--allow-new-topics"},
		{"group reset none", exit.Usage, "missing --to"},
		{"group reset none --to 9223372036854775808 --topic t --allow-new-topics", exit.Usage, "expected start, end"},
		{"partition reassign t", exit.Usage, "missing reassignment target"},
		{"partition reassign -r 1", exit.Usage, "--all"},
		{"partition reassign t --all -r 1", exit.Usage, "cannot be used"},
		{"partition reassign t -r 0", exit.Usage, "at least 1"},
		{"partition reassign t -r=-1", exit.Usage, "at least 1"},
		{"partition reassign t -r 99999", exit.Usage, "at least 1"},
		{"partition reassign t -r 2", exit.PreconditionFailed, "cannot place"},
		{"partition reassign --status --cancel", exit.Usage, "mutually exclusive"},
		{"partition reassign t --to 1 --cancel", exit.Usage, "mutually exclusive"},
		{"partition reassign t -r 1 --yes --dry-run", exit.Usage, "cannot be used"},
		{"partition reassign t --to 77", exit.NotFound, "broker 77 is not a live broker"},
		{"partition reassign none -r 1", exit.NotFound, "UNKNOWN_TOPIC_OR_PARTITION (3)"},
		{"partition reassign t:9 -r 1", exit.NotFound, "no partition 9"},
		{"partition reassign --cancel t", exit.OK, ""},
		{"partition rebalance t", exit.Usage, "too many arguments"},
		{"partition elect", exit.Usage, "--all"},
		{"partition elect t:9", exit.NotFound, "no partition 9"},
		{"check lag", checkcmd.ExitUnknown, "UNKNOWN"},
		{"check lag none", checkcmd.ExitUnknown, "UNKNOWN"},
		{"check lag none --nonsense", checkcmd.ExitUnknown, "--nonsense"},
		{"check lag none --time-lag soon", checkcmd.ExitUnknown, "not a duration"},
		{"doctor --only leaderless,leaderless", exit.OK, "nothing to do"},
		{"config get", exit.Usage, "missing resource"},
		{"config get broker one", exit.Usage, "not a broker id"},
		{"config set topic t", exit.Usage, "missing KEY=VALUE"},
		{"config set topic t =1", exit.Usage, "expected KEY=VALUE"},
		{"config set topic t retention.ms=99999999999999999999", exit.Usage, "INVALID_CONFIG (40)"},
		{"topic describe none", exit.NotFound, "UNKNOWN_TOPIC_OR_PARTITION (3)"},
		{"apply", exit.Usage, "missing -f"},
		{"apply -f " + topic("  partitions: -1\n"), exit.Usage, "at least 1"},
		{"apply -f " + topic("  configs: {retention.ms: }\n"), exit.Usage, "retention.ms: expected a value"},
		{"apply -f " + topic("  configs: {cleanup.policy: {a: b}}\n"), exit.Usage, "cleanup.policy: expected a value"},
		{"apply -f " + topic("  configs: {retention.ms: soon}\n"), exit.Usage, "INVALID_CONFIG (40)"},
		{"apply -f " + topic("  configs: {cleanup.policy: [compact, delete]}\n"), exit.OK, "compact,delete"},
		{"config get topic odd cleanup.policy -o jsonl", exit.OK, `"value":"compact,delete"`},
	} {
		stdout, stderr, status := execute(t, "", append(strings.Fields(c.line), at...)...)
		if status != c.status || !strings.Contains(stdout+stderr, c.want) {
			t.Errorf("kctl %s: status %d, %q; want %d and %q", c.line, status, stdout+stderr, c.status, c.want)
		}
		if status != exit.OK && !strings.HasPrefix(stderr, "error:") && !strings.HasPrefix(stdout, "UNKNOWN:") {
			t.Errorf("kctl %s: no error on stderr: %q", c.line, stderr)
		}
	}
	if _, stderr, status := execute(t, "", "check", "health", "--timeout", "soon"); status != checkcmd.ExitUnknown {
		t.Errorf("check health with a wrong flag: status %d, %s", status, stderr)
	}
	if _, stderr, status := execute(t, "", "group", "list", "-b", "127.0.0.1:1", "--timeout", "2s"); status != exit.Timeout ||
		!strings.Contains(stderr, "kctl serve") {
		t.Errorf("nobody there: status %d, %s", status, stderr)
	}
}

// An offset shift beyond the bounds of the log moves the group to the log's end or start.
func TestHugeOffsetShiftsAreClampedToTheLog(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	at := func(stdin string, line ...string) string {
		t.Helper()
		stdout, stderr, status := execute(t, stdin, append(line, "-b", b.Bootstrap()[0])...)
		if status != exit.OK {
			t.Fatalf("kctl %v: status %d, %s", line, status, stderr)
		}
		return stdout
	}
	at("a\nb\nc\n", "produce", "t")
	at("", "group", "reset", "g", "--to", "1", "--topic", "t", "--allow-new-topics", "--yes")
	for to, want := range map[string]string{"+9223372036854775807": `"to":3`, "-9223372036854775808": `"to":0`, "9223372036854775807": `"to":3`} {
		if out := at("", "group", "reset", "g", "--to="+to, "-o", "jsonl"); !strings.Contains(out, want) {
			t.Errorf("--to %s: %s", to, out)
		}
	}
}

// The Kafka-compatible tools wait until brokers report the new value, and brokers report a setting
// in its canonical form.
func TestKafkaToolsAcceptNonCanonicalSettingValues(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	for _, pair := range []string{"cleanup.policy=[compact, delete]", "retention.ms= 5000 "} {
		stdout, stderr, status := execute(t, "", "kafka-configs", "--bootstrap-server", b.Bootstrap()[0], "--alter", "--topic", "t",
			"--add-config", pair)
		if status != exit.OK || !strings.Contains(stdout, "Completed updating config for topic t.") {
			t.Errorf("%s: status %d, %s%s", pair, status, stdout, stderr)
		}
	}
}
