package health

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestTransactionsInMirrorTopicAreNotHanging(t *testing.T) {
	for want, state := range []*metadata.Ingest{{Phase: metadata.IngestPhaseRunning}, nil} {
		im, _, err := metadata.EmptyImage().Apply(1, metadata.CreateTopic{
			ID: uuid.UUID{1}, Name: "t", Partitions: [][]metadata.BrokerID{{1}}, Ingest: state,
		})
		if got := WithCoordinatorState(im, []kctlmsg.OpenTxn{{Topic: "t"}}); err != nil || len(got) != want {
			t.Errorf("with the copy state %v: %v, %v", state, got, err)
		}
	}
}
