//go:build compare && linux

package compare

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/proc"
)

var (
	benchTime   = flag.Duration("bench-time", 3*time.Second, "measured time of a run at full speed")
	benchLeadIn = flag.Duration("bench-lead-in", 4*time.Second, "load before the measured time of a run")
	benchHotMiB = flag.Int("bench-hot", 512, "MiB that the consumer reads again and again")
)

func recordsGauge(goal float64) gauge { return gauge{name: "records/s", goal: goal} }
func commitsGauge(goal float64) gauge { return gauge{name: "commits/s", goal: goal} }
func cpuGauge(goal float64) gauge     { return gauge{name: "CPU per GiB", unit: "s", goal: goal} }
func p99Gauge(goal float64) gauge     { return gauge{name: "request p99", unit: "ms", goal: goal} }

var (
	memoryGauge = gauge{name: "memory", unit: "MiB"}
	startGauge  = gauge{name: "time", unit: "ms"}

	// benchKeys has the JSON key of kctl bench for each gauge.
	benchKeys = map[string]string{
		"records/s": "records_per_second", "commits/s": "transactions_per_second",
		"CPU per GiB": "broker_cpu_seconds_per_gib", "request p99": "latency_ms_p99",
	}
)

// spans returns the duration flags of kctl bench for a run. A run that fills no cache needs little
// warm-up.
func spans(fillsCache bool) string {
	leadIn := *benchLeadIn
	if !fillsCache {
		leadIn = min(leadIn, 250*time.Millisecond)
	}
	return fmt.Sprint(" --warm-up ", leadIn, " --duration ", *benchTime)
}

func fullSpeedWorkloads(*testing.T) []workload {
	long, short := spans(true), spans(false)
	return []workload{
		benched("produce 1 KiB with franz-go, acks=all", 6, "produce --batch-size 16KiB"+long,
			recordsGauge(1.8), cpuGauge(0.33), memoryGauge),
		benched("produce 1 KiB, 6 partitions, acks=1", 6, "produce --raw --acks 1"+long,
			recordsGauge(2), cpuGauge(0.4), p99Gauge(0.5)),
		benched("produce 100 B, 100 partitions, acks=1", 100, "produce --raw --acks 1 --size 100"+long,
			recordsGauge(2), cpuGauge(0.4), p99Gauge(0.6)),
		benched("consume 1 KiB from the page cache", 6, "consume --raw --repeat"+short, recordsGauge(1.2), cpuGauge(0.5)),
		benched("produce and consume 1 KiB at the tail", 6, "tail --raw"+long,
			recordsGauge(0), gauge{name: "CPU per GiB", unit: "s", oursAtMost: 1.5}),
		benched("transactions, 1 producer", 6, "produce --transaction 1 --size 100"+short, commitsGauge(0)),
		benched("transactions, 16 producers", 6, "produce --transaction 1 --size 100 --clients 16"+short,
			commitsGauge(3.5)),
	}
}

func replicatedWorkloads(*testing.T) []workload {
	return []workload{
		benched("produce 1 KiB to three brokers, acks=all", 6, "produce --raw"+spans(false), recordsGauge(0), cpuGauge(0)),
	}
}

// topics counts the topics of single runs.
var topics int

func newTopicName() string {
	topics++
	return fmt.Sprint("run", topics)
}

// onNewTopic returns a run that has a topic of its own.
func onNewTopic(partitions int, run func(*testing.T, target, string) sample, settings ...string,
) func(*testing.T, target) sample {
	return func(t *testing.T, c target) sample {
		topic := newTopicName()
		c.create(t, topic, partitions, settings...)
		defer c.remove(t, topic)
		return run(t, c, topic)
	}
}

// benched returns a workload that is a run of kctl bench.
func benched(name string, partitions int, args string, gauges ...gauge) workload {
	return workload{name, gauges, onNewTopic(partitions, func(t *testing.T, c target, topic string) sample {
		if strings.HasPrefix(args, "consume") {
			c.bench(t, topic, fmt.Sprint("produce --raw --batch-size 64KiB --records ", *benchHotMiB<<10))
		}
		return c.bench(t, topic, args)
	})}
}

// bench runs kctl bench, and adds the peak memory of the first broker to its results.
func (c target) bench(t *testing.T, topic, args string) sample {
	for _, p := range c.processes {
		args += fmt.Sprint(" --broker-cpu ", p)
	}
	args = fmt.Sprint("bench ", args, " -o json -b ", c.addr, " ", topic)
	cmd := inside(c.lan.clients, exec.Command(proc.Binary(t), strings.Fields(args)...))
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	done := make(chan error, 1)
	go func() { done <- cmd.Run() }()
	s := sample{}
	for tick := time.Tick(250 * time.Millisecond); ; {
		s[memoryGauge.name] = max(s[memoryGauge.name], c.processes[0].statusMiB(t, "VmRSS"))
		select {
		case <-tick:
			continue
		case err := <-done:
			if err != nil {
				t.Fatalf("kctl %s: %v\n%s", args, err, &errOut)
			}
		}
		var results map[string]any
		must(t, json.Unmarshal(out.Bytes(), &results))
		for name, key := range benchKeys {
			if v, ok := results[key].(float64); ok {
				s[name] = v
			}
		}
		return s
	}
}
