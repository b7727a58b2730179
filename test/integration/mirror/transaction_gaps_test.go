package mirror_test

import (
	"crypto/rand"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/testkit/managedkafka"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

func TestOffsetGapsFromTransactionsCauseNoRereads(t *testing.T) {
	testkit.SlowParallel(t)
	const records, recordBytes = 40, 100_000
	// A compacted topic is compared once after each interruption, and a loaded machine can cause one.
	for policy, rereads := range map[string]float64{"delete": 0, "compact": 2} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			source := startSite(t, 1, testcluster.WithTopic("t", 1, "cleanup.policy="+policy))
			local := startSite(t, 1, testcluster.OnDisk(t.TempDir()))
			proxy := managedkafka.StartProxy(t, source.address(), managedkafka.Redpanda)
			p := source.NewClient(kgo.TransactionalID("app"), kgo.DefaultProduceTopic("t"),
				kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0))
			var end, counted int64
			transact := func(n, size int) {
				for range n {
					source.Must(p.BeginTransaction())
					for _, value := range [][]byte{[]byte(managedkafka.HiddenBatchContent), make([]byte, size)} {
						source.Must(p.ProduceSync(source.Ctx(), kgo.KeySliceRecord([]byte(rand.Text()), value)).FirstErr())
					}
					source.Must(p.EndTransaction(source.Ctx(), kgo.TryCommit))
					end += 3
				}
			}
			catchUp := func() {
				local.await("old", "the checked copy", func(m kctlmsg.Mirror) bool {
					return m.Records == end && m.UncheckedPartitions == 0
				})
			}
			wantReads := func(when string, most float64) {
				catchUp()
				bytes := proxy.FetchedBytes() - counted
				counted += bytes
				t.Logf("%s: %d bytes", when, bytes)
				if reads := float64(bytes) / (records * recordBytes); reads > most+0.2 {
					t.Errorf("%s has read the partition %.1f times", when, reads)
				}
			}
			transact(records, recordBytes)
			local.create("old", source, "bootstrap.servers="+proxy.Addr)
			wantReads("the first copy", 1+1.5*rereads) // a suspicious gap is fetched twice
			for range 9 {
				transact(3, 10)
				catchUp()
			}
			wantReads("following transactions", rereads)
			local.pauseAndRestart()
			transact(3, 10)
			local.change("old", kctlmsg.MirrorActionResume)
			wantReads("a restart", rereads)
		})
	}
}
