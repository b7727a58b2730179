package chaos

import (
	"flag"
	"os/exec"
	"regexp"
	"runtime"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

var starve = flag.Duration("starve", 5*time.Second, "how long other processes take the processors from a cluster")

// TestCPUStarvationFencesNoBroker runs twice as many busy processes as there are CPUs, next to
// brokers under load. No broker may be fenced. Leader changes of the metadata log are only logged,
// because other users of the machine may delay a broker for longer than the 250 ms lease.
func TestCPUStarvationFencesNoBroker(t *testing.T) {
	testkit.Slow(t)
	c, l := startLoadedCluster(t, longTimeout)
	was, fenced := quorumLeadership(t, c), fenceCount(c)
	stop := burnCPU(t, 2*runtime.NumCPU())
	elections := 0
	for end := time.Now().Add(*starve); time.Now().Before(end); time.Sleep(time.Second) { // the length of the starvation
		if now := quorumLeadership(t, c); now != was {
			elections++
			t.Logf("after %s: %s, before %s", l.Now().Round(time.Second), now, was)
			was = now
		}
	}
	stop()
	fenced = fenceCount(c) - fenced
	t.Logf("%s of busy processors: the metadata log changed its leader %d times, %v brokers were taken for dead", *starve, elections, fenced)
	if fenced > 0 {
		t.Error("busy processors alone must end nobody")
	}
	l.Stop()
	l.RequireNoErrors()
	reportFailovers(t, l, "busy processors", nil, nil)
	compareReplicas(t, c.Brokers)
}

// burnCPU keeps processors busy until it is stopped.
func burnCPU(t *testing.T, processes int) (stop func()) {
	t.Helper()
	var burners []*exec.Cmd
	stop = func() {
		for _, b := range burners {
			_ = b.Process.Kill()
			_ = b.Wait()
		}
		burners = nil
	}
	t.Cleanup(stop)
	for range processes {
		b := exec.Command("sh", "-c", "while :; do :; done")
		if err := b.Start(); err != nil {
			t.Fatal(err)
		}
		burners = append(burners, b)
	}
	return stop
}

// quorumLeadership returns the leader and the term of the metadata log.
func quorumLeadership(t *testing.T, c *proc.Cluster) string {
	t.Helper()
	return regexp.MustCompile(`controller [^\n]*`).FindString(c.MustKctl("cluster", "status"))
}

// fenceCount returns how often brokers were fenced.
func fenceCount(c *proc.Cluster) (n float64) {
	for _, b := range c.Brokers {
		n += b.Metric("karst_cluster_brokers_fenced_total")
	}
	return n
}
