//go:build compare && linux

package compare

import (
	"cmp"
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

	"github.com/karstlog/karst/test/internal/perfpage"
	"github.com/karstlog/karst/test/internal/proc"
)

var (
	benchRounds   = flag.Int("bench-rounds", 5, "rounds of each workload")
	benchWarm     = flag.Bool("bench-warm", true, "Kafka first runs each workload uncounted")
	benchKafka    = flag.Bool("kafka", true, "Kafka takes part; without it no page is written")
	benchEarlier  = flag.String("earlier", "", "the kctl to find regressions against, or none; default: the last release")
	earlierRounds = flag.Int("earlier-rounds", 99, "in how many of the last rounds it takes part")
)

// sample holds the measurements of one run, by gauge name.
type sample map[string]float64

// workload is one kind of run.
type workload struct {
	name   string
	gauges []gauge
	run    func(t *testing.T, c target) sample
}

// part is one table of results, and the name of the subtest that measures it.
type part struct {
	block     string
	workloads func(t *testing.T) []workload
	warmUps   int  // uncounted runs of each workload on Kafka
	maxRounds int  // 0: no limit
	logOnly   bool // the table is not on the page
}

var (
	partsOfOne = []part{
		{block: "workloads", workloads: fullSpeedWorkloads, warmUps: 1},
		{block: "sustained", workloads: sustainedWorkloads, warmUps: 1, maxRounds: sustainedRounds},
		{block: "everyday", workloads: everydayWorkloads, warmUps: 1},
		{block: "slow", workloads: slowWorkloads("", 0.2, 2.5)},
	}
	// Three Kafka brokers do not get enough CPU time on a small machine, so these ratios would
	// mislead a reader.
	partsOfThree = []part{
		{block: "replicated", workloads: replicatedWorkloads, warmUps: 7, logOnly: true},
		{block: "slow-three", workloads: slowWorkloads("three brokers: ", 0.3, 1.8), logOnly: true},
	}
)

// The sides of a comparison, in the order of a result's fields.
const sideOurs, sideBaseline, sideEarlier = 0, 1, 2

// comparison is the programs that are measured side by side.
type comparison struct {
	kinds [3]targetKind // nil if a side does not take part
	names [3]string
}

// newComparison has the sides that the flags choose.
func newComparison(t *testing.T) comparison {
	c := comparison{[3]targetKind{karstFromDisk(t, proc.Binary(t)), targetKafka{}}, [3]string{"Karst", "Kafka"}}
	if !*benchKafka {
		c.kinds[sideBaseline], *pagePath = nil, ""
	}
	switch *benchEarlier {
	case "none":
	case "":
		c.kinds[sideEarlier], c.names[sideEarlier] = karstFromDisk(t, proc.PreviousReleaseBinary(t)), proc.PreviousVersion
	default:
		c.kinds[sideEarlier] = karstFromDisk(t, *benchEarlier)
		c.names[sideEarlier] = strings.TrimPrefix(filepath.Base(*benchEarlier), "kctl-")
	}
	return c
}

func TestCompareWithKafkaAndARelease(t *testing.T) {
	c, machine := newComparison(t), machineText(t)
	t.Logf("machine:\n%s", machine)
	publish(t, "machine", machine)
	n := newPair(t)
	t.Run("pairings", func(t *testing.T) { c.measurePairings(t, n) })
	t.Run("start", c.measureStart)
	t.Run("disk", measureDisk)
	t.Run("one", func(t *testing.T) { c.measureParts(t, n, 1, partsOfOne) })
	t.Run("three", func(t *testing.T) { c.measureParts(t, n, 3, partsOfThree) })
	t.Run("volume", func(t *testing.T) { c.measureVolume(t, n) })
	t.Run("distance", c.measureZones)
	summarize(t)
}

var startWorkload = workload{name: "start to the first acknowledged record", gauges: []gauge{startGauge, memoryGauge}}

func (c comparison) measureStart(t *testing.T) {
	c.conclude(t, "start", c.inRounds(t, *benchRounds, []workload{startWorkload}, func(_ workload, side int) (s sample) {
		t.Run("", func(t *testing.T) { s = timeStart(t, c.kinds[side]) })
		return s
	}))
}

// clusters starts a cluster for each side that takes part.
func (c comparison) clusters(t *testing.T, s deployment, brokers int) map[int]target {
	targets := map[int]target{}
	for side, kind := range c.kinds {
		if kind != nil {
			on := kind.cluster(t, s, brokers)
			on.kind, on.rounds = kind, roundsOf(side, *benchRounds)
			targets[side] = on
		}
	}
	return targets
}

// roundsOf returns in how many of the last rounds a side takes part.
func roundsOf(side, rounds int) int {
	if side == sideEarlier {
		return min(rounds, *earlierRounds)
	}
	return rounds
}

