package node

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage"
)

func TestSuspectedLossMakesLogCompletenessUnverified(t *testing.T) {
	for _, c := range []struct {
		name  string
		start storage.BrokerRunHistory
		want  metadata.LogCompleteness
	}{
		{"clean stop", storage.BrokerRunHistory{Clean: true}, metadata.LogCompletenessFull},
		{"kill", storage.BrokerRunHistory{SameBoot: true}, metadata.LogCompletenessFull},
		{"power cut", storage.BrokerRunHistory{}, metadata.LogCompletenessSynced},
	} {
		if got := completenessOf(c.start); got != c.want {
			t.Errorf("%s: proof %v, want %v", c.name, got, c.want)
		}
		c.start.SuspectedLosses = []string{"a segment is missing"}
		if got := completenessOf(c.start); got != metadata.LogCompletenessUnknown {
			t.Errorf("%s with a doubt: proof %v", c.name, got)
		}
	}
}
