package doctorfixes

import (
	"bytes"
	"os"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestCorruptLastReplicaIsRecoveredFromFormerReplicas(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.kctl("topic create t -p 1 -r 3")
	s.write("t", "first second third")
	b := s.Broker(1)
	segment := s.segments(b.Data, "t")[0]
	whole, err := os.ReadFile(segment)
	s.must(err)
	file, err := os.OpenFile(segment, os.O_WRONLY, 0)
	s.must(err)
	_, err = file.WriteAt([]byte("X"), int64(bytes.Index(whole, []byte("second"))))
	s.must(err)
	s.must(file.Close())
	s.kctl("partition reassign t -r 1 --to 1 --wait --yes")

	s.ApplyDoctorFixWith("log-damaged", func(f proc.Finding) {
		s.kctl("topic create rescued -p 1")
		s.MustShell(f.Commands()[0] + " | kctl produce rescued --input jsonl")
		b.Stop()
		s.RunFixCommands(f)
		b.Start()
	})
	s.awaitRecords("rescued", "first second third")
}