// measureParts starts a cluster of each program, which all the parts use.
func (c comparison) measureParts(t *testing.T, n *lan, brokers int, parts []part) {
	targets := c.clusters(t, deployment{lan: n}, brokers)
	for _, p := range parts {
		t.Run(p.block, func(t *testing.T) {
			all, rounds := p.workloads(t), min(*benchRounds, cmp.Or(p.maxRounds, *benchRounds))
			warmUpKafka(t, targets[sideBaseline], all, p.warmUps)
			results := c.inRounds(t, rounds, all, func(w workload, side int) sample { return w.run(t, targets[side]) })
			if p.logOnly {
				c.checkResults(t, results)
			} else {
				c.conclude(t, p.block, results)
			}
		})
	}
}

// warmUpKafka runs each workload the given number of times, unless the flags say otherwise.
func warmUpKafka(t *testing.T, kafka target, all []workload, times int) {
	for i := 0; *benchKafka && *benchWarm && i < times; i++ {
		for _, w := range all {
			t.Logf("warm-up, %s: %v", w.name, w.run(t, kafka))
		}
	}
}

// inRounds runs each workload on all sides in turn. The order changes from round to round, because
// a run benefits from the memory that the previous one has freed.
func (c comparison) inRounds(t *testing.T, rounds int, all []workload, run func(w workload, side int) sample) []result {
	syscall.Sync()
	samples := make([][3][]sample, len(all))
	for round := range rounds {
		order := []int{sideOurs, sideBaseline, sideEarlier}
		order = slices.Concat(order[round/2%3:], order[:round/2%3])
		if round%2 == 1 {
			slices.Reverse(order)
		}
		for i, w := range all {
			for _, side := range order {
				var s sample
				if c.kinds[side] != nil && rounds-round <= roundsOf(side, rounds) {
					began := time.Now()
					s = run(w, side)
					t.Logf("%s, %s, in %.1f s: %v", w.name, c.names[side], time.Since(began).Seconds(), s)
				}
				samples[i][side] = append(samples[i][side], s)
			}
		}
	}
	if t.Failed() {
		t.FailNow()
	}
	var results []result
	for i, w := range all {
		for _, g := range w.gauges {
			of := func(side int) []float64 { return valuesOf(samples[i][side], g) }
			results = append(results, result{w.name, g, of(sideOurs), of(sideBaseline), of(sideEarlier)})
		}
	}
	return results
}

func valuesOf(samples []sample, g gauge) (values []float64) {
	for _, s := range samples {
		v, ok := s[g.name]
		if !ok {
			v = math.NaN()
		}
		values = append(values, v)
	}
	return values
}

// conclude checks the results, and writes their table.
func (c comparison) conclude(t *testing.T, block string, results []result) {
	c.checkResults(t, results)
	table := perfpage.FormatTable(resultsTable(results, c.names[sideOurs], c.names[sideBaseline]))
	publish(t, block, table+footer(t, len(results[0].ours)))
}

// checkResults logs the results with their goals, and fails the test for each regression.
func (c comparison) checkResults(t *testing.T, results []result) {
	earlier := c.names[sideEarlier]
	t.Logf("results:\n%s", perfpage.FormatTable(tableWithGoals(results, c.names[sideOurs], c.names[sideBaseline], earlier)))
	for _, r := range results {
		if r.regressed() {
			t.Errorf("%s: %s is %.4g, and was %.4g with %s", r.workload, r.name, r.ours, r.earlier, earlier)
		}
	}
}

// outputAfter runs a program, and returns the rest of the line after the first occurrence of label.
func outputAfter(t *testing.T, label string, program string, args ...string) string {
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		t.Errorf("%s: %v", program, err)
	}
	_, rest, _ := strings.Cut(string(out), label)
	line, _, _ := strings.Cut(strings.TrimLeft(rest, " \t:\n"), "\n")
	return line
}

func processor(t *testing.T) string {
	return cmp.Or(outputAfter(t, "model name", "cat", "/proc/cpuinfo"), runtime.GOARCH)
}

func machineText(t *testing.T) string {
	var system syscall.Sysinfo_t
	must(t, syscall.Sysinfo(&system))
	kernel, _, _ := strings.Cut(outputAfter(t, "", "uname", "-r"), "-")
	librdkafka, _, _ := strings.Cut(outputAfter(t, ", librdkafka", "kcat", "-V"), " ")
	return bullet("**Machine:** %d cores of %s for brokers and clients, %.0f GiB, Linux %s, %s.",
		runtime.NumCPU(), processor(t), float64(system.Totalram)*float64(system.Unit)/(1<<30), kernel,
		outputAfter(t, "Type", "df", "--output=fstype", os.TempDir())) +
		bullet("**Programs:** Karst built with %s; Apache Kafka 4.4.0 on Java %s, with a heap of 1 GiB; librdkafka %s.",
			runtime.Version(), outputAfter(t, "java.version =", "java", "-XshowSettings:properties", "-version"), librdkafka)
}

// footer follows each table, because the tables can be measured separately and on different machines.
func footer(t *testing.T, rounds int) string {
	return fmt.Sprintf("\nRounds: %d. Date: %s. Processor: %s.\n", rounds, time.Now().UTC().Format(time.DateOnly), processor(t))
}

// publish writes a block into the performance page, if a page was specified.
func publish(t testing.TB, name, text string) {
	if *pagePath == "" {
		return
	}
	if err := perfpage.ReplaceBlock(*pagePath, name, text); err != nil {
		t.Error(err)
	}
}
