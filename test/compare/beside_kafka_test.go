//go:build compare && linux

package compare

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/proc"
)

var (
	benchRounds   = flag.Int("bench-rounds", 5, "rounds of each workload")
	benchTime     = flag.Duration("bench-time", 3*time.Second, "measured time of a run")
	benchWarmUp   = flag.Duration("bench-warm-up", 3*time.Second, "of Kafka by each workload; three brokers get 9 times")
	benchLeadIn   = flag.Duration("bench-lead-in", 4*time.Second, "load before the measured time of a run")
	benchHotMiB   = flag.Int("bench-hot", 512, "MiB that the consumer reads again and again")
	benchEarlier  = flag.String("earlier", "", "another kctl, whose brokers run in the same rounds")
	earlierRounds = flag.Int("earlier-rounds", 99, "in how many of the last rounds it takes part")
)

func benchShortLeadIn() time.Duration { return min(*benchLeadIn, 250*time.Millisecond) }

// workload is a run of kctl bench. Each has a new topic.
type workload struct {
	name       string
	partitions int
	args       string
	gauges     []gauge
}

func (w workload) consumes() bool { return strings.HasPrefix(w.args, "consume") }

func recordsGauge(goal float64) gauge {
	return gauge{name: "records/s", goal: goal, noWorse: goal == 0}
}

func cpuGauge(goal float64) gauge {
	return gauge{name: "CPU per GiB", unit: "s", cost: true, goal: goal}
}

func p99Gauge(goal float64) gauge {
	return gauge{name: "request p99", unit: "ms", cost: true, goal: goal}
}

var (
	commitsGauge = gauge{name: "commits/s", noWorse: true}
	memoryGauge  = gauge{name: "memory", unit: "MiB", cost: true}
	startGauge   = gauge{name: "time", unit: "ms", cost: true}

	// benchKeys says where a sample has each gauge.
	benchKeys = map[string]string{
		"records/s": "records_per_second", "commits/s": "transactions_per_second", "memory": "mib", "time": "ms",
		"CPU per GiB": "broker_cpu_seconds_per_gib", "request p99": "latency_ms_p99",
	}

	workloadsOfOne = []workload{
		{ // the README's typical one
			"produce 1 KiB with franz-go, acks=all", 6, "produce --batch-size 16KiB",
			[]gauge{recordsGauge(2), cpuGauge(0.33), memoryGauge},
		},
		{
			"produce 1 KiB, 6 partitions, acks=1", 6, "produce --raw --acks 1",
			[]gauge{recordsGauge(2), cpuGauge(0.4), p99Gauge(0.5)},
		},
		{
			"produce 100 B, 100 partitions, acks=1", 100, "produce --raw --acks 1 --size 100",
			[]gauge{recordsGauge(2), cpuGauge(0.4), p99Gauge(0.5)},
		},
		{"consume 1 KiB from the page cache", 6, "consume --raw --repeat", []gauge{recordsGauge(1.2), cpuGauge(0.5)}},
		{
			"produce and consume 1 KiB at the tail", 6, "tail --raw",
			[]gauge{recordsGauge(0), {name: "CPU per GiB", unit: "s", cost: true, oursAtMost: 1.5}},
		},
		{"transactions, 1 producer", 6, "produce --transaction 1 --size 100", []gauge{commitsGauge}},
		{"transactions, 16 producers", 6, "produce --transaction 1 --size 100 --clients 16", []gauge{commitsGauge}},
	}
	workloadsOfThree = []workload{
		{"produce 1 KiB to three brokers, acks=all", 6, "produce --raw", []gauge{recordsGauge(0), cpuGauge(0)}},
	}
	workloadOfStart = workload{name: "start to the first acknowledged record", gauges: []gauge{startGauge, memoryGauge}}
)

// benchSample is what a run has measured, by the JSON keys of kctl bench. It is nil without a run.
type benchSample map[string]float64

// The targets in the order of a result's fields.
const targetOurs, targetOfKafka, targetEarlier = 0, 1, 2

