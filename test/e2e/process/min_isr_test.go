package process

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestDefaultMinISRWhileTwoBrokersAreDead(t *testing.T) {
	s := startForBrokerLoss(t, 5)
	s.CreateOnBrokers("three", "1,4,5")
	s.CreateOnBrokers("pair", "1,4")
	s.CreateOnBrokers("lowered", "1,4,5", "min.insync.replicas=1")
	killAndAwait(s, 4, 5)
	producer := s.Client(kgo.RecordRetries(0), kgo.DisableIdempotentWrite())
	err := producer.ProduceSync(e2ekit.Within(t), &kgo.Record{Topic: "three", Value: []byte("x")}).FirstErr()
	if !errors.Is(err, kerr.NotEnoughReplicas) {
		t.Fatalf("a write to one of three replicas returned %v", err)
	}
	s.Write("pair", "c")
	s.Write("lowered", "c")

	// This reassignment cannot complete, so the partition lists three replicas from here on.
	var moves kadm.AlterPartitionAssignmentsReq
	moves.Assign("pair", 0, []int32{1, 5})
	moved, err := kadm.NewClient(producer).AlterPartitionAssignments(e2ekit.Within(t), moves)
	e2ekit.NoError(t, err, moved.Error())
	proc.AwaitKctl(t, s.Cluster, `"adding":[5]`, "partition", "list", "pair", "-o", "jsonl", "-b", s.Broker(1).Addr)
	s.Write("pair", "d")

	s.MustKctl("partition", "reassign", "three", "--to", "1,2,3", "--yes", "--wait")
	s.Write("three", "c")
	s.RequireValues("three", "a b c")
	s.RequireValues("pair", "a b c d")
}
