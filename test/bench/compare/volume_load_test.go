//go:build compare && linux

package compare

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
)

// volumeLoad is the clients of one cluster on cloud volumes. The limits apply only while a case is
// measured, so that setup and cleanup take little time.
type volumeLoad struct {
	zoneLoad
	model volumeModel
	old   string // the topic for replays, once it is filled
}

func newVolumeLoad(t *testing.T, c target, m volumeModel) *volumeLoad {
	l := &volumeLoad{target: c, topic: newTopicName(), model: m}
	l.create(t, l.topic, writers)
	for i := range writers {
		l.transactional = append(l.transactional, fmt.Sprint(l.topic, "-", i))
	}
	return l
}

// probe is a client that repeats a step, with a delay before each.
type probe struct {
	name  string
	delay time.Duration
	actor actor
}

// job works until its context ends, and returns what it has measured.
type job func(context.Context) (sample, error)

func (l *volumeLoad) run(t *testing.T, v volumeCase) sample {
	return onNewTopic(v.partitions, func(t *testing.T, _ target, topic string) sample {
		bulk := l.producer(t, topic, kgo.MaxBufferedBytes(32<<20))
		defer bulk.Close()
		jobs := []job{rateLimitedProducer(bulk, v.share*l.model.bytes, v.size, v.partitions)}
		if !v.brief {
			jobs = append(jobs, l.writeBack(t))
		}
		probes := []probe{
			{"transaction", 100 * time.Millisecond, l.transactor},
			{"small write", 20 * time.Millisecond, l.writer},
		}
		if *volumeTopics {
			probes = append(probes, probe{"new topic", time.Second, l.creator})
		}
		measure := l.measure
		if v.cold {
			probes, measure = append(probes, probe{"delivery", 20 * time.Millisecond, l.tailReader}), l.measureCold
		}
		for i, p := range probes {
			client, step := p.actor(t, i)
			defer client.Close()
			jobs = append(jobs, p.timed(t, step))
		}
		return measure(t, jobs)
	})(t, l.target)
}

const readMetric = "MB/s from the disk"

// measure runs jobs side by side. The disk's bytes include what is still unsynced at the end.
func (l *volumeLoad) measure(t *testing.T, jobs []job) sample {
	l.volumes.flush(t)
	writtenBefore, readBefore := l.volumes.traffic(t)
	l.volumes.limit(t, l.model)
	ctx, cancel := context.WithTimeout(t.Context(), *volumeTime)
	defer cancel()
	samples, errs := make([]sample, len(jobs)), make([]error, len(jobs))
	var running sync.WaitGroup
	for i, j := range jobs {
		running.Go(func() { samples[i], errs[i] = j(ctx) })
	}
	running.Wait()
	l.volumes.limit(t, volumeModel{})
	must(t, errors.Join(errs...))
	l.volumes.flush(t)
	written, read := l.volumes.traffic(t)
	all := sample{diskMetric: caseRate(written - writtenBefore), readMetric: caseRate(read - readBefore)}
	for _, s := range samples {
		maps.Copy(all, s)
	}
	return all
}

// caseRate turns the bytes of a case into MB/s.
func caseRate(bytes float64) float64 { return bytes / 1e6 / volumeTime.Seconds() }

// writeBack simulates the kernel, which writes a file back 30 s after its first change; a shorter
// case would never see that. Its syncs run concurrently with the job, and the case's final sync
// waits for them.
func (l *volumeLoad) writeBack(t *testing.T) job {
	const period = 30 * time.Second
	var syncing sync.WaitGroup
	t.Cleanup(syncing.Wait)
	return func(ctx context.Context) (sample, error) {
		for delay := min(*volumeTime, period) / 2; timeutil.Sleep(ctx.Done(), delay); delay = period {
			syncing.Go(func() { l.volumes.flush(t) })
		}
		return nil, nil
	}
}

// timed runs a first step, which connects, and returns the job that times the following ones. The
// end of the case does not interrupt a step, since the slowest step would otherwise go unmeasured.
func (p probe) timed(t *testing.T, step func(context.Context) error) job {
	once := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		return step(ctx)
	}
	must(t, once())
	return func(ctx context.Context) (sample, error) {
		var took []time.Duration
		for timeutil.Sleep(ctx.Done(), p.delay) || len(took) == 0 {
			began := time.Now()
			if err := once(); err != nil {
				return nil, fmt.Errorf("%s: %w", p.name, err)
			}
			took = append(took, time.Since(began))
		}
		tail := percentile99(took) // which sorts
		return sample{p.name + " p50": millis(took[len(took)/2]), p.name + " p99": millis(tail)}, nil
	}
}

