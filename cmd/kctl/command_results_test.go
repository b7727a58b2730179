package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/helpcmd"
	"github.com/karstlog/karst/karsttest"
)

func TestBenchCountsWhatTheTopicHolds(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 3))
	w.expect("bench produce t --records 101 --size 10 --clients 2 --duration 5m -o jsonl", 0, `"records":101,"bytes":1010,`, `"errors":0`)
	ends, err := w.adm.ListEndOffsets(t.Context(), "t")
	w.check(err)
	if n := ends["t"][0].Offset + ends["t"][1].Offset + ends["t"][2].Offset; n != 101 {
		t.Errorf("the topic holds %d records", n)
	}
	w.expect("bench consume t --clients 2 -o jsonl", 0, `"records":101,"bytes":1010,`)
	w.expect("bench produce missing", exit.NotFound, "--create")
}

func TestKafkaToolsSelectByTimeAndState(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1, "retention.ms=-1"))
	for _, ms := range []int64{1000, 2000, 3000} {
		w.check(w.cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Timestamp: time.UnixMilli(ms)}).FirstErr())
	}
	w.expect("kafka-get-offsets --topic t --time 1500", 0, "^t:0:1\n$")
	w.expect("kafka-get-offsets --topic t --time 3001", 0, `!t:0:\d`)
	w.expect("kafka-delete-records --offset-json-file "+w.file(`{"partitions":[{"topic":"t","partition":0,"offset":2}]}`),
		0, "low_watermark: 2")
	if starts, err := w.adm.ListStartOffsets(t.Context(), "t"); err != nil || starts["t"][0].Offset != 2 {
		t.Errorf("start offsets %v, %v", starts, err)
	}
	w.expect("kafka-topics --describe --at-min-isr-partitions", 0, "Topic: t\tPartition: 0")
	for _, state := range []string{"under-min-isr", "under-replicated", "unavailable"} {
		w.expect("kafka-topics --describe --"+state+"-partitions", 0, "^$")
	}
	w.expect("kafka-configs --alter --group g --add-config consumer.session.timeout.ms=50000", 0)
	w.expect("kafka-configs --describe --entity-type groups", 0, "group g are:\n  consumer.session.timeout.ms=50000")
	w.expect("kafka-configs --describe --entity-type topics", 0, "topic t are:\n  retention.ms=-1")
	w.expect("cluster members 1", 0, regexp.QuoteMeta(w.addr))
	w.expect("cluster members --ids-below 2", 0, regexp.QuoteMeta(w.addr))
	w.expect("cluster members --ids-below 1", exit.PreconditionFailed, "broker 1 is still a member")
	w.expect("cluster members 7", exit.NotFound, "no broker 7")
}

func TestCompletionOfValuesAndArguments(t *testing.T) {
	for line, want := range map[string]string{
		"topic list -o ya": "yaml", "consume t -o he": "hex", "topic create t -c cleanup.": "cleanup.policy=",
		"acl list -X security.": "security.protocol=", "config get top": "topic", "config get broker d": "default",
		"config set topic t retention.m": "retention.ms=", "explain error SECURITY_": "SECURITY_DISABLED", "completion z": "zsh",
	} {
		out := must(t, "", strings.Fields(helpcmd.CompleteCommandName+" "+line)...)
		if got, _, _ := strings.Cut(strings.TrimSpace(out), "\t"); got != want {
			t.Errorf("%s completes to %q, want %s", line, out, want)
		}
	}
}
