package main

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

func TestApplyReportsTheBrokersAnswers(t *testing.T) {
	w := witnessOfOne(t, karsttest.Topic("old", 1))
	file := w.file("topics: [{name: good}, {name: bad, configs: {retention.ms: 7 days}}]\n---\ntopics: [{name: old, partitions: 2, " +
		"configs: {segment.ms: soon}}]")
	for _, c := range []struct{ flag, status, topics string }{{"--dry-run", "planned", "[old]"}, {"", "done", "[good old]"}} {
		w.says("apply -f "+file+" "+c.flag, exit.Usage, "good +create .*"+c.status, "bad +create .*failed", "bad +set .*failed",
			"old +add-partitions .*"+c.status, "old +set .*failed")
		topics, err := kadm.NewClient(w.client()).ListTopics(t.Context())
		if got := fmt.Sprint(topics.Names()); err != nil || got != c.topics {
			t.Errorf("after apply %s: %s, %v", c.flag, got, err)
		}
	}
}

func TestApplyReadsAllOfItsInput(t *testing.T) {
	w := witnessOfOne(t)
	file := w.file("topics: [{name: t, configs: {retention.ms: &day 1d, segment.ms: *day}}]\n---\nConfigs: [{resource: topic t, set: " +
		"{segment.bytes: 8MiB}}]\n---\n")
	w.says("apply --prune -f "+file, 0)
	w.says("apply --prune -f "+file, 0, "nothing to change")
	w.says("config get topic t --changed", 0, "retention.ms +86400000", "segment.ms +86400000", "segment.bytes +8388608")
	w.says("apply -f "+file+" more.yaml", exit.Usage, "too many arguments")
	w.says("apply -f more.yaml -f "+file, exit.Usage, "more than once")
	w.says("apply -f "+w.file("topics:\n- name: u\n  replicas: 3"), exit.Usage,
		"line 3: no such field replicas; there are name, partitions, replication_factor, configs")
	w.says("kafka-configs --alter --topic t --topic u --add-config retention.ms=5", 1, "one entity")
	w.says("kafka-topics --create --topic u --topic v", 1, "multiple arguments")
}
