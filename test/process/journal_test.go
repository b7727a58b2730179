package process

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/proc"
)

// A release below level 4 would miss the records that only the journal has synced, so it refuses
// the directory. It opens it after the repair that the manual names, after a clean stop, and with
// the journal off. Later releases replay the journal.
func TestReleasesRefuseAJournal(t *testing.T) {
	proc.EachReleaseFrom(t, 1, func(t *testing.T, old string, level int) {
		const partitions = 100
		current, b := proc.Binary(t), proc.New(t, proc.Options{Binary: old})
		b.Start()
		create(t, client(t, b.Addr), "slow", partitions, "karst.durability", "fsync")
		b.Stop()
		written := uint64(0)
		write := func(wantJournal bool, flags ...string) {
			b.SetBinary(current)
			b.SetFlags(flags...)
			b.Start()
			cl := client(t, b.Addr)
			defer cl.Close()
			for range 2 { // the first round may come before the journal is used
				records := make([]*kgo.Record, partitions)
				for p := range records {
					records[p] = &kgo.Record{Topic: "slow", Partition: int32(p), Value: value(written, 100)}
				}
				if err := cl.ProduceSync(within(t), records...).FirstErr(); err != nil {
					t.Fatal(err)
				}
				written++
			}
			if size := b.Metric("karst_storage_journal_bytes"); (size > 0) != wantJournal {
				t.Fatalf("the journal has %v bytes", size)
			}
			b.SetBinary(old)
			b.SetFlags()
		}
		releaseReadsAll := func() {
			b.Start()
			demandNumbers(t, read(t, b.Addr, "slow"), written)
			b.Stop()
		}

		write(true)
		b.Kill()
		if level >= 4 {
			releaseReadsAll()
			write(true)
			b.Kill()
		} else if said := b.Refuse(); !strings.Contains(said, "karst.cleanshutdown: is a directory") {
			t.Fatalf("the release says: %s", said)
		}
		out, err := exec.Command(current, "storage", "repair", b.Data).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "replayed the journal") {
			t.Fatalf("repair: %v: %s", err, out)
		}
		releaseReadsAll()

		write(true)
		b.Stop()
		releaseReadsAll()

		write(false, "--set", "karst.journal.min.partitions=0")
		b.Kill()
		releaseReadsAll()
	})
}
