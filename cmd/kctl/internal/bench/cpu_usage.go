package bench

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// cpuSource returns the CPU time, user plus system, that a broker has used so far.
type cpuSource func(context.Context) (time.Duration, error)

// parseCPUSources parses the values of --broker-cpu. It reads each source once, so that an invalid
// one is reported before the load starts.
func parseCPUSources(ctx context.Context, names []string) (sources []cpuSource, _ error) {
	for _, name := range names {
		if pid, err := strconv.ParseUint(name, 10, 31); err == nil {
			sources = append(sources, func(context.Context) (time.Duration, error) { return processCPUTime(pid) })
		} else if u, err := url.Parse(name); err == nil && (u.Scheme == "http" || u.Scheme == "https") {
			sources = append(sources, func(ctx context.Context) (time.Duration, error) { return scrapeCPUTime(ctx, u) })
		} else {
			return nil, exit.Usagef("invalid --broker-cpu: expected a process ID, or a URL such as " +
				"http://localhost:9644/metrics")
		}
	}
	_, err := cpuTime(ctx, sources)
	return sources, err
}

func cpuTime(ctx context.Context, sources []cpuSource) (sum time.Duration, _ error) {
	for _, read := range sources {
		used, err := read(ctx)
		if err != nil {
			return 0, fmt.Errorf("--broker-cpu: %w", err)
		}
		sum += used
	}
	return sum, nil
}

func processCPUTime(pid uint64) (time.Duration, error) {
	const tick = 10 * time.Millisecond // USER_HZ
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, fmt.Errorf("process %d: %w", pid, err)
	}
	// The program's name comes before these fields, and may hold spaces and parentheses.
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) < 13 {
		return 0, fmt.Errorf("cannot read the CPU time of process %d: /proc/%[1]d/stat has too few fields", pid)
	}
	var user, system int64
	_, err = fmt.Sscan(fields[11]+" "+fields[12], &user, &system)
	return time.Duration(user+system) * tick, err
}

func scrapeCPUTime(ctx context.Context, u *url.URL) (time.Duration, error) {
	const metric = "process_cpu_seconds_total"
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err
	}
	defer func() { _ = resp.Body.Close() }() // it was only read
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if value, ok := strings.CutPrefix(lines.Text(), metric+" "); ok {
			seconds, err := strconv.ParseFloat(value, 64)
			return time.Duration(seconds * float64(time.Second)), err
		}
	}
	return 0, errors.Join(lines.Err(), fmt.Errorf("the response from %s (HTTP %s) does not contain the metric %s",
		u.Redacted(), resp.Status, metric))
}
