// Package crash repeatedly kills broker processes or cuts their power under load, and then checks
// that everything that was acknowledged is still there.
package crash

import (
	"flag"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/blockdev"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

var (
	rounds = flag.Int("rounds", 5, "how often the broker is killed")
	seed   = flag.Uint64("seed", 0, "seed of the schedule; 0 takes one from the clock")
)

const (
	topic      = "crash"
	partitions = 4
)

func TestMain(m *testing.M) {
	blockdev.ServeIfChild()
	os.Exit(proc.Main(m))
}

func TestKillUnderLoadLosesNothingAcknowledged(t *testing.T) {
	testkit.Slow(t)
	if *seed == 0 {
		*seed = uint64(time.Now().UnixNano())
	}
	t.Logf("seed %d, %d rounds", *seed, *rounds)
	rng := rand.New(rand.NewPCG(*seed, 1))
	b := proc.New(t, proc.Options{Settings: []string{"log.segment.bytes=1048576", "karst.flush.interval.ms=50"}})
	b.Start()
	createTopic(t, b.Addr)

	l := workload.New(t, []string{b.Addr}, kgo.ProducerLinger(time.Millisecond), kgo.RetryTimeout(2*time.Minute),
		kgo.MaxBufferedRecords(500), kgo.ProducerBatchMaxBytes(16<<10))
	l.StartProducer(topic, partitions, 0)
	l.StartProducer(topic, partitions, 0, kgo.ProducerBatchCompression(kgo.Lz4Compression()))
	for _, acks := range []kgo.Acks{kgo.LeaderAck(), kgo.AllISRAcks()} {
		l.StartProducer(topic, partitions, 0, kgo.DisableIdempotentWrite(), kgo.RequiredAcks(acks),
			kgo.MaxProduceRequestsInflightPerBroker(1))
	}
	for range *rounds {
		time.Sleep(time.Duration(100+rng.IntN(700)) * time.Millisecond) // lets the load run; waits for no condition
		b.Kill()
		b.Start()
	}
	l.Verify(b.Addr)
	l.RequireNoErrors()
	b.Kill()
	verifyFiles(t, b)
}

func createTopic(t *testing.T, addr string) {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(addr))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if _, err := kadm.NewClient(cl).CreateTopic(t.Context(), partitions, 1, nil, topic); err != nil {
		t.Fatal(err)
	}
}

// verifyFiles runs the offline verification on the files that a kill has left behind.
func verifyFiles(t *testing.T, b *proc.Broker) {
	t.Helper()
	// Run one round with a clean shutdown, so that the torn tail from the last kill is truncated.
	b.Start()
	b.Stop()
	out, err := exec.Command(proc.Binary(t), "storage", "verify", "--data", b.Data).CombinedOutput()
	if err != nil {
		t.Errorf("storage verify: %v\n%s", err, strings.TrimSpace(string(out)))
	}
}
