package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/node/appliedindex"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// At startup, the broker checks for a metadata rollback: it compares the metadata with the
// applied-index checkpoints and the leader epochs on its own disks. If the metadata is older and no
// operator has recovered the cluster, the broker stops. If the cluster was recovered since the
// broker last ran, the broker keeps every log that the recovered metadata may no longer list.

// recoveredFile in raft/ passes the report of a recovery to the next startup. Loss reports are
// stored in the log directories, which the offline command does not know.
const recoveredFile = "recovered"

// rollbackState is the state of metadata rollback detection.
type rollbackState struct {
	last       appliedindex.Checkpoint  // the last run's checkpoint; zero if unknown
	ahead      metadata.LeaderEpoch     // appliedindex.Checkpoint.Ahead of this run
	changed    map[string]chan struct{} // wakes the appliedindex.Writer of each directory
	rejectedBy chan metadata.BrokerID   // see quorum.Options.OnRollback
}

func (n *Node) watchApplied(o *quorum.Options) {
	if n.o.InMemory {
		return
	}
	c := n.o.Config
	p := rollbackState{
		last:    appliedindex.ReadNewest(n.o.FS, c.Data, c.LogDirs),
		changed: map[string]chan struct{}{}, rejectedBy: make(chan metadata.BrokerID, 1),
	}
	for _, dir := range append([]string{c.Data}, c.LogDirs...) {
		p.changed[dir] = make(chan struct{}, 1)
	}
	n.rollback, o.Applied = p, p.last.Position
	o.OnApplied = func() {
		for _, c := range p.changed {
			timeutil.Wake(c)
		}
	}
	o.OnRollback = func(id metadata.BrokerID) {
		select {
		case p.rejectedBy <- id:
		default:
		}
	}
}

// removeAppliedCheckpoints removes the checkpoints of a previous metadata log, when a new one takes
// over the directories.
func (n *Node) removeAppliedCheckpoints() (err error) {
	if n.rollback.last == (appliedindex.Checkpoint{}) {
		return nil
	}
	n.rollback.last = appliedindex.Checkpoint{}
	for dir := range n.rollback.changed {
		err = errors.Join(err, appliedindex.Remove(n.o.FS, dir))
	}
	return err
}

// mayBeRecoveredSince reports whether the cluster may have been recovered since the last run.
func (n *Node) mayBeRecoveredSince() bool {
	return n.quorum.Generation() > max(1, n.rollback.last.Generation)
}

// checkMetadataRollback returns an error if the metadata is older than what this broker has already
// applied. Call it with up-to-date metadata, before any log directory is opened.
func (n *Node) checkMetadataRollback() error {
	if n.rollback.last.RollbackDetected && !n.mayBeRecoveredSince() {
		return errUnknownEpoch("a partition log")
	}
	return n.quorum.CheckApplied()
}

func errUnknownEpoch(log string) error {
	return &quorum.RollbackError{Evidence: log + " on this broker has a leader epoch that the cluster metadata never assigned"}
}

// recoverLogs opens the logs, and fails if their leader epochs show that the metadata was rolled
// back. If the broker has already run with such logs, or has no checkpoint for them, they only go
// offline.
func (n *Node) recoverLogs(ctx context.Context) error {
	im, last := n.quorum.Image(), n.rollback.last
	if last.Generation > 0 && n.mayBeRecoveredSince() {
		if err := n.dirs.Quarantine(n.recreatedPartitions(im)...); err != nil {
			return err
		}
	}
	if err := n.set.Recover(ctx, im); err != nil {
		return err
	}
	var evidence files.TopicPartition
	for t := range im.Topics() {
		for i := range t.Partitions {
			tp, epoch := files.TopicPartition{Topic: t.Name, Partition: int32(i)}, t.Partitions[i].LeaderEpoch
			if log, open := n.dirs.Get(tp); open && isAheadOf(log, int32(epoch)) {
				evidence, n.rollback.ahead = tp, max(n.rollback.ahead, metadata.LeaderEpoch(log.LastEpoch())-epoch)
			}
		}
	}
	if n.rollback.ahead == 0 || last.Ahead > 0 || last.Generation != n.quorum.Generation() {
		return nil
	}
	last.Ahead, last.RollbackDetected = n.rollback.ahead, true
	return errors.Join(errUnknownEpoch(fmt.Sprintf("the log of %s-%d", evidence.Topic, evidence.Partition)),
		last.Store(n.o.FS, n.o.Config.Data))
}

// isAheadOf reports whether a log has leader epochs above the given one that corruption cannot
// explain.
func isAheadOf(log *commitlog.Log, epoch int32) bool {
	if log.LastEpoch() <= epoch {
		return false
	}
	ahead, ok := errors.AsType[*commitlog.EpochAheadError](log.ReportEpochAhead(epoch))
	return ok && ahead.Corruption == nil
}

