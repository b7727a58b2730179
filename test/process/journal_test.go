package process

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/proc"
)

// A release would miss the records that only the journal has synced, so it refuses the directory.
// It opens it after the repair that the manual names, and after a clean stop.
func TestReleasesRefuseAJournal(t *testing.T) {
	proc.EachRelease(t, func(t *testing.T, old string) {
		const partitions = 100
		current, b := proc.Binary(t), proc.New(t, proc.Options{Binary: old})
		b.Start()
		create(t, client(t, b.Addr), "slow", partitions, "karst.durability", "fsync")
		b.Stop()
		for n, end := range []func(){
			func() {
				b.Kill()
				b.SetBinary(old)
				if said := b.Refuse(); !strings.Contains(said, "karst.cleanshutdown: is a directory") {
					t.Fatalf("the release says: %s", said)
				}
				out, err := exec.Command(current, "storage", "repair", b.Data).CombinedOutput()
				if err != nil || !strings.Contains(string(out), "replayed the journal") {
					t.Fatalf("repair: %v: %s", err, out)
				}
			},
			func() { b.Stop() },
		} {
			b.SetBinary(current)
			b.Start()
			cl := client(t, b.Addr)
			for i := range uint64(2) { // the first round may come before the journal is used
				records := make([]*kgo.Record, partitions)
				for p := range records {
					records[p] = &kgo.Record{Topic: "slow", Partition: int32(p), Value: value(uint64(2*n)+i, 100)}
				}
				if err := cl.ProduceSync(within(t), records...).FirstErr(); err != nil {
					t.Fatal(err)
				}
			}
			cl.Close()
			if b.Metric("karst_storage_journal_bytes") == 0 {
				t.Fatal("the broker has no journal")
			}
			end()
			b.SetBinary(old)
			b.Start()
			demandNumbers(t, read(t, b.Addr, "slow"), uint64(2*n+2))
			b.Stop()
		}
	})
}
