//go:build compare && linux

package compare

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	backlogMiB = flag.Int64("backlog", 2048, "MiB of lz4 to catch up with")
	lagFor     = flag.Duration("lag", 5*time.Second, "how long the lag is measured")
	cutOver    = flag.Int("cutover", 1000, "partitions in the cut-over")
	idle       = flag.Int("idle", 10_000, "idle partitions")
	idleFor    = flag.Duration("idle-for", 20*time.Second, "how long their cost is measured")
)

const bulkPartitions, livePartitions = 12, 6

// cost is the cost of mirroring the backlog once, and the lag afterwards.
type cost struct {
	seconds, cpuSeconds, peakMiB float64
	p50, p99                     time.Duration
}

func (c cost) String() string {
	return fmt.Sprintf("%.1f s, %.1f s of CPU, %.0f MiB; lag p50 %v, p99 %v", c.seconds, c.cpuSeconds, c.peakMiB,
		c.p50.Round(100*time.Microsecond), c.p99.Round(100*time.Microsecond))
}

// Both mirror the same Kafka cluster into a new Karst broker. The measurements favour MirrorMaker
// 2: its time and CPU are counted from the first mirrored record, excluding its startup and the
// destination broker. Karst's are counted from the command, and cover the whole broker.
func TestMirrorComparedWithMirrorMaker(t *testing.T) {
	f, kafka := newMetricTable(t, "mirror"), startKafka(t)
	f.baseline = "MirrorMaker 2"
	source := connect(t, kafka)
	createTopics(t, source, bulkPartitions, "bulk")
	createTopics(t, source, livePartitions, "live", "live-karst", "live-mm2")
	records := fill(t, source, "bulk", bulkPartitions, *backlogMiB<<20)
	p50, p99 := lag(t, kafka, kafka, "live", *lagFor/4) // it also warms Kafka up
	t.Logf("a consumer of the source itself: lag p50 %v, p99 %v", p50, p99)

	var ours, theirs cost
	t.Run("karst", func(t *testing.T) {
		k := startKarst(t)
		ours = catchUp(t, k.addr, k.process, records, func() {
			k.MustKctl("mirror", "create", "old", "--from", kafka, "--topics", "bulk,live-karst")
		})
		ours.p50, ours.p99 = lag(t, kafka, k.addr, "live-karst", *lagFor)
		t.Logf("%v", ours)
	})
	t.Run("mirrormaker", func(t *testing.T) {
		k := startKarst(t)
		maker, target := startMirrorMaker(t, kafka, k.addr, "bulk,live-mm2"), connect(t, k.addr)
		await(t, "the first record", func() bool {
			copied, _ := ends(t, target, "bulk")
			return copied > 0
		})
		theirs = catchUp(t, k.addr, maker, records, func() {})
		t.Logf("its target took %.1f s of CPU and %.0f MiB more", k.cpu(t).Seconds(), k.residentMiB(t))
		theirs.p50, theirs.p99 = lag(t, kafka, k.addr, "live-mm2", *lagFor)
		t.Logf("%v", theirs)
	})
	if ours.seconds > 0 && theirs.seconds > 0 {
		f.addPair("catching up with "+thousands(*backlogMiB)+" MiB", ours.seconds, theirs.seconds, "s").atMost(0.33)
		f.addPair("CPU for catching up", ours.cpuSeconds, theirs.cpuSeconds, "s").atMost(0.2)
		f.addPair("peak memory without mapped files", ours.peakMiB, theirs.peakMiB, "MiB").atMost(0.1)
		f.addPair("lag p50 at 10,000 records/s", millis(ours.p50), millis(theirs.p50), "ms")
		f.addPair("lag p99 at 10,000 records/s", millis(ours.p99), millis(theirs.p99), "ms").oursAtMost(50)
	}
	t.Run("cutover", func(t *testing.T) { timeCutOver(t, f, kafka, source) })
}

func catchUp(t *testing.T, addr string, copier process, records int64, begin func()) cost {
	target := connect(t, addr)
	began, cpu := time.Now(), copier.cpu(t)
	begin()
	var peak float64
	await(t, "the backlog is copied", func() bool {
		time.Sleep(time.Since(began) / 50) // polling costs CPU too
		peak = max(peak, copier.residentMiB(t))
		copied, _ := ends(t, target, "bulk")
		return copied >= records
	})
	return cost{seconds: time.Since(began).Seconds(), cpuSeconds: (copier.cpu(t) - cpu).Seconds(), peakMiB: peak}
}

// spread makes topics of 100 partitions, writes a record to each partition, and returns their
// names.
func spread(t *testing.T, addr string, source *kgo.Client, partitions int) (topics []string) {
	var records []*kgo.Record
	for i := range partitions / 100 {
		topics = append(topics, fmt.Sprint("many-", i))
		for p := range int32(100) {
			records = append(records, &kgo.Record{Topic: topics[i], Partition: p, Value: []byte("v")})
		}
	}
	createTopics(t, source, 100, topics...)
	producer := connect(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	must(t, producer.ProduceSync(t.Context(), records...).FirstErr())
	producer.Close()
	return topics
}

// mirrorAll returns a new broker that has mirrored the single record of each partition.
func mirrorAll(t *testing.T, from string, topics []string) karst {
	k := startKarst(t)
	k.MustKctl("mirror", "create", "old", "--from", from, "--topics", "many-.*")
	k.MustKctl("mirror", "status", "old", "--wait", "--timeout", "5m")
	if copied, _ := ends(t, connect(t, k.addr), topics...); copied != int64(100*len(topics)) {
		t.Fatalf("%d records are copied", copied)
	}
	return k
}

func timeCutOver(t *testing.T, f *metricTable, kafka string, source *kgo.Client) {
	topics := spread(t, kafka, source, *cutOver)
	k := mirrorAll(t, kafka, topics)
	began := time.Now()
	k.MustKctl("mirror", "cutover", "old", "--freeze")
	f.add("cut-over of "+thousands(int64(*cutOver))+" partitions", time.Since(began).Seconds(), "s").atMost(5)
	record := &kgo.Record{Topic: topics[len(topics)-1], Value: []byte("new")}
	must(t, connect(t, k.addr).ProduceSync(t.Context(), record).FirstErr())
	if record.Offset < 1 {
		t.Errorf("want the next record after the copied one, not at %d", record.Offset)
	}
}

// The source is Karst, because Kafka takes minutes to create so many partitions. The measurement
// covers the whole destination broker, which is also the controller that polls the source.
func TestIdleMirror(t *testing.T) {
	f, from := newMetricTable(t, "idle-mirror"), startKarst(t)
	k := mirrorAll(t, from.addr, spread(t, from.addr, connect(t, from.addr), *idle))
	share := func(span time.Duration) float64 {
		before := k.cpu(t)
		time.Sleep(span)
		return 100 * (k.cpu(t) - before).Seconds() / span.Seconds()
	}
	for range 30 { // until the new logs are synced
		if share(2*time.Second) < 5 {
			break
		}
	}
	f.add("CPU of "+thousands(int64(*idle))+" idle mirrored partitions", share(*idleFor), "% of a core").atMost(2)
}
