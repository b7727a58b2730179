//go:build compare && linux

package compare

import (
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/perfpage"
)

var benchLong = flag.Duration("bench-long", 30*time.Second, "measured time of a sustained run")

const (
	// sustainedRounds is the smallest number of rounds that can show a regression.
	sustainedRounds = noiseRounds
	// sustainedRecordBytes is the default record size of kctl bench.
	sustainedRecordBytes = 1 << 10
)

var valueRateGauge = gauge{name: "MB/s"}

// sustainedWorkloads write more than the kernel keeps unwritten in the page cache, so that every
// broker has to write to the disk during the run.
func sustainedWorkloads(*testing.T) []workload {
	span := fmt.Sprint(" --warm-up ", *benchLeadIn, " --duration ", *benchLong)
	return []workload{
		withValueRate(benched("sustained: produce 1 KiB with franz-go, acks=all", 6, "produce --batch-size 16KiB"+span,
			recordsGauge(0), valueRateGauge, cpuGauge(0), memoryGauge)),
		withValueRate(benched("sustained: produce 1 KiB prebuilt batches, acks=1", 6, "produce --raw --acks 1"+span,
			recordsGauge(0), valueRateGauge, cpuGauge(0), p99Gauge(0))),
	}
}

// withValueRate adds the throughput in the unit of the disk's rate.
func withValueRate(w workload) workload {
	run := w.run
	w.run = func(t *testing.T, c target) sample {
		s := run(t, c)
		s[valueRateGauge.name] = s["records/s"] * sustainedRecordBytes / 1e6
		return s
	}
	return w
}

// measureDisk publishes the rate at which the brokers' disk accepts writes without a broker.
func measureDisk(t *testing.T) {
	var rates []float64
	for range min(*benchRounds, sustainedRounds) {
		rates = append(rates, directWriteRate(t, filepath.Join(t.TempDir(), "raw")))
	}
	low, mid, high := spreadOf(rates)
	table := perfpage.FormatTable([][]string{
		{"measurement", "median", "range"},
		{"sequential writes with `O_DIRECT`", quantity(mid, "MB/s"), digits(low) + "–" + digits(high)},
	})
	t.Logf("results:\n%s", table)
	publish(t, "disk", table+footer(t, len(rates)))
}

// directWriteRate writes one file sequentially for as long as a sustained run, bypassing the page
// cache. It returns the rate in MB/s, including the final sync.
func directWriteRate(t *testing.T, path string) float64 {
	// O_DIRECT requires an aligned buffer, which a mapping is.
	block, err := syscall.Mmap(-1, 0, 16<<20, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	must(t, err)
	defer func() { must(t, syscall.Munmap(block)) }()
	rand.Read(block)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|syscall.O_DIRECT, 0o600)
	must(t, err)
	defer f.Close()
	must(t, os.Remove(path)) // so that closing the file frees its space
	syscall.Sync()
	began, written := time.Now(), 0
	for ; time.Since(began) < *benchLong; written += len(block) {
		_, err := f.Write(block)
		must(t, err)
	}
	must(t, f.Sync())
	return float64(written) / 1e6 / time.Since(began).Seconds()
}