func TestWorkloadsBesideKafka(t *testing.T) {
	kinds, earlier := []targetKind{targetKarst(proc.Binary(t)), newTargetKafka(t)}, ""
	if *benchEarlier != "" {
		kinds, earlier = append(kinds, targetKarst(*benchEarlier)), strings.TrimPrefix(filepath.Base(*benchEarlier), "kctl-")
	}
	var one, three, start []result
	t.Run("start", func(t *testing.T) {
		start = inRounds([]workload{workloadOfStart}, len(kinds), func(_ workload, kind int) (s benchSample) {
			t.Run("", func(t *testing.T) {
				ms, mib := timeStart(t, kinds[kind])
				s = benchSample{"ms": ms, "mib": mib}
			})
			return s
		})
	})
	t.Run("one", func(t *testing.T) { one = measureWorkloads(t, kinds, 1, workloadsOfOne, *benchWarmUp) })
	t.Run("three", func(t *testing.T) { three = measureWorkloads(t, kinds, 3, workloadsOfThree, 9**benchWarmUp) })

	all := slices.Concat(one, three, start)
	text := resultsTable(all, earlier)
	if t.Failed() {
		text += "\nSome runs ended with an error, and are left out.\n"
	}
	publish(t, "machine", machineText(t)+roundsText(earlier))
	publish(t, "workloads", text)
	for _, r := range all {
		if f := r.judge(); f.missed {
			t.Errorf("%s: %s misses its goal of %s", r.workload, r.name, f.goal)
		}
	}
	if *pagePath == "" || len(one) == 0 || len(start) == 0 {
		return
	}
	only := func(results []result, names ...string) []result {
		return slices.DeleteFunc(slices.Clone(results), func(r result) bool { return !slices.Contains(names, r.name) })
	}
	svg, docs := chart(only(one, "records/s", "commits/s", "CPU per GiB")), filepath.Dir(*pagePath)
	must(t, os.WriteFile(filepath.Join(docs, "performance.svg"), []byte(svg), 0o644))
	memory := only(one, "memory")[0]
	memory.workload = "under the typical load"
	must(t, rewrite(filepath.Join(docs, "..", "README.md"), "headline",
		headline(one[0], only(one, "records/s"), memory, start[0])))
}

func measureWorkloads(t *testing.T, kinds []targetKind, brokers int, all []workload, warmUp time.Duration) []result {
	var targets []target
	for _, kind := range kinds {
		targets = append(targets, kind.cluster(t, brokers))
	}
	runs := 0
	run := func(w workload, c target, leadIn, span time.Duration) benchSample {
		runs++
		topic := fmt.Sprint("run", runs)
		c.create(t, topic, w.partitions)
		defer c.remove(t, topic)
		if w.consumes() {
			c.bench(t, topic, fmt.Sprint("produce --raw --batch-size 64KiB --records ", *benchHotMiB<<10))
		}
		return c.bench(t, topic, fmt.Sprint(w.args, " --warm-up ", leadIn, " --duration ", span))
	}
	for _, w := range all {
		t.Logf("warm-up, %s: %v", w.name, run(w, targets[targetOfKafka], 0, warmUp))
	}
	syscall.Sync()
	return inRounds(all, len(targets), func(w workload, i int) benchSample {
		began, leadIn := time.Now(), *benchLeadIn
		if brokers > 1 || w.consumes() || w.gauges[0] == commitsGauge { // they do not fill a cache
			leadIn = benchShortLeadIn()
		}
		s := run(w, targets[i], leadIn, *benchTime)
		t.Logf("%s, %v, in %.1f s: %v", w.name, []string{"Karst", "Kafka", "earlier"}[i], time.Since(began).Seconds(), s)
		return s
	})
}

