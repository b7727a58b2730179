package bench

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
)

func TestInvalidBenchmarkFlagsAreRejected(t *testing.T) {
	clitest.CommandTree(Command).ExpectUsageErrors(t, map[string]string{
		"bench produce":                            "missing topic",
		"bench produce t --size 0":                 "--size must be between",
		"bench produce t --size 65M":               "--size must be between",
		"bench produce t --batch-size 0":           "--batch-size must be between",
		"bench produce t --clients 0":              "--clients must be between",
		"bench produce t --transaction 0":          "--transaction must be at least 1",
		"bench produce t --raw --transaction 1":    "cannot be used with idempotence",
		"bench produce t --warm-up 1s --records 5": "not with --records",
		"bench tail t --raw --idempotent":          "cannot be used with idempotence",
		"bench tail t --broker-cpu kafka":          "expected a process ID",
		"bench consume t --repeat":                 "requires --duration",
		"bench consume t --warm-up 1s":             "requires --repeat",
		"bench e2e t --rate fast":                  "invalid rate",
	})
}

func TestCPUTimeIsSummedAcrossBrokers(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/metrics" {
			fmt.Fprint(w, "# TYPE process_cpu_seconds_total counter\nprocess_cpu_seconds_total 1.25e+01\n")
		}
	}))
	defer server.Close()
	sources, err := parseCPUSources(t.Context(), []string{server.URL + "/metrics", server.URL + "/metrics"})
	if sum, _ := cpuTime(t.Context(), sources); err != nil || sum != 25*time.Second {
		t.Errorf("%v, %v", sum, err)
	}
	_, err = parseCPUSources(t.Context(), []string{strings.Replace(server.URL, "//", "//me:secret@", 1)})
	if text := fmt.Sprint(err); !strings.Contains(text, "metric process_cpu") || strings.Contains(text, "secret") {
		t.Errorf("a page without the metric: %s", text)
	}
	b := benchResult{elapsed: time.Second, bytes: 4 << 30, brokerCPU: new(2 * time.Second)}
	if !strings.Contains(b.String(), "broker CPU 0.50 s/GiB") {
		t.Error(b)
	}
}

func TestProcessCPUTimeIncreases(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("it needs /proc")
	}
	for deadline, first := time.Now().Add(time.Minute), time.Duration(-1); ; {
		used, err := processCPUTime(uint64(os.Getpid()))
		if err != nil || time.Now().After(deadline) {
			t.Fatalf("%v after %v: %v", used, first, err)
		} else if first < 0 {
			first = used
		} else if used > first {
			return
		}
	}
}
