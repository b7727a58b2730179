package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// workerCluster is a cluster with the topic "jobs", and workers that share a directory and a log.
type workerCluster struct {
	*proc.Cluster
	t   testing.TB
	dir string
}

func startWorkerCluster(t testing.TB, brokers int, settings string) *workerCluster {
	w := &workerCluster{t: t, dir: t.TempDir(), Cluster: proc.NewCluster(t, brokers, "offsets.topic.num.partitions=3",
		"share.coordinator.state.topic.num.partitions=3", "group.share.min.record.lock.duration.ms=1000")}
	w.Start()
	w.MustKctl("topic", "create", "jobs", "-p", "3")
	w.MustKctl(strings.Fields("config set group workers share.auto.offset.reset=earliest " + settings)...)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(w.read("log"))
		}
	})
	return w
}

func (w *workerCluster) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *workerCluster) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(w.dir, name))
	return string(text)
}

// add writes jobs to partition 0.
func (w *workerCluster) add(jobs int) { w.addTo(0, jobs) }

func (w *workerCluster) addTo(partition, jobs int) {
	file := filepath.Join(w.dir, "jobs")
	w.check(os.WriteFile(file, []byte(strings.Repeat("job\n", jobs)), 0o600))
	w.MustKctl("produce", "jobs", "--partition", strconv.Itoa(partition), "--file", file)
}

