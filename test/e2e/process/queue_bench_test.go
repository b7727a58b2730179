package process

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// workQueue is one broker with one partition of jobs, and a share group.
type workQueue struct {
	*proc.Cluster
	b             *testing.B
	producer      *kgo.Client
	seen, retries atomic.Int64
	oldestMs      [4]atomic.Int64 // for each worker, the highest age at a first delivery
}

func startWorkQueue(b *testing.B, binary, settings string) *workQueue {
	q := &workQueue{b: b, Cluster: proc.NewClusterOf(b, 1, func(int) proc.Options {
		return proc.Options{Binary: binary, Settings: []string{"group.share.heartbeat.interval.ms=500"}}
	})}
	q.Start()
	q.MustKctl("topic", "create", "jobs", "-p", "1")
	q.MustKctl(strings.Fields("config set group workers share.auto.offset.reset=earliest " + settings)...)
	q.producer = q.client(kgo.DefaultProduceTopic("jobs"), kgo.ProducerBatchMaxBytes(16<<10))
	return q
}

func (q *workQueue) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(q.BootstrapServers()...))...)
	if err != nil {
		q.b.Fatal(err)
	}
	q.b.Cleanup(cl.Close)
	return cl
}

// startWorkers starts members that always fail one job in failEvery, or none if that is 0.
func (q *workQueue) startWorkers(failEvery int64) {
	var running sync.WaitGroup
	for i := range q.oldestMs {
		cl := q.client(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"), kgo.FetchMaxWait(100*time.Millisecond))
		running.Go(func() { q.work(q.b.Context(), cl, failEvery, &q.oldestMs[i]) })
	}
	q.b.Cleanup(running.Wait)
	q.MustKctl("group", "wait", "workers", "--members", "4", "--state", "Stable")
}

func (q *workQueue) work(ctx context.Context, cl *kgo.Client, failEvery int64, oldestMs *atomic.Int64) {
	for ctx.Err() == nil {
		for _, r := range cl.PollFetches(ctx).Records() {
			if failEvery > 0 && r.Offset%failEvery == 0 {
				r.Ack(kgo.AckRelease)
			}
			if r.DeliveryCount() > 1 {
				q.retries.Add(1)
				continue
			}
			oldestMs.Store(max(oldestMs.Load(), time.Since(r.Timestamp).Milliseconds()))
			q.seen.Add(1)
		}
	}
}

func (q *workQueue) produce(n int) {
	for range n {
		q.producer.Produce(q.b.Context(), kgo.SliceRecord(make([]byte, 100)), nil)
	}
}

func (q *workQueue) awaitSeen(n int64) {
	testkit.Eventually(q.b, "all jobs are delivered", func() bool { return q.seen.Load() >= n })
}

// cpuOf returns the seconds of CPU that the broker uses meanwhile.
func (q *workQueue) cpuOf(work func()) float64 {
	before := q.Broker(1).Metric("process_cpu_seconds_total")
	work()
	return q.Broker(1).Metric("process_cpu_seconds_total") - before
}

// liveHeap collects garbage twice, which also empties the pools of buffers.
func (q *workQueue) liveHeap() int64 {
	for range 2 {
		resp, err := http.Get("http://" + q.Broker(1).HTTP + "/debug/pprof/heap?gc=1")
		if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
			q.b.Fatal(resp, err)
		}
	}
	return int64(q.Broker(1).Metric("go_memstats_heap_alloc_bytes"))
}

func BenchmarkQueueWithFailingJobs(b *testing.B) {
	const perSecond, seconds, steps = 20_000, 300, 50
	q := startWorkQueue(b, proc.Binary(b), "karst.share.retry.backoff.ms=10s")
	q.startWorkers(10_000)
	began := time.Now()
	cpu := q.cpuOf(func() {
		for step := range time.Duration(seconds * steps) {
			time.Sleep(time.Until(began.Add(step * time.Second / steps)))
			q.produce(perSecond / steps)
		}
		q.awaitSeen(perSecond * seconds)
	})
	late, oldestMs := time.Since(began)-seconds*time.Second, int64(0)
	for i := range q.oldestMs {
		oldestMs = max(oldestMs, q.oldestMs[i].Load())
	}
	b.ReportMetric(float64(oldestMs), "ms-worst-lag")
	b.ReportMetric(float64(late.Milliseconds()), "ms-final-lag")
	b.ReportMetric(cpu/seconds, "cores")
	b.Log(q.MustKctl("share-group", "describe", "workers"))
	if oldestMs > 5000 || late > 5*time.Second || q.retries.Load() == 0 {
		b.Errorf("jobs were up to %d ms late, the last one %v; there were %d retries", oldestMs, late, q.retries.Load())
	}
}

func BenchmarkQueueWithDelayedJobs(b *testing.B) {
	const jobs, seconds = 1_000_000, 10
	q := startWorkQueue(b, proc.Binary(b), "karst.share.delivery.delay.ms=1h")
	q.startWorkers(0)
	rest := func() (cores float64, memory int64) {
		return q.cpuOf(func() { time.Sleep(seconds * time.Second) }) / seconds, q.liveHeap()
	}
	add := func() {
		q.produce(jobs)
		if err := q.producer.Flush(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
	idle, _ := rest()
	add() // the first million also fills the buffers of the write path
	_, before := rest()
	add()
	waiting, after := rest()
	b.ReportMetric(idle, "cores-empty")
	b.ReportMetric(waiting, "cores-waiting")
	b.ReportMetric(float64(after-before)/jobs, "B/job")
	if waiting > idle+0.02 || after-before >= 2*jobs || q.seen.Load() > 0 {
		b.Errorf("cores %.3f to %.3f, bytes %d to %d, %d jobs came early", idle, waiting, before, after, q.seen.Load())
	}
	q.MustKctl("config", "unset", "group", "workers", "karst.share.delivery.delay.ms")
	q.awaitSeen(2 * jobs)
}

func BenchmarkQueueWithoutDelaysAgainstTheRelease(b *testing.B) {
	const jobs = 3_000_000
	for name, binary := range map[string]string{proc.PreviousVersion: proc.PreviousReleaseBinary(b), "now": proc.Binary(b)} {
		b.Run(name, func(b *testing.B) {
			q := startWorkQueue(b, binary, "")
			q.startWorkers(0)
			b.ResetTimer()
			b.ReportMetric(1e9/float64(jobs)*q.cpuOf(func() {
				q.produce(jobs)
				q.awaitSeen(jobs)
			}), "cpu-ns/job")
			b.ReportMetric(jobs/b.Elapsed().Seconds(), "jobs/s")
		})
	}
}