// creator makes a topic, and writes its first record.
func (l *volumeLoad) creator(t *testing.T, _ int) (*kgo.Client, func(context.Context) error) {
	c := l.producer(t, l.topic, kgo.UnknownTopicRetries(-1),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }))
	prefix, made := newTopicName(), 0
	return c, func(ctx context.Context) error {
		made++
		topic := fmt.Sprint(prefix, "-new", made)
		if _, err := kadm.NewClient(c).CreateTopic(ctx, 1, int16(len(l.dirs)), nil, topic); err != nil {
			return err
		}
		return c.ProduceSync(ctx, &kgo.Record{Topic: topic}).FirstErr()
	}
}

// tailReader writes a record, and consumes up to it.
func (l *volumeLoad) tailReader(t *testing.T, index int) (*kgo.Client, func(context.Context) error) {
	from := map[string]map[int32]kgo.Offset{l.topic: {int32(index): kgo.NewOffset().AtEnd().Relative(-1)}}
	c := l.producer(t, l.topic, kgo.ConsumePartitions(from))
	return c, func(ctx context.Context) error {
		sent, err := c.ProduceSync(ctx, &kgo.Record{Partition: int32(index)}).First()
		for read := int64(-1); err == nil && read < sent.Offset; {
			fetches := c.PollFetches(ctx)
			fetches.EachRecord(func(r *kgo.Record) { read = r.Offset })
			err = fetches.Err()
		}
		return err
	}
}

// rateLimitedProducer writes rate bytes per second to the partitions in turn. Its records are
// zeros, for which the volume needs no memory.
func rateLimitedProducer(c *kgo.Client, rate float64, size, partitions int) job {
	return func(ctx context.Context) (sample, error) {
		var acknowledged atomic.Int64
		var failure atomic.Pointer[error]
		count := func(_ *kgo.Record, err error) {
			if err == nil {
				acknowledged.Add(int64(size))
			} else if ctx.Err() == nil {
				failure.Store(&err)
			}
		}
		began, value := time.Now(), make([]byte, size)
		for n := 0; timeutil.Sleep(ctx.Done(), 5*time.Millisecond); {
			for ; ctx.Err() == nil && float64(n*size) < rate*time.Since(began).Seconds(); n++ {
				c.Produce(ctx, &kgo.Record{Partition: int32(n % partitions), Value: value}, count)
			}
		}
		if err := failure.Load(); err != nil {
			return nil, *err
		}
		return sample{ackedMetric: caseRate(float64(acknowledged.Load()))}, nil
	}
}

// writeZeros writes records of 100 kB to partition 0, two for each key.
func writeZeros(t *testing.T, c target, topic string, bytes float64) {
	client, value := zoneLoad{target: c}.producer(t, topic), make([]byte, 100_000)
	defer client.Close()
	records := make([]*kgo.Record, int(bytes)/len(value))
	for i := range records {
		records[i] = &kgo.Record{Key: fmt.Append(nil, i/2), Value: value}
	}
	must(t, client.ProduceSync(t.Context(), records...).FirstErr())
}

// measureCold adds a replay and a compaction of records that only the disk has. The replay has as
// many bytes as the volume can read in a case, so it does not run out.
func (l *volumeLoad) measureCold(t *testing.T, jobs []job) sample {
	capacity := l.model.bytes * volumeTime.Seconds()
	if l.old == "" {
		l.old = newTopicName()
		l.create(t, l.old, 1)
		writeZeros(t, l.target, l.old, capacity)
	}
	return onNewTopic(1, func(t *testing.T, c target, table string) sample {
		writeZeros(t, c, table, capacity/4)
		l.volumes.flush(t)
		for _, dir := range l.dirs {
			for _, topic := range []string{l.old, table} {
				eachSegment(t, dir, "/"+topic+"-0/", func(f vfs.File, _ int64) { f.DropCache(0) })
			}
		}
		full, client := c.logBytes(table), c.connect(t)
		defer client.Close()
		compaction := func(context.Context) (sample, error) { return nil, beginCompaction(t.Context(), client, table) }
		s := l.measure(t, append(jobs, compaction, replayer(client, l.old)))
		if s[readMetric] < 0.9*s[replayedMetric] {
			t.Errorf("the replay came from the page cache: %v", s)
		}
		s["% compacted away"] = 100 - 100*float64(c.logBytes(table))/float64(full)
		await(t, "the topic is compacted", func() bool { return c.logBytes(table) < full*3/4 })
		return s
	}, fmt.Sprint("segment.bytes=", int(capacity/32)))(t, l.target)
}

func replayer(c *kgo.Client, topic string) job {
	return func(ctx context.Context) (sample, error) {
		c.AddConsumeTopics(topic)
		for bytes := 0; ; {
			fetches := c.PollFetches(ctx)
			if ctx.Err() != nil {
				return sample{replayedMetric: caseRate(float64(bytes))}, nil
			}
			if err := fetches.Err(); err != nil {
				return nil, err
			}
			fetches.EachRecord(func(r *kgo.Record) { bytes += len(r.Value) })
		}
	}
}
