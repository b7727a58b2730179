package kafkatools

import (
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
)

func TestEveryOptionIsUsedOrDocumentedAsIgnored(t *testing.T) {
	for _, tool := range allTools(nil) {
		g, known := grammars[tool.name], []string{}
		for _, o := range tool.options {
			known = append(known, o.name)
			if tool.raw || o.kind == unsupportedOption || o.name == "version" {
				continue
			}
			read := slices.ContainsFunc(g.actions, func(act action) bool { return act.uses(o.name) })
			if read == strings.Contains(o.doc, "without effect") {
				t.Errorf("%s --%s: an action reads it: %v; its help: %s", tool.name, o.name, read, o.doc)
			}
		}
		for _, act := range g.actions {
			for _, name := range slices.Concat(act.requires.list(), act.accepts.list(), act.rejects.list()) {
				if !slices.Contains(known, name) {
					t.Errorf("%s has no option --%s", tool.name, name)
				}
			}
		}
	}
}

// No command line specifies a broker, so all of these messages must appear before the tool
// connects.
func TestNoOptionIsIgnoredSilently(t *testing.T) {
	const producer, consumer = "kafka-console-producer --topic t ", "kafka-console-consumer --topic t "
	for _, c := range []struct{ line, want string }{
		{"kafka-topics --delete --topic t --config a", "error: --config has no effect with --delete"},
		{"kafka-topics --list --config a", "warning: --config has no effect with --list"},
		{"kafka-topics --create --topic t --partitions 1 --partitions 2", "warning: --partitions has multiple"},
		{"kafka-consumer-groups --delete --all-groups --group g", "error: --group has no effect with --all-groups"},
		{"kafka-consumer-groups --delete --group g --execute", "warning: --execute has no effect"},
		{"kafka-cluster-mirrors --stop --mirror m --topics t --failed", "error: --failed has no effect"},
		{"kafka-acls --remove --topic t --operation Read", "warning: --operation has no effect without"},
		{"kafka-acls --remove --topic t --allow-host h", "error: --allow-host has no effect without"},
		{producer + "--property parse.key=yes", "parse.key has no effect"},
		{producer + "--property key.separator=:", "no effect without parse.key=true"},
		{producer + "--property null.marker=a --property null.marker=b", "sets null.marker more than once"},
		{consumer + "--property key.separator=:", "key.separator has no effect"},
		{producer + "--batch-size 1", "warning: --batch-size has no effect"},
		{producer + "--property parse.keys=true", "parse.keys has no effect"},
		{producer + "--producer-property partitioner.class=P", "partitioner.class has no effect"},
		{producer + "--producer-property max.request.size=10", "max.request.size has no effect"},
		{consumer + "--offset 3", "warning: --offset has no effect without --partition"},
		{consumer + "--consumer-property acks=1", "acks has no effect"},
		{consumer + "--property print.keys=true", "print.keys has no effect"},
		{consumer + "--value-deserializer my.LongDeserializer", "my.LongDeserializer has no effect"},
	} {
		s, _, stderr := clitest.NewSession("", nil)
		argv := strings.Fields(c.line)
		s.ReportError(FindTool(s, argv).Execute(t.Context(), s, argv[1:]))
		if !strings.Contains(stderr.String(), c.want) {
			t.Errorf("%s: %q, want %q", c.line, stderr, c.want)
		}
	}
}
