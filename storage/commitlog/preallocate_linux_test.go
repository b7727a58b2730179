package commitlog

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/storage/internal/fixture"
)

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkPadding shows what padding saves. A round appends 64 MiB, syncs and deletes them. It
// reports CPU time, because the elapsed time is the disk's.
func BenchmarkPadding(b *testing.B) {
	const round = 64 << 20
	must := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	for _, size := range []int{1 << 10, 16 << 10, 256 << 10} {
		for _, block := range []int64{0, 128 << 10} {
			b.Run(fmt.Sprintf("bytes=%d/block=%d", size, block), func(b *testing.B) {
				l := onDisk(b, with(func(c *Config) { *c = DefaultConfig(); c.FileDeleteDelay = 0 }))
				p, before := batchOfSize(size), cpuTime(b)
				for b.Loop() {
					l.SetWritePadding(block)
					for range round / len(p) {
						_, err := l.Append(p, inEpoch(0))
						must(err)
					}
					must(l.Sync())
					must(l.TruncateFully(fixture.AnyEpoch, l.End()))
				}
				b.ReportMetric((cpuTime(b)-before).Seconds()/float64(b.N)*(1<<30)/round, "CPU-s/GiB")
			})
		}
	}
}
