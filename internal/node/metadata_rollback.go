package node

import (
	"context"

	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/node/rollbackcheck"
)

// beginRollbackCheck starts the check for a metadata rollback, before the metadata log is opened
// with the given options.
func (n *Node) beginRollbackCheck(o *quorum.Options) {
	n.rollback = rollbackcheck.New(rollbackcheck.Options{
		FS: n.o.FS, DataDir: n.o.Config.Data, RaftDir: n.raftDir(), LogDirs: n.o.Config.LogDirs, Logger: n.log,
	})
	if !n.o.InMemory {
		n.rollback.AttachToQuorum(o)
	}
}

// recoverLogs opens the logs, and fails if they show that the metadata was rolled back.
func (n *Node) recoverLogs(ctx context.Context) error {
	im := n.quorum.Image()
	if err := n.rollback.QuarantineRecreatedPartitions(n.quorum, im, n.dirs); err != nil {
		return err
	}
	if err := n.set.RecoverLogs(ctx, im); err != nil {
		return err
	}
	return n.rollback.CheckLogs(n.quorum, im, n.dirs)
}

// finishRollbackCheck ends the check, once the unknown logs have been quarantined. Only then do the
// checkpoints advance, so that an interrupted startup repeats the check.
func (n *Node) finishRollbackCheck(parts *components) {
	if n.o.InMemory {
		return
	}
	if err := n.rollback.FinishRecovery(n.quorum, n.dirs); err != nil {
		n.log.Error("failed to complete the cluster recovery on this broker; will retry at the next startup",
			"err", err)
		return
	}
	for _, run := range n.rollback.CheckpointWriters(n.quorum, n.dirs, n.incarnation) {
		parts.start("applied metadata checkpoint", run, nil)
	}
	if n.member != nil {
		report := func(ctx context.Context) error { return n.rollback.ReportRollbacks(ctx, n.dirs) }
		parts.start("metadata rollback reports", report, nil)
	}
}
