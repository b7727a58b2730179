package doctor

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/vfs"
)

// minOpenFiles and minMapCount are the numbers of file descriptors and memory mappings that a
// broker with thousands of partitions needs.
const (
	minOpenFiles = 100_000
	minMapCount  = 32_768 // logs hold at most 10,000 mappings; Linux allows 65,530 by default
)

func checkDescriptors(*localEnv) []health.Finding {
	return evaluateOpenFileLimit(vfs.DescriptorLimit())
}

func evaluateOpenFileLimit(most uint64) []health.Finding {
	if most >= minOpenFiles {
		return nil
	}
	return []health.Finding{
		{
			Severity: health.Warning, Subject: "this host", Evidence: fmt.Sprintf("processes of this user are "+
				"limited to %d open files", most),
			Fix: "set LimitNOFILE=1048576 in the systemd unit, or run ulimit -n 1048576",
		},
	}
}

func readNumber(path string) (int64, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
}

func checkMapCount(*localEnv) []health.Finding {
	n, err := readNumber("/proc/sys/vm/max_map_count")
	if err != nil {
		return notChecked("the limit on mappings", err)
	}
	return evaluateMapCountLimit(n)
}

func evaluateMapCountLimit(n int64) []health.Finding {
	if n >= minMapCount {
		return nil
	}
	return []health.Finding{
		{
			Severity: health.Info, Subject: "this host",
			Evidence: fmt.Sprintf("vm.max_map_count is %d, which may be too low: a broker uses up to 10,000 memory "+
				"mappings for its log indexes alone", n),
			Fix: fmt.Sprintf("sysctl -w vm.max_map_count=%d", minMapCount),
		},
	}
}

func checkSwap(*localEnv) []health.Finding {
	b, err := os.ReadFile("/proc/swaps")
	swappiness, err2 := readNumber("/proc/sys/vm/swappiness")
	if err := errors.Join(err, err2); err != nil {
		return notChecked("swap", err)
	}
	return evaluateSwap(string(b), swappiness)
}

// evaluateSwap returns findings about swap, given the text of /proc/swaps and vm.swappiness. The
// text's first line has the headings.
func evaluateSwap(swaps string, swappiness int64) []health.Finding {
	if strings.Count(strings.TrimSpace(swaps), "\n") == 0 || swappiness <= 10 {
		return nil
	}
	return []health.Finding{
		{
			Severity: health.Info, Subject: "this host", Evidence: fmt.Sprintf("swap is enabled, and vm.swappiness "+
				"is %d", swappiness),
			Fix: "run sysctl -w vm.swappiness=1 or swapoff -a, because a broker that is swapped out misses heartbeats",
		},
	}
}

// mount is a line of /proc/self/mounts.
type mount struct{ point, kind, options string }

// mountOf finds the file system that holds a path in the text of /proc/self/mounts.
func mountOf(mounts, path string) (mount, bool) {
	var best mount
	found := false
	for line := range strings.Lines(mounts) {
		f := strings.Fields(line)
		if len(f) < 4 {
			continue
		}
		point := strings.ReplaceAll(f[1], `\040`, " ")
		inside := point == "/" || path == point || strings.HasPrefix(path, point+"/")
		if inside && (!found || len(point) >= len(best.point)) {
			best, found = mount{point, f[2], f[3]}, true
		}
	}
	return best, found
}

func checkFileSystem(x *localEnv) []health.Finding {
	b, err := os.ReadFile("/proc/self/mounts")
	path, err2 := filepath.Abs(x.dir)
	if err := errors.Join(err, err2); err != nil {
		return notChecked("the file system", err)
	}
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	m, ok := mountOf(string(b), path)
	if !ok {
		return nil
	}
	return evaluateMount(x.dir, m)
}

func evaluateMount(dir string, m mount) []health.Finding {
	options := strings.Split(m.options, ",")
	switch {
	case m.kind == "tmpfs" || m.kind == "ramfs":
		return []health.Finding{
			{Severity: health.Warning, Subject: dir, Evidence: "the directory is on " + m.kind + ", so its data will " +
				"be lost at the next reboot", Fix: "move " +
				"the data directory to a persistent disk"},
		}
	case strings.HasPrefix(m.kind, "nfs"), strings.HasPrefix(m.kind, "fuse."),
		slices.Contains([]string{"cifs", "smb3", "9p", "virtiofs", "ceph", "fuse"}, m.kind):
		return []health.Finding{
			{
				Severity: health.Warning, Subject: dir, Evidence: "the directory is on " + m.kind + ", where file " +
					"locks and fsync may be unreliable",
				Fix: "move the data directory to a local disk",
			},
		}
	case !slices.Contains(options, "noatime") && !slices.Contains(options, "relatime"):
		return []health.Finding{
			{
				Severity: health.Info, Subject: dir, Evidence: "the file system is mounted without noatime or " +
					"relatime, so every read causes a write to update the file's access time",
				Fix: "mount " + m.point + " with noatime",
			},
		}
	}
	return nil
}

// slowSync is the p99 fsync latency that noticeably delays acknowledgements.
const slowSync = 50 * time.Millisecond

func checkSync(x *localEnv) []health.Finding {
	took, err := measureFsyncs(x.dir, 50)
	if err != nil {
		return []health.Finding{{Severity: health.Warning, Subject: x.dir, Evidence: err.Error(), Fix: "run kctl " +
			"doctor as the user that runs the broker"}}
	}
	return evaluateFsyncLatencies(x.dir, took)
}

// evaluateFsyncLatencies evaluates sorted fsync latencies.
func evaluateFsyncLatencies(dir string, took []time.Duration) []health.Finding {
	p99 := took[len(took)*99/100]
	if p99 < slowSync {
		return nil
	}
	return []health.Finding{
		{
			Severity: health.Warning, Subject: dir,
			Evidence: fmt.Sprintf("fsync is slow: for a 4 KiB write, the p99 latency is %s and the median is %s",
				p99.Round(time.Millisecond), took[len(took)/2].Round(time.Millisecond)),
			Fix: "use a disk with a power-loss-protected write cache, and check for other processes that write to " +
				"the same disk. By default, every write with acks=all waits for a sync",
		},
	}
}

// measureFsyncs writes and fsyncs small blocks, and returns the sorted latencies.
func measureFsyncs(dir string, n int) ([]time.Duration, error) {
	f, err := os.CreateTemp(dir, "kctl-doctor-*")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.Remove(f.Name()) }()
	defer func() { _ = f.Close() }()
	block := make([]byte, 4096)
	var took []time.Duration
	for range n {
		if _, err := f.Write(block); err != nil {
			return nil, err
		}
		began := time.Now()
		if err := f.Sync(); err != nil {
			return nil, err
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return took, nil
}
