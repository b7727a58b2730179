package process

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

var queueSeeds = flag.Int("queue-seeds", 2, "number of work queue scenarios; -run TestQueueScenario/^N$ repeats one")

// scenarioProgram exits with 0 after a signal, as many programs do, although its job is not done.
const scenarioProgram = `trap 'exit 0' INT TERM; job=$(cat)
while [ -e hold ]; do echo "$job" > held; sleep 0.2; done
case $job in bad*) exit 65;; flaky*) [ "$JOB_DELIVERY" -ge 2 ] || exit 1;; esac
sleep 0.05; echo "$job" >> done`

// queueScenario is the share group g on the topic "jobs", whose partition 0 never has a
// transaction.
type queueScenario struct {
	*proc.Cluster
	*rand.Rand
	t         *testing.T
	dir       string
	committed bool // the group's isolation level
	workers   []*exec.Cmd
	written   int
	jobs      []*kgo.Record // all that the group must account for
	aborted   []*kgo.Record // it must not run these
	first     [3]int64      // no earlier offset may be counted
}

// TestQueueScenario runs a random sequence of worker startups, signals, restarts, deletions and
// transactions. Each job must then be done, pending, in the dead-letter queue, or counted as lost.
func TestQueueScenario(t *testing.T) {
	testkit.SlowParallel(t)
	for seed := 1; seed <= *queueSeeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			s := &queueScenario{Rand: rand.New(rand.NewPCG(uint64(seed), 0)), t: t, dir: t.TempDir()}
			s.Cluster = proc.NewCluster(t, 3, "offsets.topic.num.partitions=1", "log.retention.check.interval.ms=100",
				"share.coordinator.state.topic.num.partitions=3", "group.share.min.heartbeat.interval.ms=100",
				"group.share.heartbeat.interval.ms=100", "group.share.min.record.lock.duration.ms=3000")
			t.Cleanup(s.stopWorkers)
			s.begin(seed%2 == 0)
			steps := []func(){
				s.startWorker, s.startWorker, s.signalWorker, s.signalWorker, s.interruptJob, s.restartBroker,
				s.trim, s.expire, s.transact, s.transact,
			}
			for _, i := range s.Perm(len(steps)) {
				s.jobs = append(s.jobs, s.write()...)
				steps[i]()
			}
			s.stopWorkers()
			testkit.AwaitCostly(t, s.verify)
			s.startWorker()
			s.kctl("group wait g --timeout 2m")
			s.stopWorkers()
			testkit.AwaitCostly(t, s.verify)
		})
	}
}

func (s *queueScenario) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// kctl repeats a command until it succeeds, since leaders may be moving.
func (s *queueScenario) kctl(format string, args ...any) (out string) {
	line := fmt.Sprintf(format, args...)
	testkit.AwaitCostly(s.t, func() error {
		stdout, printedText, status := s.Kctl(strings.Fields(line)...)
		out = stdout
		return testkit.ErrorUnless(status == 0, "kctl %s: %s\n%s", line, printedText, s.file("said"))
	})
	return out
}

func (s *queueScenario) file(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.dir, name)) // no worker may have written it yet
	return string(text)
}

func (s *queueScenario) begin(down bool) {
	s.Start()
	s.AwaitHealth()
	policy, level := []string{"latest", "latest", "earliest"}[s.IntN(3)], "read_uncommitted"
	if s.committed = s.IntN(2) == 0; s.committed {
		level = "read_committed"
	}
	s.kctl("topic create jobs -p 3 -r 3")
	s.kctl("topic create dlq.jobs -r 3 -c errors.deadletterqueue.group.enable=true")
	s.kctl("config set group g share.auto.offset.reset=%s share.isolation.level=%s karst.share.retry.backoff.ms=%d "+
		"errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true "+
		"share.record.lock.duration.ms=3000", policy, level, 100*s.IntN(2))
	earlier, b := s.write(), s.Brokers[s.IntN(3)]
	s.t.Logf("%s, %s, a broker is down: %t", policy, level, down)
	if down { // its successor may not know yet that the earlier jobs are committed
		b.Kill()
		defer s.AwaitHealth()
		defer b.Start()
	} else if policy == "latest" {
		for _, r := range earlier {
			s.first[r.Partition] = max(s.first[r.Partition], r.Offset+1)
		}
	}
	s.startWorker()
	testkit.AwaitCostly(s.t, func() error {
		out := s.kctl("share-group describe g --members")
		return testkit.ErrorUnless(strings.Contains(out, "jobs:0"), "the worker has no partitions: %s", out)
	})
	if policy == "earliest" {
		s.jobs = earlier
	} else if !down {
		e2ekit.RequireText(s.t, s.file("said"), fmt.Sprintf("will skip up to %d earlier records", len(earlier)))
	}
	s.jobs = append(s.jobs, s.write()...)
}

