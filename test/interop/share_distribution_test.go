package interop

import (
	"os/exec"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// spreadJobs is a topic with a partition on each of three brokers, and a share group of the same name
// with three members. A job's value is the milliseconds for which its worker sleeps.
type spreadJobs struct {
	*cluster
	t            *testing.T
	name         string
	runs, lastMs atomic.Int64
}

func serveQueues(t *testing.T, binary string) *cluster {
	c := &cluster{proc.NewClusterOf(t, 3, func(int) proc.Options {
		return proc.Options{Binary: binary, Settings: []string{
			"offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=3",
			"group.share.min.record.lock.duration.ms=1000",
			"group.share.min.heartbeat.interval.ms=500", "group.share.heartbeat.interval.ms=500",
		}}
	})}
	c.Start()
	c.awaitHealthy()
	return c
}

// startSpreadJobs starts the workers of a client. They use the client's defaults, except for Java's
// max.poll.records.
func startSpreadJobs(t *testing.T, c *cluster, client, maxPoll string) *spreadJobs {
	s := &spreadJobs{cluster: c, t: t, name: client}
	c.MustKctl("topic", "create", client, "-p", "3")
	c.MustKctl("config", "set", "group", client, "share.auto.offset.reset=earliest")
	switch client {
	case "java":
		s.startProgram("java", javaArgs(tool(t, "KAFKA_JARS"), "clients/SleepingWorkers.java", c.bootstrap(), client, maxPoll)...)
	case "librdkafka":
		s.startProgram(tool(t, "PYTHON"), "clients/sleeping_workers.py", c.bootstrap(), client)
	default:
		s.startFranz()
	}
	c.MustKctl("group", "wait", client, "--members", "3", "--state", "Stable", "--timeout", "2m")
	// The first jobs give the members time to open their sessions, and to close those of a former assignment.
	s.add(3, 1, 3000)
	s.awaitRuns(3)
	c.MustKctl("group", "wait", client, "--timeout", "2m")
	s.runs.Store(0)
	return s
}

// Write receives one byte for each job that has run.
func (s *spreadJobs) Write(p []byte) (int, error) {
	s.lastMs.Store(time.Now().UnixMilli())
	s.runs.Add(int64(len(p)))
	return len(p), nil
}

func (s *spreadJobs) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *spreadJobs) startProgram(name string, args ...string) {
	cmd := exec.CommandContext(s.t.Context(), name, args...)
	cmd.Stdout, cmd.Stderr = s, s.t.Output()
	s.must(cmd.Start())
	s.t.Cleanup(func() { _ = cmd.Wait() })
}

func (s *spreadJobs) startFranz() {
	var running sync.WaitGroup
	s.t.Cleanup(running.Wait)
	for range 3 {
		cl, err := kgo.NewClient(kgo.SeedBrokers(s.BootstrapServers()...), kgo.ShareGroup(s.name), kgo.ConsumeTopics(s.name))
		s.must(err)
		running.Go(func() {
			defer cl.Close()
			for ctx := s.t.Context(); ctx.Err() == nil; {
				for _, r := range cl.PollFetches(ctx).Records() {
					millis, _ := strconv.Atoi(string(r.Value))
					time.Sleep(time.Duration(millis) * time.Millisecond)
					_, _ = s.Write([]byte{'.'})
				}
			}
		})
	}
}

// add writes batches of jobs to the partitions in turn.
func (s *spreadJobs) add(batches, size, millis int) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.BootstrapServers()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	s.must(err)
	defer cl.Close()
	for i := range int32(batches) {
		var jobs []*kgo.Record
		for range size {
			jobs = append(jobs, &kgo.Record{Topic: s.name, Partition: i % 3, Value: []byte(strconv.Itoa(millis))})
		}
		s.must(cl.ProduceSync(s.t.Context(), jobs...).FirstErr())
	}
}

func (s *spreadJobs) awaitRuns(n int64) {
	testkit.Poll(s.t, 50*time.Millisecond, 2*time.Minute, func() error {
		return testkit.ErrorUnless(s.runs.Load() >= n, "%d of %d jobs have run", s.runs.Load(), n)
	})
}

// Java takes a job from each broker on which it has a partition. A lock here lasts for only one job.
func TestLongSpreadJobsRunOnceInJava(t *testing.T) {
	const jobs = 18
	s := startSpreadJobs(t, serveQueues(t, proc.Binary(t)), "java", "1")
	s.MustKctl("config", "set", "group", s.name, "share.record.lock.duration.ms=6000")
	s.add(jobs, 1, 4000)
	s.awaitRuns(jobs)
	_, printed, status := s.Kctl("group", "wait", s.name, "--timeout", "30s")
	if runs := s.runs.Load(); runs != jobs || status != 0 {
		t.Errorf("%d jobs ran %d times. %s", jobs, runs, printed)
	}
}

// Both clusters work at the same time, so a busy machine slows both alike.
func TestLongSpreadJobsAreAsFastAsInThePreviousRelease(t *testing.T) {
	const batches, size = 180, 100
	clusters := []*cluster{serveQueues(t, proc.PreviousReleaseBinary(t)), serveQueues(t, proc.Binary(t))}
	for _, client := range []string{"java", "librdkafka", "franz-go"} {
		t.Run(client, func(t *testing.T) {
			var queues [2]*spreadJobs
			var beganMs, rates [2]int64
			for i, c := range clusters {
				queues[i] = startSpreadJobs(t, c, client, "500")
			}
			for i, s := range queues {
				beganMs[i] = time.Now().UnixMilli()
				s.add(batches, size, 2)
			}
			for i, s := range queues {
				s.awaitRuns(batches * size)
				rates[i] = 1000 * batches * size / (s.lastMs.Load() - beganMs[i])
			}
			t.Logf("%d jobs/s with the release, and %d now", rates[0], rates[1])
			if rates[1] < rates[0]*8/10 {
				t.Error("that is over a fifth less")
			}
		})
	}
}