// inRounds runs each workload against all targets in turn. Who follows whom changes by round,
// because a run finds the memory that the one before has freed.
func inRounds(all []workload, targets int, run func(w workload, target int) benchSample) (results []result) {
	samples := make([][3][]benchSample, len(all))
	for round := range *benchRounds {
		order := []int{targetOurs, targetOfKafka, targetEarlier}
		order = slices.Concat(order[round/2%3:], order[:round/2%3])
		if round%2 == 1 {
			slices.Reverse(order)
		}
		for i, w := range all {
			for _, target := range order {
				if target >= targets {
					continue
				}
				var s benchSample
				if target != targetEarlier || *benchRounds-round <= *earlierRounds {
					s = run(w, target)
				}
				samples[i][target] = append(samples[i][target], s)
			}
		}
	}
	for i, w := range all {
		for _, g := range w.gauges {
			of := func(target int) (values []float64) {
				for _, s := range samples[i][target] {
					v, ok := s[benchKeys[g.name]]
					if !ok {
						v = math.NaN()
					}
					values = append(values, v)
				}
				return values
			}
			results = append(results, result{w.name, g, of(targetOurs), of(targetOfKafka), of(targetEarlier)})
		}
	}
	return results
}

// bench runs kctl bench, and adds the peak memory of the first broker to its figures.
func (c target) bench(t *testing.T, topic, args string) benchSample {
	for _, p := range c.processes {
		args += fmt.Sprint(" --broker-cpu ", p)
	}
	cmd := exec.Command(proc.Binary(t), strings.Fields(fmt.Sprint("bench ", args, " -o json -b ", c.addr, " ", topic))...)
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &said
	done := make(chan error, 1)
	go func() { done <- cmd.Run() }()
	s := benchSample{}
	for tick := time.Tick(250 * time.Millisecond); ; {
		s["mib"] = max(s["mib"], c.processes[0].statusMiB(t, "VmRSS"))
		select {
		case <-tick:
			continue
		case err := <-done:
			if err != nil {
				t.Errorf("kctl bench %s: %v\n%s", args, err, &said)
				return nil
			}
		}
		var figures map[string]any
		must(t, json.Unmarshal(out.Bytes(), &figures))
		for _, key := range benchKeys {
			if v, ok := figures[key].(float64); ok {
				s[key] = v
			}
		}
		return s
	}
}

func roundsText(earlier string) string {
	text := fmt.Sprintf("- **Rounds** of the first table: %d, each run %g s after %g s of load that is not counted.\n"+
		"  That is %.2g s for the consumer, transactions and three brokers.\n"+
		"- **Warm-up:** Kafka first runs each workload for %g s, and its three brokers for %g s.\n",
		*benchRounds, benchTime.Seconds(), benchLeadIn.Seconds(), benchShortLeadIn().Seconds(),
		benchWarmUp.Seconds(), 9*benchWarmUp.Seconds())
	if earlier != "" {
		text += fmt.Sprintf("- **%s** is an earlier Karst, which took part in the last %d rounds.\n",
			earlier, min(*earlierRounds, *benchRounds))
	}
	return text
}

func machineText(t *testing.T) string {
	after := func(label string, program string, args ...string) string {
		out, err := exec.Command(program, args...).CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v", program, err)
		}
		_, rest, _ := strings.Cut(string(out), label)
		line, _, _ := strings.Cut(strings.TrimLeft(rest, " \t:\n"), "\n")
		return line
	}
	var system syscall.Sysinfo_t
	must(t, syscall.Sysinfo(&system))
	kernel, _, _ := strings.Cut(after("", "uname", "-r"), "-")
	return fmt.Sprintf("- **Date:** %s.\n"+
		"- **Machine:** %d cores of %s for brokers and clients, %.0f GiB, Linux %s, %s, loopback.\n"+
		"- **Programs:** Karst built with %s; Apache Kafka 4.4.0 on Java %s, with a heap of 1 GiB.\n",
		time.Now().UTC().Format(time.DateOnly), runtime.NumCPU(), after("model name", "cat", "/proc/cpuinfo"),
		float64(system.Totalram)*float64(system.Unit)/(1<<30), kernel, after("Type", "df", "--output=fstype", os.TempDir()),
		runtime.Version(), after("java.version =", "java", "-XshowSettings:properties", "-version"))
}
