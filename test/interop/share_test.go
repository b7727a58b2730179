package interop

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestJavaShareConsumer rejects records with Kafka's share consumer, and lets Kafka's tool decode the stored state.
func TestJavaShareConsumer(t *testing.T) {
	s := serve(t, "--set", "share.coordinator.state.topic.num.partitions=1")
	java := func(class string, args ...string) string {
		return run(t, nil, "java", append(javaArgs(tool(t, "KAFKA_JARS"), "org.apache.kafka.tools."+class), args...)...)
	}
	admin := func(stdin, line string) string {
		return run(t, strings.NewReader(stdin), kctl(t), append(strings.Fields(line), "-b", s.Addr)...)
	}
	const jobs = "one\ntwo\nthree\n"
	admin("", "topic create jobs -p 1")
	admin("", "topic create dlq.jobs -c errors.deadletterqueue.group.enable=true")
	admin("", "config set group work share.auto.offset.reset=earliest "+
		"errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true")
	admin(jobs, "produce jobs")
	read := java("consumer.ConsoleShareConsumer",
		"--bootstrap-server", s.Addr, "--topic", "jobs", "--group", "work", "--max-messages", "3", "--reject")
	deadLetters := run(t, nil, tool(t, "KCAT"), "-C", "-q", "-c", "3", "-b", s.Addr, "-t", "dlq.jobs")
	if !strings.Contains(read, jobs) || deadLetters != jobs {
		t.Errorf("the consumer read %q, and the dead letters are %q", read, deadLetters)
	}
	stop(t, s)
	segment := filepath.Join(s.Data, "log", "__share_group_state-0", "00000000000000000000.log")
	dump := java("DumpLogSegments", "--share-group-state-decoder", "--files", segment)
	if !strings.Contains(dump, `"lastOffset":2,"deliveryState":0,"deliveryCount":1`) {
		t.Errorf("the first delivery is not in the dump:\n%s", dump)
	}
}
