//go:build compare && linux

package compare

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

var (
	slowPartitions = flag.Int("slow-partitions", 1000, "partitions that share 2,000 records a second")
	slowTime       = flag.Duration("slow-time", 35*time.Second, "of a round; Linux writes back after 30 to 35 s")
)

const slowRate = 2000

func slowName() string {
	return fmt.Sprintf("%s records/s over %s partitions, 3 consumers",
		thousands(slowRate), thousands(int64(*slowPartitions)))
}

// slowWorkloads measures all rounds of a program in one run. Both programs defer most of their disk
// writes for half a minute, so a short run would leave those to the next program's round.
func slowWorkloads(prefix string, cpuGoal, bytesGoal float64) func(*testing.T) []workload {
	return func(t *testing.T) []workload {
		lines, rounds := clickEvents(100_000), map[string][]sample{}
		measure := onNewTopic(*slowPartitions, func(t *testing.T, c target, topic string) sample {
			rounds[c.addr] = trickle(t, c, topic, lines)
			return nil
		})
		nextRound := func(t *testing.T, c target) (s sample) {
			if rounds[c.addr] == nil {
				measure(t, c)
			}
			s, rounds[c.addr] = rounds[c.addr][0], rounds[c.addr][1:]
			return s
		}
		return []workload{{prefix + slowName(), []gauge{
			{name: "CPU", unit: "cores", goal: cpuGoal},
			{name: "writes to the disk", unit: "a second", goal: 1.5},
			{name: "bytes to the disk", unit: "MB/s", goal: bytesGoal},
		}, nextRound}}
	}
}

// writesBackLate reports whether the kernel leaves pages unwritten for longer than Linux's default
// of 30 s. It would then not write Kafka's pages within a round.
func writesBackLate(t *testing.T) bool {
	text, err := os.ReadFile("/proc/sys/vm/dirty_expire_centisecs")
	must(t, err)
	centiseconds, err := strconv.Atoi(strings.TrimSpace(string(text)))
	must(t, err)
	return centiseconds > 3000
}

// byteCounter counts the bytes that are written to it.
type byteCounter struct{ atomic.Int64 }

func (n *byteCounter) Write(b []byte) (int, error) {
	n.Add(int64(len(b)))
	return len(b), nil
}

// trickle has librdkafka write the lines at slowRate, and three of its consumers read at the tail.
// It returns a sample for each round, after one that is not counted.
func trickle(t *testing.T, c target, topic string, lines [][]byte) (rounds []sample) {
	const perTick, perRecord = slowRate / 100, 64 // a reader prints that many bytes, which fill its buffer soon
	read := make([]byteCounter, 3)
	for i := range read {
		reader := c.kcat("", "-C -t %s -o end -q -f %s", topic, strings.Repeat(".", perRecord))
		reader.Stdout, reader.Stderr = &read[i], os.Stderr
		must(t, reader.Start())
		defer func() {
			_ = reader.Process.Kill() // it may have ended
			_ = reader.Wait()         // by the kill
		}()
	}
	allHaveRead := func(records int) bool {
		return min(read[0].Load(), read[1].Load(), read[2].Load()) >= int64(records*perRecord)
	}
	writer := c.kcat("", kcatProducer+"-t %s -z lz4", topic)
	input, err := writer.StdinPipe()
	must(t, err)
	launch(t, writer)
	sent := 0
	sendUntil := func(done func(time.Duration) bool) {
		for began, due := time.Now(), time.Duration(0); !done(due); due += 10 * time.Millisecond {
			_, err := input.Write(bytes.Join(lines[sent%len(lines):][:perTick], nil))
			must(t, err)
			sent += perTick
			time.Sleep(time.Until(began.Add(due)))
		}
	}
	syscall.Sync() // what earlier runs have left
	sendUntil(func(after time.Duration) bool { return allHaveRead(slowRate) || after > time.Minute })

	sentBefore := sent
	for range 1 + c.rounds {
		began, cpuBefore := time.Now(), c.cpuSeconds(t)
		writesBefore, bytesBefore, _ := diskCounts(t, os.TempDir())
		var writeBack sync.WaitGroup
		if writesBackLate(t) {
			writeBack.Go(syscall.Sync)
		}
		sendUntil(func(after time.Duration) bool { return after >= *slowTime })
		writeBack.Wait()
		seconds, cpu := time.Since(began).Seconds(), c.cpuSeconds(t)
		writes, written, _ := diskCounts(t, os.TempDir())
		rounds = append(rounds, sample{
			"CPU": (cpu - cpuBefore) / seconds, "writes to the disk": (writes - writesBefore) / seconds,
			"bytes to the disk": (written - bytesBefore) / seconds / 1e6,
		})
	}

	must(t, input.Close())
	must(t, writer.Wait())
	await(t, "the readers have all records", func() bool { return allHaveRead(sent - sentBefore + slowRate/2) })
	return rounds[1:]
}
