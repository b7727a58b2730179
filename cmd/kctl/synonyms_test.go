package main

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

func TestTimesWorkWithAndWithoutAnAtSign(t *testing.T) {
	w := startSingleBroker(t)
	w.expect("topic create t -p 1 -c retention.ms=-1", 0)
	for i, age := range []time.Duration{5 * time.Hour, 3 * time.Hour, time.Hour} {
		r := &kgo.Record{Topic: "t", Value: []byte{'a' + byte(i)}, Timestamp: time.Now().Add(-age)}
		w.check(w.cl.ProduceSync(t.Context(), r).FirstErr())
	}
	w.commit("g", "t", 3)
	date := time.Now().Add(-2 * time.Hour).UTC().Format(time.RFC3339)
	for _, at := range []string{"-2h", "@-2h", date, "@" + date} {
		w.expect("consume t -s "+at, 0, "^c\n$")
		w.expect("consume t -e "+at, 0, "^a\nb\n$")
		w.expect("group reset g -o go=to={{.to}} --to "+at, 0, "^to=2\n")
		w.expect("topic trim t --dry-run -o go=to={{.new_start}} --before "+at, 0, "^to=2\n")
		w.expect("events --since "+at, 0)
	}
	w.expect("events --since @2h", 0)
	w.expect("group reset g -o go=to={{.to}} --to -2", 0, "^to=1\n")
	w.expect("group reset g --to 2200-01-01", 0, "is in the future")
	w.expect("group reset g --to -2M", exit.Usage, "M is ambiguous")
	w.expect("topic trim t --dry-run --before @1700000000", 0, "is in 1970")
	w.expect("group reset g --to 1700000000", 0, "1700000000 is interpreted as an offset")
	w.expect("group reset g --to 1700", 0, "!is interpreted as an offset")
}

func TestSynonymsFromRpkAndKafka(t *testing.T) {
	w := startSingleBroker(t)
	w.expect("topic create t -p 1 -r 1 -c retention.ms=1d", 0)
	must(t, "a\nb\n", w.argv("topic produce t -k k")...)
	w.expect("topic consume t -n 1 -f %k=%v", 0, "^k=a\n$")
	w.expect("--from-beginning topic consume t", 0, "^a\nb\n$")
	// Without a start position, --follow would wait for new records.
	w.expect("consume t --from-beginning --follow -n 2", 0, "^a\nb\n$")
	w.expect("consume t --from-beginning -s 1", exit.Usage, "--from-beginning and --start cannot be used together")
	w.expect("consume t --from-beginning=false -s 1", 0, "^b\n$")
	help := must(t, "", "consume", "--help")
	if got := must(t, "", "topic", "consume", "--help"); got != help || strings.Contains(help, "from-beginning") {
		t.Errorf("consume has the help\n%s\nand topic consume\n%s", help, got)
	}
}

func TestSyntaxOfOtherToolsGetsAHint(t *testing.T) {
	for line, want := range map[string]string{
		"topic list -X brokers=b:1":           "did you mean --bootstrap-server",
		"-X brokers=b:1 topic list":           "did you mean --bootstrap-server",
		"topic list -X pass=hunter2":          "--property sasl.password=@FILE?",
		"cluster health --brokers b:1":        "did you mean --bootstrap-server",
		"cluster health -w":                   "--wait?",
		"cluster info -t":                     "`kctl topic list`",
		"cluster config set a b":              "`kctl config set broker default KEY=VALUE`",
		"cluster partitions move t":           "`kctl partition reassign TOPIC:P --to B,B`",
		"cluster partitions":                  "`kctl partition list`",
		"cluster maintenance disable 1":       "`kctl broker drain ID --undo`",
		"cluster txn list":                    "`kctl txn list`",
		"topic create t -d":                   "--dry-run?",
		"topic describe t -a":                 "--partitions --configs?",
		"topic describe t -p":                 "--partitions?",
		"topic describe t -s":                 "omit it",
		"topic add-partitions t -n 2":         "--to NEW_TOTAL?",
		"topic alter t -s a=b":                "--config?",
		"topic trim t -o 12":                  "--before-offset?",
		"topic produce t -f %v":               "--parse",
		"topic consume t -o start":            "not an offset; did you mean --start POS?",
		"topic consume t -o @-2h":             "not an offset; did you mean --start POS?",
		"topic consume t -o 3:7":              "did you mean --start POS --end POS?",
		"topic consume t -o :end":             "did you mean --exit?",
		"topic consume t -f json":             "--output json?",
		"topic consume t --read-committed":    "--isolation read_committed?",
		"consume t -e -q":                     "--exit?",
		"consume t -q":                        "omit it, because only the records",
		"consume t -u":                        "omit it",
		"consume -C t":                        "omit it",
		"produce t -q":                        "omit it, because the summary",
		"produce -P t":                        "omit it",
		"consume t -s avro":                   "--decode?",
		"group describe g -s":                 "omit it",
		"group seek g --to start":             "`kctl group reset GROUP --to TARGET`",
		"group reset g --to end --topics a,b": "--topic TOPIC --topic TOPIC?",
		"group reset g --to-group h":          "--to group:OTHER?",
		"-b b:1 -G g t":                       "`kctl consume TOPIC --group GROUP`",
	} {
		_, stderr, status := execute(t, "", strings.Fields(line)...)
		if status != exit.Usage || !strings.Contains(stderr, want) || strings.Contains(stderr, "hunter2") {
			t.Errorf("kctl %s: status %d, want %q: %s", line, status, want, stderr)
		}
	}
}
