package main

import (
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

// bench runs a workload, and returns the measurements that are not null.
func (w harness) bench(line string) map[string]float64 {
	w.Helper()
	var result map[string]any
	w.check(json.Unmarshal([]byte(w.expect("bench "+line+" -o json", 0)), &result))
	measurements := map[string]float64{}
	for key, value := range result {
		if number, ok := value.(float64); ok {
			measurements[key] = number
		}
	}
	return measurements
}

func (w harness) sumEndOffsets(topic string) (sum float64) {
	ends, err := w.adm.ListEndOffsets(w.Context(), topic)
	w.check(err)
	for _, end := range ends[topic] {
		sum += float64(end.Offset)
	}
	return sum
}

func TestRawBenchCountsWhatAClientReads(t *testing.T) {
	w := newHarness(t, karsttest.StartCluster(t, 2, karsttest.Topic("t", 10)).Bootstrap()[0])
	// A request holds three such batches, so each leader gets two different ones.
	sent := w.bench("produce t --raw -z lz4 --size 100KiB --batch-size 320KiB --records 1")["records"]
	sent += w.bench("produce t --raw --size 10 --batch-size 200 --clients 2 --acks 1 --records 500")["records"]
	w.waitUntil("all records are committed", func() bool { return w.sumEndOffsets("t") == sent })
	for _, flags := range []string{"", "--raw", "--raw --clients 3 -X fetch.max.bytes=300"} {
		if read := w.bench("consume t " + flags)["records"]; read != sent || sent < 506 {
			t.Errorf("consume %s: %v records of %v", flags, read, sent)
		}
	}
	if read := w.bench("consume t --raw --repeat --duration 5m --records 5000")["records"]; read < 5000 {
		t.Errorf("--repeat has read %v records", read)
	}
	w.expect("bench produce t --raw --size 2MiB --records 1", exit.Failed, "partition")
	w.expect("bench produce t --raw --acks 0", exit.Usage, "--acks 1 or all")
	w.expect("bench consume t --raw --isolation read_committed", exit.Usage, "aborted")
}

func TestBenchOfTransactions(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	if got := w.bench("produce t --transaction 2 --clients 2 --records 10"); got["records"] != 10 ||
		got["transactions_per_second"] == 0 {
		t.Error(got)
	}
	// Each client commits 2, 2 and 1 records.
	w.waitUntil("six markers follow the records", func() bool { return w.sumEndOffsets("t") == 16 })
	for _, flags := range []string{"--raw", "--isolation read_committed"} {
		if read := w.bench("consume t " + flags)["records"]; read != 10 {
			t.Errorf("consume %s: %v records", flags, read)
		}
	}
}

func TestBenchExcludesWarmUp(t *testing.T) {
	t.Parallel()
	w, cpu := startSingleBroker(t, karsttest.Topic("t", 2)), ""
	if runtime.GOOS == "linux" {
		cpu = fmt.Sprint(" --broker-cpu ", os.Getpid())
	}
	for _, workload := range []string{"produce t --raw", "produce t", "tail t --raw", "tail t"} {
		span := 50 * time.Millisecond
		w.waitUntil(workload+" has counted some records, and not all", func() bool {
			span *= 2 // until it is long enough for this machine
			before := w.sumEndOffsets("t")
			got := w.bench(fmt.Sprint(workload, cpu, " --size 10 --batch-size 1KiB --rate 5000/s --warm-up ", 3*span/2,
				" --duration ", span))
			after := w.sumEndOffsets("t")
			_, hasCPU := got["broker_cpu_seconds_per_gib"]
			return got["records"] > 0 && got["records"] < 0.8*(after-before) && hasCPU == (cpu != "")
		})
	}
}

func TestRawBenchAuthenticates(t *testing.T) {
	s := startSecured(t, t.TempDir())
	s.expect("topic create t", 0)
	s.expect("user create app --password-file "+s.file("pw"), 0)
	s.expect("acl create --allow app --op read --topic t", 0)
	sent := s.bench("produce t --raw --records 1")["records"]
	for _, mechanism := range []string{"PLAIN", "SCRAM-SHA-512"} {
		app := s.on("SASL_SSL", "sasl.mechanism="+mechanism, "sasl.username=app", "sasl.password=pw")
		if read := app.bench("consume t --raw")["records"]; read != sent || sent == 0 {
			t.Errorf("%s: %v records of %v", mechanism, read, sent)
		}
		app.expect("bench produce t --raw --records 1", exit.Denied)
	}
}
