package node

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage"
)

func TestSuspectedLossMakesLogCompletenessUnverified(t *testing.T) {
	for _, c := range []struct {
		name  string
		start storage.RunHistory
		want  metadata.LogCompleteness
	}{
		{"clean stop", storage.RunHistory{Clean: true}, metadata.CompletenessFull},
		{"kill", storage.RunHistory{SameBoot: true}, metadata.CompletenessFull},
		{"power cut", storage.RunHistory{}, metadata.CompletenessSynced},
	} {
		if got := completenessOf(c.start); got != c.want {
			t.Errorf("%s: proof %v, want %v", c.name, got, c.want)
		}
		c.start.SuspectedLosses = []string{"a segment is missing"}
		if got := completenessOf(c.start); got != metadata.CompletenessUnknown {
			t.Errorf("%s with a doubt: proof %v", c.name, got)
		}
	}
}
