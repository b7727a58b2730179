package ui

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// Users redirect the output of one of Kafka's tools into a file and pass that file to the next
// command. kctl recognises such a file and reports what it is, but does not use it: the output of
// --generate contains two plans, and that of --execute contains the plan that undoes the
// reassignment.

// kafkaOutputs recognises the output of each of Kafka's tools by a typical line. The first entry
// that matches wins.
var kafkaOutputs = []struct {
	line       func() *regexp.Regexp
	tool, keep string
}{
	{
		lazyregexp.New(`(?m)^\s*Proposed partition reassignment configuration`), "kafka-reassign-partitions --generate",
		`keep only the JSON below "Proposed partition reassignment configuration"; the JSON below "Current" is for rolling back`,
	},
	{
		lazyregexp.New(`(?m)^\s*(Current partition replica assignment|Save this to use as the --reassignment-json-file)`),
		"kafka-reassign-partitions", "the JSON in this output is the previous replica assignment; to roll back to " +
			"it, remove everything except the JSON from the file",
	},
	{
		lazyregexp.New(`(?m)^\s*(Status of partition reassignment|Current partition reassignments|No partition reassignments)`),
		"kafka-reassign-partitions --verify or --list", "it does not contain a reassignment plan; create one with --generate",
	},
	{
		lazyregexp.New(`(?m)^\s*Querying brokers for log directories`), "kafka-log-dirs",
		"it does not contain a reassignment plan; create one with kafka-reassign-partitions --generate",
	},
	{
		lazyregexp.New(`(?m)^\s*Topic: ?\S+\s+(TopicId|Partition)`), "kafka-topics --describe",
		"it does not contain a reassignment plan; create one with kafka-reassign-partitions --generate",
	},
	{
		lazyregexp.New(`(?m)^\s*Executing records delete operation`), "kafka-delete-records",
		"the output cannot be used as input; use the JSON file that was passed to kafka-delete-records",
	},
	{
		lazyregexp.New(`(?m)^\s*GROUP +TOPIC +PARTITION +`), "kafka-consumer-groups",
		"this table cannot be imported; to export offsets in the format that --from-file expects, run " +
			"kafka-consumer-groups with --reset-offsets --to-current --dry-run --export",
	},
	{
		lazyregexp.New(`\A(\s*[\w.-]+:\d+:-?\d*\s*\n)*\s*[\w.-]+:\d+:-?\d*\s*\z`), "kafka-get-offsets",
		`convert its lines to TOPIC,PARTITION,OFFSET to set a group's offsets, ` +
			`or to {"partitions":[{"topic":"T","partition":0,"offset":1}]} to delete records`,
	},
	{
		lazyregexp.New(`(?m)^\s*(\[\d{4}-[^]]*\] (WARN|INFO|ERROR)|SLF4J|WARN(ING)?:|Warning:|Picked up \w+_OPTIONS)`),
		"a Kafka tool, including log messages", "remove the log messages from the file",
	},
}

// ExplainIfKafkaToolOutput replaces a file's parse error by an explanation, if the file is the
// saved output of one of Kafka's tools.
func ExplainIfKafkaToolOutput(text []byte, err error) error {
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

// jsonLines returns a hint with the numbers of the first two lines that begin a JSON object, or "".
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
	return " (JSON starts on " + strings.Join(found, " and on ") + ")"
}