func (s *queueScenario) producer(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(s.BootstrapServers()...), kgo.DefaultProduceTopic("jobs"),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond))...)
	s.must(err)
	return cl
}

// produce writes jobs with wrong timestamps to the partitions from the lowest on.
func (s *queueScenario) produce(cl *kgo.Client, lowest int32) (jobs []*kgo.Record) {
	for range 2 + s.IntN(8) {
		s.written++
		jobs = append(jobs, &kgo.Record{
			Value:     fmt.Append(nil, []string{"good", "good", "flaky", "bad"}[s.IntN(4)], s.written),
			Partition: lowest + s.Int32N(3-lowest), Timestamp: time.Now().Add(-time.Duration(1+s.IntN(9)) * time.Hour),
		})
	}
	s.must(cl.ProduceSync(e2ekit.Within(s.t), jobs...).FirstErr())
	return jobs
}

func (s *queueScenario) write() []*kgo.Record {
	cl := s.producer()
	defer cl.Close()
	return s.produce(cl, 0)
}

func (s *queueScenario) transact() {
	cl := s.producer(kgo.TransactionalID("story"))
	defer cl.Close()
	s.must(cl.BeginTransaction())
	jobs, commit := s.produce(cl, 1), s.IntN(2) == 0
	s.must(cl.EndTransaction(e2ekit.Within(s.t), kgo.TransactionEndTry(commit)))
	if commit || !s.committed {
		s.jobs = append(s.jobs, jobs...)
	} else {
		s.aborted = append(s.aborted, jobs...)
	}
}

