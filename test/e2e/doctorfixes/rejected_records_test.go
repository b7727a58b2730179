package doctorfixes

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestRejectedRecordsAreAcceptedAfterTheFix(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1)
	s.kctl("topic create t -c max.message.bytes=1000")
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.BootstrapServers()...), kgo.ProducerBatchCompression(kgo.NoCompression()))
	s.must(err)
	defer cl.Close()
	write := func() error {
		return cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: make([]byte, 2000)}).FirstErr()
	}
	testkit.Poll(t, time.Second, 3*time.Minute, func() error {
		found, _, _ := s.Findings("clients-refused")
		return testkit.ErrorUnless(write() != nil && len(found) > 0, "the refusals are no finding yet")
	})
	s.ApplyDoctorFixWith("clients-refused", func(f proc.Finding) {
		s.RunFixCommands(fillPlaceholders(f, "BYTES", "5000"))
		s.must(write())
	})
}
