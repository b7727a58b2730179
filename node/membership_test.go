package node

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage"
)

func TestAnyDoubtVoidsTheProof(t *testing.T) {
	for _, c := range []struct {
		name  string
		start storage.Start
		want  metadata.Proof
	}{
		{"clean stop", storage.Start{Clean: true}, metadata.ProofFull},
		{"kill", storage.Start{SameBoot: true}, metadata.ProofFull},
		{"power cut", storage.Start{}, metadata.ProofSynced},
	} {
		if got := proofOf(c.start); got != c.want {
			t.Errorf("%s: proof %v, want %v", c.name, got, c.want)
		}
		c.start.Doubts = []string{"a segment is missing"}
		if got := proofOf(c.start); got != metadata.ProofNone {
			t.Errorf("%s with a doubt: proof %v", c.name, got)
		}
	}
}