// recreatedPartitions lists the logs from before a recovery whose partitions were added to their
// topics again after it. Such a partition has the same name, topic id and leader epochs as one that
// was lost in the metadata rollback.
func (n *Node) recreatedPartitions(im *metadata.Image) (logs []files.TopicPartition) {
	for _, f := range n.dirs.FoundLogs() {
		t, ok := im.TopicByID(f.TopicID)
		if ok && int(f.Partition) < len(t.Partitions) && t.Partitions[0].LeaderEpoch >= metadata.MinRecoveryEpochJump &&
			t.Partitions[f.Partition].LeaderEpoch < metadata.MinRecoveryEpochJump {
			logs = append(logs, f.TopicPartition)
		}
	}
	return logs
}

// finishRollbackCheck ends the startup check for a metadata rollback, once the unknown logs have
// been quarantined. Only then do the applied-index checkpoints advance, so that an interrupted
// startup repeats the check.
func (n *Node) finishRollbackCheck(parts *components) {
	if n.o.InMemory {
		return
	}
	if n.mayBeRecoveredSince() {
		if err := n.finishRecovery(); err != nil {
			n.log.Error("failed to complete the cluster recovery on this broker; will retry at the next startup",
				"err", err)
			return
		}
	}
	checkpoint := func() appliedindex.Checkpoint {
		return appliedindex.Checkpoint{Run: n.incarnation, Position: n.quorum.Applied(), Ahead: n.rollback.ahead}
	}
	problems := n.dirs.Problems()
	for dir, changed := range n.rollback.changed {
		if !slices.ContainsFunc(problems, func(p storage.DirProblem) bool {
			return p.Kind == storage.DirOffline && filepath.Clean(p.Path) == filepath.Clean(dir)
		}) {
			parts.start("applied metadata checkpoint",
				appliedindex.Writer{FS: n.o.FS, Dir: dir, Current: checkpoint, Changed: changed, Logger: n.log}.Run, nil)
		}
	}
	if n.member != nil {
		parts.start("metadata rollback reports", n.reportRollbacks, nil)
	}
}

// finishRecovery protects all stray logs from expiry. The broker on which the recovery ran stores a
// single loss report for the metadata, which replaces those that any broker stored earlier.
func (n *Node) finishRecovery() (err error) {
	for _, s := range n.dirs.Strays() {
		if !s.HasKeepFile {
			err = errors.Join(err, n.dirs.ProtectStrays(s.TopicID, s.Partition))
		}
	}
	path := filepath.Join(n.raftDir(), recoveredFile)
	report, _, unread := vfs.ReadFile(n.o.FS, path)
	why, own := strings.CutPrefix(string(report), fmt.Sprintln(n.quorum.Generation()))
	switch {
	case own:
		if err := errors.Join(err, n.dirs.ReportNamedLoss(metadata.QuorumTopic, why)); err != nil {
			return err
		}
		return n.o.FS.Remove(path)
	case unread != nil:
		return errors.Join(err, unread)
	case n.rollback.last.Generation > 0:
		return errors.Join(err, n.dirs.DismissLosses([]string{metadata.QuorumTopic}))
	}
	return err
}

// recoveryReport returns the content of recoveredFile.
func recoveryReport(r quorum.Recovery) []byte {
	changed := ""
	if !r.LastChange.IsZero() {
		changed = ", as of " + r.LastChange.UTC().Format(time.RFC3339)
	}
	return fmt.Appendf(nil, "%d\nit was recovered from the metadata of broker %d%s. Any records that were not on a "+
		"surviving disk are lost. Topics, settings, users and ACLs may also be out of date, so a revoked permission "+
		"may be in effect again",
		r.Generation, r.Server.Broker, changed)
}

// reportRollbacks stores a loss report when another broker has stopped because this controller is
// missing metadata that the other broker had applied. Without the report, that broker would merely
// appear to be down.
func (n *Node) reportRollbacks(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case id := <-n.rollback.rejectedBy:
			why := fmt.Sprintf("its metadata has reverted to an earlier state, and broker %d refuses to start because "+
				"it has applied later changes. New records may also be lost until the cluster is recovered", id)
			n.log.Error("the cluster may have lost records", "cause", why, "steps", quorum.RollbackAdvice)
			if err := n.dirs.ReportNamedLoss(metadata.QuorumTopic, why); err != nil {
				n.log.Warn("cannot save the report of possible data loss, so `kctl doctor` may not show it", "err", err)
			}
			timeutil.Sleep(ctx.Done(), time.Minute) // that broker may be in a restart loop
		}
	}
}
