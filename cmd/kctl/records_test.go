package main

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

func TestProduceAcceptsCommonFileEncodingsAndLayouts(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	for text, form := range map[string]string{
		"\ufeffOrders;\r\nKey;Value\r\nk;v\r\n;\r\n":  "csv",
		"key, value, timestamp,\nk, v, ,\n":           "csv",
		"\ufeff[\n{\"Key\":\"k\",\n\"value\":\"v\"}]": "jsonl",
		"\xff\xfev\x00\r\x00\n\x00":                   "lines -k k",
	} {
		w.expect("produce t --input "+form+" --file "+w.file(text), 0, "1 record,")
	}
	w.expect("produce t --input csv --file "+w.file("key;value;note\nk;v;n"), exit.Usage, `unknown column "note"`)
	w.expect("produce t --input csv --file "+w.file("value,partition\nv,one"), exit.Usage, "line 2, column partition: expected a whole number")
	w.expect("produce t --input jsonl --file "+w.file(`{"id":7}`), exit.Usage, "use --input lines")
	w.expect("produce t --input jsonl --file "+w.file(`{"headers":{"a":"b"}}`), exit.Usage, "headers: expected a list of pairs")
	if t.Failed() {
		return // readAll would wait for the rejected records
	}
	for _, r := range readAll(t, w.addr, "t", 4)[0] {
		if string(r.Key) != "k" || string(r.Value) != "v" {
			t.Errorf("key %q, value %q", r.Key, r.Value)
		}
	}
	w.expect("produce t --input csv --file "+w.file("value,timestamp\nv,46376"), 0, "timestamp 46376 is in 1970")
	w.expect("consume t -s @2027 -n 1", 0, "2027 is in 1970")
	w.expect(`produce t --parse %v\n --file `+w.file("v\r\n"), 0, "!warning", "1 record, 1 ?B")
}

func TestProduceReportsCauseOfRetries(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.OnDisk(t.TempDir()), karsttest.Setting("karst.disk.reserve", "1000000GiB"), karsttest.Topic("t", 1))
	w.waitUntil("produce names the disk error", func() bool { // on a busy machine the timeout may precede the first response
		_, stderr, status := execute(t, "v\n", w.argv("produce t --timeout 1s")...)
		t.Log(stderr)
		return status == exit.Timeout && strings.Contains(stderr, "the last error was: KAFKA_STORAGE_ERROR (56)") &&
			strings.Contains(stderr, "kctl doctor")
	})
	w.waitUntil("the console producer names the disk error", func() bool {
		_, stderr, _ := execute(t, "v\n", w.argv("kafka-console-producer --topic t --producer-property delivery.timeout.ms=1000")...)
		t.Log(stderr)
		return strings.Contains(stderr, "KAFKA_STORAGE_ERROR")
	})
}

func TestConsumeReportsBlockingOpenTransaction(t *testing.T) {
	b := karsttest.Start(t, withFastGroups(karsttest.Topic("t", 1))...)
	w := newHarness(t, b.Bootstrap()[0])
	w.expect("consume t", 0, "!transaction")
	openTxn(t, b, "pay")
	w.expect("consume t", 0, "open transaction blocks reads of t-0 from offset 0")
	w.expect("consume t -g g -s end", 0, "open transaction blocks reads of t-0")
	w.assertOffsets("g", "0") // for this consumer the log ends at the last stable offset
}

func TestControlCharactersDoNotReachATerminal(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	const hostile = "ü\x1b[2J\u009b"
	w.fill("t", hostile, 1)
	w.commit(hostile, "t", 0)
	for _, line := range []string{
		"consume t", "consume t -f %v", "consume t -o jsonl", "kafka-console-consumer --topic t --from-beginning --max-messages 1", "group list",
	} {
		s, out, _ := clitest.NewSession("", nil)
		s.OutTTY = true
		if status := s.ReportError(run(t.Context(), s, w.argv(line))); status != 0 || !strings.Contains(out.String(), `ü\u001b[2J\u009b`) {
			t.Errorf("%s: status %d, %q", line, status, out)
		}
	}
	if got := w.expect("consume t", 0); got != hostile+"\n" {
		t.Errorf("a pipe got %q", got)
	}
}

func TestParseRejectsKcatsTimestamp(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	for _, format := range []string{`%T,%v\n`, `%T{ascii},%%t%v\n`, `%t,%T,%v\n`} {
		w.expect("produce t --parse "+format+" --file "+w.file("1,%tv\n"), exit.Usage, "%d")
	}
	w.expect(`produce t --parse %T,%t%v\n --file `+w.file("1,tv\n"), 0, "1 record")
	w.expect(`produce t --parse %%T%v\n --file `+w.file("%Tv\n"), 0, "1 record")
	w.expectStdout("consume t", "v v")
}

func TestCSVEscapesFormulasUnlessItIsImported(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.commit("=1+2", "t", 0)
	w.expect("group list -o csv", 0, `\n'=1\+2,`)
	w.expect("config get topic t -o csv", 0, "retention.bytes,-1,")
	w.expect("group export =1+2 -o csv --no-headers", 0, `^=1\+2,t,0,0,-1,`)
	w.expect("kafka-consumer-groups --reset-offsets --all-groups --all-topics --to-current --export --dry-run", 0, "!'")
}
