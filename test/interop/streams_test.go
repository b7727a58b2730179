package interop

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

// TestKafkaStreams runs clients/StreamsCheck.java on three brokers and kills the group's coordinator in the middle.
func TestKafkaStreams(t *testing.T) {
	c := serveCluster(t, "group.streams.min.heartbeat.interval.ms=100", "offsets.topic.num.partitions=1")
	java := func(args ...string) []string { return javaArgs(tool(t, "KAFKA_JARS"), args...) }
	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
	defer cancel()
	app := exec.CommandContext(ctx, "java", java("clients/StreamsCheck.java", c.bootstrap(), t.TempDir())...)
	stdin, _ := app.StdinPipe() // both fail only after Start
	stdout, _ := app.StdoutPipe()
	app.Stderr = app.Stdout
	if err := app.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = app.Wait() })
	printed := bufio.NewScanner(stdout)
	awaitLine := func(want string) {
		t.Helper()
		for printed.Scan() {
			if printed.Text() == want {
				return
			}
			t.Log(printed.Text())
		}
		t.Fatalf("the application ended before it printed %q", want)
	}
	awaitLine("running")

	run(t, nil, kctl(t), "group", "wait", "app", "--state", "Stable", "--timeout", "1m", "--bootstrap-server", c.bootstrap())
	members := []string{"--bootstrap-server", c.bootstrap(), "--describe", "--group", "app", "--members", "--verbose", "--timeout", "60000"}
	words := func(table string) string { return strings.Join(strings.Fields(table), " ") }
	testkit.Await(t, func() error { // the group may change between the two commands
		kafkas := run(t, nil, "java", append(java("org.apache.kafka.tools.streams.StreamsGroupCommand"), members...)...)
		if ours := run(t, nil, kctl(t), append([]string{"kafka-streams-groups"}, members...)...); words(ours) != words(kafkas) {
			return fmt.Errorf("kctl prints\n%s\nand Kafka's tool\n%s", ours, kafkas)
		}
		return nil
	})
	var group struct{ Coordinator int }
	described := run(t, nil, kctl(t), "group", "describe", "app", "-o", "json", "--bootstrap-server", c.bootstrap())
	if err := json.Unmarshal([]byte(described), &group); err != nil {
		t.Fatal(err)
	}
	coordinator := c.Brokers[group.Coordinator-1]
	fmt.Fprintln(stdin)
	coordinator.Kill()
	awaitLine("ok")

	segment := filepath.Join(coordinator.Data, "log", "__consumer_offsets-0", "00000000000000000000.log")
	dump := run(t, nil, "java", java("org.apache.kafka.tools.DumpLogSegments", "--offsets-decoder", "--files", segment)...)
	for _, field := range []string{
		`"lastAssignmentConfigs":[{"key":"num.standby.replicas","value":"1"}]`, `"userEndpoint":{"host":"instance2","port":8080}`,
		`"assignmentTimestamp"`, `"standbyTasks":[{`, `"activeTasksPendingRevocation":[{`, `"name":"app-counts-changelog"`,
	} {
		if !strings.Contains(dump, field) {
			t.Errorf("kafka-dump-log does not show %s in\n%s", field, tail(dump))
		}
	}
}