func (s *queueScenario) startWorker() {
	printedText, err := os.OpenFile(filepath.Join(s.dir, "said"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	s.must(err)
	defer func() { s.must(printedText.Close()) }()
	kctl, err := filepath.Abs(proc.Binary(s.t))
	s.must(err)
	w := exec.Command(kctl, "share-group", "work", "g", "--topic", "jobs", "--", "sh", "-c", scenarioProgram)
	w.Env = append(w.Environ(), "KCTL_BOOTSTRAP_SERVER="+strings.Join(s.BootstrapServers(), ","))
	w.Dir, w.Stdout, w.Stderr, w.SysProcAttr = s.dir, printedText, printedText, &syscall.SysProcAttr{Setpgid: true}
	s.must(w.Start())
	s.workers = append(s.workers, w)
}

// signalWorkers signals the process groups of the n oldest workers, as a terminal does. It then
// unblocks the held jobs, since a worker finishes its job after SIGTERM.
func (s *queueScenario) signalWorkers(n int) {
	oldest := s.workers[:n]
	s.workers = s.workers[n:]
	for _, w := range oldest {
		s.must(syscall.Kill(-w.Process.Pid, []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGKILL}[s.IntN(3)]))
	}
	s.must(os.RemoveAll(filepath.Join(s.dir, "hold")))
	for _, w := range oldest {
		_ = w.Wait() // the status is that of the signal
	}
}

func (s *queueScenario) signalWorker() { s.signalWorkers(min(1, len(s.workers))) }
func (s *queueScenario) stopWorkers()  { s.signalWorkers(len(s.workers)) }

// interruptJob stops all workers while at least one is in the middle of a job.
func (s *queueScenario) interruptJob() {
	s.must(os.WriteFile(filepath.Join(s.dir, "hold"), nil, 0o600))
	s.jobs = append(s.jobs, s.write()...)
	s.startWorker()
	testkit.Eventually(s.t, "a job runs", func() bool { return s.file("held") != "" })
	s.stopWorkers()
}

func (s *queueScenario) restartBroker() {
	b := s.Brokers[s.IntN(3)]
	if s.IntN(2) == 0 {
		b.Kill()
	} else {
		b.Stop()
	}
	b.Start()
	s.AwaitHealth()
}

func (s *queueScenario) trim() {
	job := s.jobs[len(s.jobs)-1]
	s.kctl("topic trim jobs --before-offset %d:%d --yes", job.Partition, job.Offset+1)
}

func (s *queueScenario) expire() {
	job := s.jobs[len(s.jobs)-1]
	s.kctl("config set topic jobs retention.ms=1 --yes")
	testkit.AwaitCostly(s.t, func() error {
		return testkit.ErrorUnless(s.describe().Partitions[job.Partition].Start > job.Offset, "retention deletes nothing")
	})
	s.kctl("config unset topic jobs retention.ms --yes")
}

type describedQueue struct {
	Why        string
	Partitions [3]struct {
		Start, End, Committed, Lag int64
		GivenUp                    int64 `json:"given_up"`
	}
}

func (s *queueScenario) describe() (d describedQueue) {
	s.must(json.Unmarshal([]byte(s.kctl("share-group describe g -o jsonl")), &d))
	return d
}

// verify compares the counts with what the programs have done. The counts may be higher only
// because of jobs whose acceptance no worker has seen confirmed, and of deleted or pending offsets
// that hold no job.
func (s *queueScenario) verify() error {
	d, printedText, done := s.describe(), s.file("said"), strings.Fields(s.file("done"))
	deadLetters := strings.Fields(s.kctl("consume dlq.jobs -s start --exit"))
	if slices.ContainsFunc(s.aborted, func(r *kgo.Record) bool { return slices.Contains(done, string(r.Value)) }) {
		s.t.Fatal("a job of an aborted transaction has run")
	}
	var least, most [3]int64
	for i, p := range d.Partitions {
		most[i] = max(0, p.Start-s.first[i]) + p.End - max(p.Start, p.Committed)
	}
	for _, deadLetter := range deadLetters { // of an earlier job that a new leader has not left out
		if !slices.ContainsFunc(s.jobs, func(r *kgo.Record) bool { return string(r.Value) == deadLetter }) {
			most[0], most[1], most[2] = most[0]+1, most[1]+1, most[2]+1
		}
	}
	lost := 0
	for _, job := range s.jobs {
		name, p := string(job.Value), d.Partitions[job.Partition]
		accepted := regexp.MustCompile(fmt.Sprintf(`jobs-%d offset %d, delivery \d+: accepted`, job.Partition, job.Offset)).
			MatchString(printedText)
		passed := p.Start <= job.Offset && job.Offset < p.Committed
		if passed {
			most[job.Partition]++
		}
		if accepted {
			most[job.Partition]--
		}
		switch {
		case slices.Contains(done, name):
			continue
		case accepted:
			s.t.Fatalf("%s is accepted, and not done", name)
		case slices.Contains(deadLetters, name):
		case passed:
			return fmt.Errorf("%s at %d:%d was skipped: %+v\n%s", name, job.Partition, job.Offset, d, printedText)
		case job.Offset < p.Start:
			lost++
		}
		least[job.Partition]++
	}
	for i, p := range d.Partitions {
		if n := p.GivenUp + p.Lag; n < least[i] || n > most[i] {
			return fmt.Errorf("partition %d must count %d to %d jobs: %+v\n%s", i, least[i], most[i], p, printedText)
		}
	}
	advertised := 0
	if m := regexp.MustCompile(`The group has lost (?:up to )?(\d+)`).FindStringSubmatch(d.Why); m != nil {
		advertised, _ = strconv.Atoi(m[1])
	}
	_, _, check := s.Kctl("check", "lag", "g")
	found, _, _ := s.Findings("group-lost-records")
	s.t.Logf("%d jobs, %d letters, %d lost, %d told; bounds %v %v of %v", len(s.jobs), len(deadLetters), lost, advertised,
		least, most, d.Partitions)
	return testkit.ErrorUnless(advertised >= lost && check == min(advertised, 1) && len(found) == check,
		"%d jobs are lost: describe says %q, check lag %d, doctor %v", lost, d.Why, check, found)
}
