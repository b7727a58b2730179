package quorum

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestManySmallCommandsTriggerSnapshot(t *testing.T) {
	for commands, want := range map[int]bool{1: false, 1000: true} {
		tr := trimmer{minSpan: spanBytes, due: make(chan struct{}, 1)}
		for range 70 {
			tr.add([]*raft.Log{{Data: appendEntry(nil, []proposalHeader{{commands: commands}}, make([]byte, 50_000))}})
		}
		if tr.snapshotDue() != want {
			t.Errorf("with %d commands in each entry, a snapshot is due: %v", commands, !want)
		}
	}
}
