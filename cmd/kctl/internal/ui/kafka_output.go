package ui

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"github.com/karstlog/karst/internal/pattern"
)

// People redirect the output of one of Kafka's tools into a file and give that to the next command.
// kctl recognises such a file and says what it is, but does not use it: the output of --generate
// holds two plans, and that of --execute holds the plan which undoes the move.

// kafkaOutputs recognises the output of each of Kafka's tools by a typical line. The first entry
// that matches wins.
var kafkaOutputs = []struct {
	line       func() *regexp.Regexp
	tool, keep string
}{
	{
		pattern.Lazy(`(?m)^\s*Proposed partition reassignment configuration`), "kafka-reassign-partitions --generate",
		`keep only the JSON below "Proposed partition reassignment configuration"; the one below "Current" is for a rollback`,
	},
	{
		pattern.Lazy(`(?m)^\s*(Current partition replica assignment|Save this to use as the --reassignment-json-file)`),
		"kafka-reassign-partitions", "keep only the JSON, which is the assignment before the move, to roll back",
	},
	{
		pattern.Lazy(`(?m)^\s*(Status of partition reassignment|Current partition reassignments|No partition reassignments)`),
		"kafka-reassign-partitions --verify or --list", "it holds no plan; --generate prints one",
	},
	{
		pattern.Lazy(`(?m)^\s*Querying brokers for log directories`), "kafka-log-dirs",
		"it holds no plan; kafka-reassign-partitions --generate prints one",
	},
	{
		pattern.Lazy(`(?m)^\s*Topic: ?\S+\s+(TopicId|Partition)`), "kafka-topics --describe",
		"it holds no plan; kafka-reassign-partitions --generate prints one",
	},
	{
		pattern.Lazy(`(?m)^\s*Executing records delete operation`), "kafka-delete-records",
		"it is a report; give the file that the tool was run with",
	},
	{
		pattern.Lazy(`(?m)^\s*GROUP +TOPIC +PARTITION +`), "kafka-consumer-groups",
		"it is a table for people; --reset-offsets --to-current --dry-run --export prints a file for --from-file",
	},
	{
		pattern.Lazy(`\A(\s*[\w.-]+:\d+:-?\d*\s*\n)*\s*[\w.-]+:\d+:-?\d*\s*\z`), "kafka-get-offsets",
		`write its lines as TOPIC,PARTITION,OFFSET for a group, or as {"partitions":[{"topic":"T","partition":0,"offset":1}]} to delete records`,
	},
	{
		pattern.Lazy(`(?m)^\s*(\[\d{4}-[^]]*\] (WARN|INFO|ERROR)|SLF4J|WARN(ING)?:|Warning:|Picked up \w+_OPTIONS)`),
		"one of Kafka's tools, with its log lines", "remove those lines",
	},
}

// ExplainKafkaOutput replaces a file's parse error by an explanation, if the file is the saved
// output of one of Kafka's tools.
func ExplainKafkaOutput(text []byte, err error) error {
	if err == nil || json.Valid(text) {
		return err
	}
	for _, o := range kafkaOutputs {
		if o.line().Match(text) {
			return fmt.Errorf("this is the output of %s: %s%s", o.tool, o.keep, jsonLines(text))
		}
	}
	return err
}

// jsonLines names the first lines that begin a JSON object.
func jsonLines(text []byte) string {
	var found []string
	n := 0
	for line := range bytes.Lines(text) {
		n++
		if bytes.HasPrefix(line, []byte("{")) && len(found) < 2 {
			found = append(found, fmt.Sprint("line ", n))
		}
	}
	if len(found) == 0 {
		return ""
	}
	return " (JSON begins in " + strings.Join(found, " and in ") + ")"
}
