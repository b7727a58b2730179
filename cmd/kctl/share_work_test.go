package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// startQueue starts three brokers with the topic jobs, and the group workers with short locks.
func startQueue(t *testing.T) harness {
	testkit.SlowParallel(t)
	c := karsttest.StartCluster(t, 3, karsttest.Topic("jobs", 3),
		karsttest.Setting("share.coordinator.state.topic.num.partitions", "1"),
		karsttest.Setting("group.share.min.record.lock.duration.ms", "1000"),
		karsttest.Setting("group.share.min.heartbeat.interval.ms", "100"),
		karsttest.Setting("group.share.heartbeat.interval.ms", "100"))
	w := newHarness(t, c.Bootstrap()[0])
	w.expect("config set group workers share.auto.offset.reset=earliest share.record.lock.duration.ms=3000", 0)
	return w
}

// runWorker runs a shell script as the worker for n deliveries.
func (w harness) runWorker(n, script string) (stdout, stderr string) {
	w.Helper()
	argv := append(w.argv("share-group work workers --topic jobs -n "+n), "--", "sh", "-c", script)
	stdout, stderr, status := execute(w.T, "", argv...)
	if status != 0 {
		w.Fatalf("status %d: %s", status, stderr)
	}
	return stdout, stderr
}

func TestWorkerSkipsAbortedJobs(t *testing.T) {
	w := startQueue(t)
	w.transact("jobs", "abort", "commit")
	if got, _ := w.runWorker("1", "cat"); got != "commit" {
		t.Errorf("the first job is %q", got)
	}
}

func TestWorkerAcknowledgesByExitStatus(t *testing.T) {
	w := startQueue(t)
	must(t, "good\nflaky\nbad\nkilled\n", w.argv("produce jobs --partition 1")...)
	stdout, stderr := w.runWorker("6", `job=$(cat)
		echo $job $JOB_TOPIC $JOB_PARTITION $JOB_OFFSET $JOB_DELIVERY
		case $job$JOB_DELIVERY in flaky1) exit 1 ;; bad*) exit 65 ;; killed1) kill -9 $$ ;; esac`)
	want := "good jobs 1 0 1\nflaky jobs 1 1 1\nflaky jobs 1 1 2\nbad jobs 1 2 1\nkilled jobs 1 3 1\nkilled jobs 1 3 2\n"
	if stdout != want {
		t.Errorf("the program got:\n%s", stdout)
	}
	for _, line := range []string{
		"offset 0, delivery 1: accepted", "offset 1, delivery 1: released (exit status 1)", "offset 1, delivery 2: accepted",
		"offset 2, delivery 1: rejected", "offset 3, delivery 1: released (signal: killed)",
	} {
		if !strings.Contains(stderr, "jobs-1 "+line) {
			t.Errorf("%q is not in:\n%s", line, stderr)
		}
	}
	w.expect("group wait workers", 0)
	w.expect("share-group describe workers", 0, "given up 1")
}

func TestWorkerReportsExhaustedDeliveryLimit(t *testing.T) {
	w := startQueue(t)
	w.expect("config set group workers share.delivery.count.limit=3", 0)
	w.fill("jobs", "v", 1)
	_, stderr := w.runWorker("3", "exit 1")
	if strings.Count(stderr, "will not be redelivered") != 1 ||
		!strings.Contains(stderr, "3: released (exit status 1); the record has reached its delivery limit") {
		t.Error(stderr)
	}
}

func TestWorkerWithoutRenewalsHasOneLockDuration(t *testing.T) {
	w := startQueue(t)
	w.expect("config set group workers share.renew.acknowledge.enable=false share.record.lock.duration.ms=5000", 0)
	w.fill("jobs", "v", 1)
	_, stderr := w.runWorker("2", `sleep 0.5; [ $JOB_DELIVERY != 1 ] || sleep 600`)
	if !strings.Contains(stderr, "does not support lock renewal") || !strings.Contains(stderr, "delivery 2: accepted") {
		t.Error(stderr)
	}
}

func TestWorkerKeepsTheLockOfALongJob(t *testing.T) {
	w := startQueue(t)
	w.fill("jobs", "v", 1, 1)
	_, stderr := w.runWorker("2", "sleep 4")
	if strings.Count(stderr, "delivery 1: accepted") != 2 {
		t.Error(stderr)
	}
}

func TestWorkerReportsLostLock(t *testing.T) {
	w := startQueue(t)
	w.fill("jobs", "v", 1)
	started, ended := w.file(""), w.file("")
	stderr := make(chan string, 1)
	go func() {
		argv := append(w.argv("share-group work workers --topic jobs -n 1"), "--", "sh", "-c",
			`rm "$0"; while [ -e "$1" ]; do sleep 0.1; done`, started, ended)
		_, errText, _ := execute(t, "", argv...)
		stderr <- errText
	}()
	w.waitUntil("the job runs", func() bool { _, err := os.Stat(started); return err != nil })
	w.expect("topic delete jobs --yes", 0)
	w.check(os.Remove(ended))
	if errText := <-stderr; !strings.Contains(errText, "did not confirm") || strings.Contains(errText, "accepted") {
		t.Error(errText)
	}
}

func TestIdleWorkerReportsDeletedTopic(t *testing.T) {
	w := startQueue(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	s, _, _ := clitest.NewSession("", nil)
	s.Stderr = writerFunc(func(b []byte) (int, error) {
		if strings.Contains(string(b), "cannot receive records") {
			interrupt()
		}
		return len(b), nil
	})
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, s, w.argv("share-group work workers --topic jobs cat")) }()
	w.expect("group wait workers --members 1", 0)
	w.expect("topic delete jobs --yes", 0)
	w.waitUntil("the worker warns", func() bool { return ctx.Err() != nil })
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

func TestWorkerRejectsInvalidInputBeforeAcquiringRecords(t *testing.T) {
	w := startQueue(t)
	w.fill("jobs", "v", 1)
	w.commit("billing", "jobs", 0)
	for line, want := range map[string]int{
		"workers --topic jobs no-such-program": exit.Usage, "workers --topic jobs": exit.Usage, "workers cat": exit.Usage,
		"workers --topic nope cat": exit.NotFound, "billing --topic jobs cat": exit.PreconditionFailed,
	} {
		w.expect("share-group work "+line, want)
	}
	if _, stderr := w.runWorker("1", "true"); !strings.Contains(stderr, "delivery 1: accepted") {
		t.Error(stderr)
	}
}
