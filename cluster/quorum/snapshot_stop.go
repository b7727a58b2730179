package quorum

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// Raft takes snapshots by the number of entries, and one entry holds many commands. A start replays
// them all, which costs about ten times as much as reading a snapshot of their result.
const (
	shutdownSnapshotCommands = 5000
	// shutdownSnapshotTimeout suffices for the largest image. It matters only if the disk hangs.
	shutdownSnapshotTimeout = 10 * time.Second
)

// snapshotAtShutdown takes a snapshot if the next start would otherwise replay many commands.
func (m *stateMachine) snapshotAtShutdown(node *raft.Raft) error {
	if m.commands.Load() < shutdownSnapshotCommands {
		return nil
	}
	taken := make(chan error, 1)
	go func() { taken <- node.Snapshot().Error() }() // ends with Raft, unless the disk hangs
	select {
	case err := <-taken:
		return err
	case <-time.After(shutdownSnapshotTimeout):
		return errors.New("the metadata snapshot timed out: the disk is not responding")
	}
}