func (w *workerCluster) worker(program ...string) *exec.Cmd {
	log, err := os.OpenFile(filepath.Join(w.dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	w.check(err)
	args := strings.Fields("share-group work workers --topic jobs -b " + strings.Join(w.BootstrapServers(), ",") + " --")
	cmd := exec.CommandContext(w.t.Context(), proc.Binary(w.t), append(args, program...)...)
	cmd.Dir, cmd.Stderr = w.dir, log
	w.check(cmd.Start())
	w.check(log.Close())
	w.t.Cleanup(func() { _ = cmd.Wait() })
	return cmd
}

func (w *workerCluster) awaitLog(text string, times int) {
	w.t.Helper()
	testkit.Poll(w.t, 10*time.Millisecond, 2*time.Minute, func() error {
		return testkit.ErrorUnless(strings.Count(w.read("log"), text) >= times, "%q is not said %d times", text, times)
	})
}

// endlessJob starts a worker whose program has a child, and exits with 0 at a signal. The program
// sleeps first, so that the worker has registered it with its guard process.
func (w *workerCluster) endlessJob() (worker *exec.Cmd, awaitEnd func()) {
	w.check(os.RemoveAll(filepath.Join(w.dir, "child")))
	worker = w.worker("sh", "-c", `for s in INT TERM; do trap "echo got $s >&2; exit 0" $s; done
		sleep 0.5; sleep 600 >/dev/null & echo $! >child; wait`)
	testkit.Eventually(w.t, "the job runs", func() bool { return w.read("child") != "" })
	child := strings.TrimSpace(w.read("child"))
	return worker, func() {
		testkit.Eventually(w.t, "the program's child has ended", func() bool { return hasEnded(child) })
	}
}

func hasEnded(pid string) bool {
	state, err := os.ReadFile("/proc/" + pid + "/stat")
	return err != nil || strings.Contains(string(state), ") Z ")
}

// terminateAll signals a worker and then its children, as systemd does by default.
func (w *workerCluster) terminateAll(worker *os.Process) {
	processes, err := os.ReadDir("/proc")
	w.check(err)
	pids := []int{worker.Pid}
	for _, p := range processes {
		status, _ := os.ReadFile("/proc/" + p.Name() + "/status") // it may have ended
		if strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", worker.Pid)) {
			pid, err := strconv.Atoi(p.Name())
			w.check(err)
			pids = append(pids, pid)
		}
	}
	for _, pid := range pids {
		w.check(syscall.Kill(pid, syscall.SIGTERM))
	}
}

func TestJobFinishesAndCountsAfterSIGTERMToTheWorkerAlone(t *testing.T) {
	testkit.SlowParallel(t)
	w := startWorkerCluster(t, 1, "share.record.lock.duration.ms=4000")
	w.add(3)
	for offset, c := range []struct{ rest, outcome string }{
		{"sleep 5; echo outlasts its first lock", "accepted"}, {"sleep 0.5; exit 65", "rejected"},
	} {
		worker := w.worker("sh", "-c", "echo begun >&2; kill $PPID; "+c.rest)
		_ = worker.Wait() // the status is checked below
		log, want := w.read("log"), fmt.Sprintf("offset %d, delivery 1: %s", offset, c.outcome)
		if !strings.Contains(log, want) || strings.Count(log, "begun") != offset+1 || worker.ProcessState.ExitCode() != 130 {
			t.Fatalf("want only %q; the worker has ended with %s", want, worker.ProcessState)
		}
	}
}

func TestWorkerAcceptsNoInterruptedJob(t *testing.T) {
	testkit.NeedsLinux(t)
	testkit.SlowParallel(t)
	w := startWorkerCluster(t, 1, "share.delivery.count.limit=10")
	w.add(1)
	for _, stop := range []func(*os.Process){
		func(p *os.Process) { w.check(p.Signal(syscall.SIGINT)) },
		w.terminateAll,
		func(p *os.Process) { w.check(p.Kill()) },
		func(p *os.Process) {
			testkit.Eventually(t, "a second signal ends the worker", func() bool {
				w.check(p.Signal(syscall.SIGTERM))
				return hasEnded(strconv.Itoa(p.Pid))
			})
		},
	} {
		worker, awaitEnd := w.endlessJob()
		stop(worker.Process)
		awaitEnd()
	}
	w.awaitLog("got INT", 1)
	w.awaitLog("got TERM", 1)
	w.awaitLog("released (a signal", 2)

	w.MustKctl("config", "set", "group", "workers", "share.record.lock.duration.ms=2000")
	worker, awaitEnd := w.endlessJob()
	w.check(worker.Process.Signal(syscall.SIGSTOP))
	awaitEnd()
	w.check(worker.Process.Kill())

	_, awaitEnd = w.endlessJob()
	w.Broker(1).Kill()
	awaitEnd()
	w.awaitLog("the record lock has expired", 1)
	if strings.Contains(w.read("log"), "accepted") {
		t.Error("the job was accepted")
	}
}

func TestWorkerRunsALongJobOnceThroughRollingRestarts(t *testing.T) {
	testkit.SlowParallel(t)
	w := startWorkerCluster(t, 3, "share.delivery.count.limit=2 share.record.lock.duration.ms=60000")
	w.add(1)
	for range 2 {
		w.worker("sh", "-c", "echo begun >&2; sleep 2; echo long >&2; until [ -e done ]; do sleep 0.2; done")
	}
	w.awaitLog("long", 1)
	for i := range 6 {
		w.AwaitHealth()
		w.Broker(i%3 + 1).Stop()
		w.Broker(i%3 + 1).Start()
	}
	w.check(os.WriteFile(filepath.Join(w.dir, "done"), nil, 0o600))
	w.awaitLog("delivery 1: accepted", 1)
	if runs := strings.Count(w.read("log"), "begun"); runs != 1 {
		t.Errorf("the job ran %d times", runs)
	}
	w.add(1)
	w.awaitLog("offset 1, delivery 1: accepted", 1)
}

func TestEightWorkersShareTheJobsOfOnePartition(t *testing.T) {
	testkit.SlowParallel(t)
	const workers = 8
	w := startWorkerCluster(t, 3, "")
	for range workers {
		w.worker("sh", "-c", `echo "begun in $JOB_PARTITION" >&2; until [ -e done$JOB_PARTITION ]; do sleep 0.5; done`)
	}
	w.MustKctl("group", "wait", "workers", "--members", strconv.Itoa(workers), "--state", "Stable")
	runConcurrently := func(partition int) {
		w.addTo(partition, workers)
		w.awaitLog(fmt.Sprint("begun in ", partition), workers)
		w.check(os.WriteFile(filepath.Join(w.dir, fmt.Sprint("done", partition)), nil, 0o600))
	}
	runConcurrently(0)
	w.MustKctl("topic", "add-partitions", "jobs", "--to", "4", "--yes")
	runConcurrently(3)
	w.awaitLog("delivery 1: accepted", 2*workers)
}

// workerRate returns the jobs per second of workers on three brokers, with all jobs in one
// partition. The first round of jobs is not timed.
func workerRate(b *testing.B, workers, jobs int, program ...string) (rate float64) {
	b.Run(fmt.Sprint(workers, "x", program[0]), func(b *testing.B) {
		w := startWorkerCluster(b, 3, "")
		for range workers {
			w.worker(program...)
		}
		w.MustKctl("group", "wait", "workers", "--members", strconv.Itoa(workers), "--state", "Stable")
		w.add(workers + jobs)
		w.awaitLog("accepted", workers)
		began, done := time.Now(), strings.Count(w.read("log"), "accepted")
		w.awaitLog("accepted", workers+jobs)
		rate = float64(workers+jobs-done) / time.Since(began).Seconds()
		b.ReportMetric(rate, "jobs/s")
	})
	return rate
}

func BenchmarkQueueWorkers(b *testing.B) {
	if one, eight := workerRate(b, 1, 10, "sleep", "1"), workerRate(b, 8, 160, "sleep", "1"); eight < 7*one {
		b.Errorf("eight workers are %.1f times as fast as one, want 7", eight/one)
	}
	if rate := workerRate(b, 1, 1000, "true"); rate < 100 {
		b.Errorf("one worker does %.0f empty jobs a second, want 100", rate)
	}
}
