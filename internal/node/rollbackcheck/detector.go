// Package rollbackcheck detects at startup that the cluster metadata was rolled back, for example
// because disks were restored from snapshots.
//
// A Detector compares the metadata with the checkpoints and the leader epochs on the broker's own
// disks. If the metadata is older and no operator has recovered the cluster, the broker stops. If
// the cluster was recovered since the broker last ran, the broker keeps every log that the
// recovered metadata may no longer list.
//
// A Checkpoint holds the position of the last metadata log entry that the broker has applied, which
// Raft does not store. The data directory and each log directory have their own checkpoint, because
// each may be a volume that is restored to a different point in time. A checkpoint may lag behind
// or be lost, because it is only a lower bound. So nothing waits for its writes.
package rollbackcheck

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// recoveredFile in raft/ passes the report of a recovery to the next startup. Loss reports are
// stored in the log directories, which the offline command does not know.
const recoveredFile = "recovered"

// Options configure a Detector.
type Options struct {
	FS      vfs.FS
	DataDir string
	RaftDir string
	LogDirs []string
	Logger  *slog.Logger
}

// Quorum is the part of *quorum.Quorum that a Detector reads.
type Quorum interface {
	RecoveryGeneration() uint64
	AppliedPosition() quorum.LogPosition
	CheckForRollback() error
}

// Detector checks one startup of a broker for a metadata rollback. The broker calls AttachToQuorum
// before it opens the metadata log, and then CheckMetadata, QuarantineRecreatedPartitions,
// CheckLogs, FinishRecovery and CheckpointWriters, in that order.
type Detector struct {
	o          Options
	last       Checkpoint               // the last run's checkpoint; zero if unknown
	ahead      metadata.LeaderEpoch     // Checkpoint.Ahead of this run
	changed    map[string]chan struct{} // wakes the checkpointWriter of each directory
	rejectedBy chan metadata.BrokerID   // see quorum.Options.OnRollback
}

// New returns a Detector that has no checkpoint until AttachToQuorum is called.
func New(o Options) *Detector {
	return &Detector{o: o, changed: map[string]chan struct{}{}, rejectedBy: make(chan metadata.BrokerID, 1)}
}

// AttachToQuorum reads the last run's checkpoint, and connects the Detector to the metadata log
// that will be opened with the given options.
func (d *Detector) AttachToQuorum(o *quorum.Options) {
	d.last = readNewest(d.o.FS, d.o.DataDir, d.o.LogDirs)
	for _, dir := range append([]string{d.o.DataDir}, d.o.LogDirs...) {
		d.changed[dir] = make(chan struct{}, 1)
	}
	o.Applied = d.last.LogPosition
	o.OnApplied = func() {
		for _, c := range d.changed {
			timeutil.Wake(c)
		}
	}
	o.OnRollback = func(id metadata.BrokerID) {
		select {
		case d.rejectedBy <- id:
		default:
		}
	}
}

// RemoveCheckpoints removes the checkpoints of a previous metadata log, when a new one takes
// over the directories.
func (d *Detector) RemoveCheckpoints() (err error) {
	if d.last == (Checkpoint{}) {
		return nil
	}
	d.last = Checkpoint{}
	for dir := range d.changed {
		err = errors.Join(err, RemoveCheckpoint(d.o.FS, dir))
	}
	return err
}

// mayBeRecoveredSince reports whether the cluster may have been recovered since the last run.
func (d *Detector) mayBeRecoveredSince(q Quorum) bool {
	return q.RecoveryGeneration() > max(1, d.last.Generation)
}

// CheckMetadata returns an error if the metadata is older than what this broker has already
// applied. Call it with up-to-date metadata, before any log directory is opened.
func (d *Detector) CheckMetadata(q Quorum) error {
	if d.last.RollbackDetected && !d.mayBeRecoveredSince(q) {
		return errUnknownEpoch("a partition log")
	}
	return q.CheckForRollback()
}

func errUnknownEpoch(log string) error {
	return &quorum.RollbackError{Evidence: log + " on this broker has a leader epoch that the cluster metadata never assigned"}
}

// QuarantineRecreatedPartitions quarantines the logs of partitions that were lost in a recovery and
// have been created again since. Call it before the logs are opened.
func (d *Detector) QuarantineRecreatedPartitions(q Quorum, im *metadata.Image, dirs *storage.Dirs) error {
	if d.last.Generation == 0 || !d.mayBeRecoveredSince(q) {
		return nil
	}
	return dirs.QuarantineLogs(recreatedPartitions(im, dirs)...)
}

// CheckLogs returns an error if the leader epochs of the open logs show that the metadata was
// rolled back. If the broker has already run with such logs, or has no checkpoint for them, they
// only go offline.
func (d *Detector) CheckLogs(q Quorum, im *metadata.Image, dirs *storage.Dirs) error {
	last := d.last
	var evidence files.TopicPartition
	for t := range im.Topics() {
		for i := range t.Partitions {
			tp, epoch := files.TopicPartition{Topic: t.Name, Partition: int32(i)}, t.Partitions[i].LeaderEpoch
			if log, open := dirs.Get(tp); open && isAheadOf(log, int32(epoch)) {
				evidence, d.ahead = tp, max(d.ahead, metadata.LeaderEpoch(log.LastEpoch())-epoch)
			}
		}
	}
	if d.ahead == 0 || last.Ahead > 0 || last.Generation != q.RecoveryGeneration() {
		return nil
	}
	last.Ahead, last.RollbackDetected = d.ahead, true
	return errors.Join(errUnknownEpoch(fmt.Sprintf("the log of %s-%d", evidence.Topic, evidence.Partition)),
		last.Store(d.o.FS, d.o.DataDir))
}

// isAheadOf reports whether a log has leader epochs above the given one that corruption cannot
// explain.
func isAheadOf(log *commitlog.Log, epoch int32) bool {
	if log.LastEpoch() <= epoch {
		return false
	}
	ahead, ok := errors.AsType[*commitlog.EpochAheadError](log.ReportUnassignedEpoch(epoch))
	return ok && ahead.Corruption == nil
}

// recreatedPartitions lists the logs from before a recovery whose partitions were added to their
// topics again after it. Such a partition has the same name, topic id and leader epochs as one that
// was lost in the metadata rollback.
func recreatedPartitions(im *metadata.Image, dirs *storage.Dirs) (logs []files.TopicPartition) {
	for _, f := range dirs.LogsFoundAtStartup() {
		t, ok := im.TopicByID(f.TopicID)
		if ok && int(f.Partition) < len(t.Partitions) && t.Partitions[0].LeaderEpoch >= metadata.MinRecoveryEpochJump &&
			t.Partitions[f.Partition].LeaderEpoch < metadata.MinRecoveryEpochJump {
			logs = append(logs, f.TopicPartition)
		}
	}
	return logs
}

// CheckpointWriters returns one function for each online directory, which keeps the directory's
// checkpoint up to date until its context ends. run identifies this run of the process.
func (d *Detector) CheckpointWriters(q Quorum, dirs *storage.Dirs, run uuid.UUID) (writers []func(context.Context) error) {
	current := func() Checkpoint { return Checkpoint{Run: run, LogPosition: q.AppliedPosition(), Ahead: d.ahead} }
	problems := dirs.Problems()
	for dir, changed := range d.changed {
		if !slices.ContainsFunc(problems, func(p storage.DirProblem) bool {
			return p.Kind == storage.DirProblemOffline && filepath.Clean(p.Path) == filepath.Clean(dir)
		}) {
			w := checkpointWriter{FS: d.o.FS, Dir: dir, Current: current, Changed: changed, Logger: d.o.Logger}
			writers = append(writers, w.Run)
		}
	}
	return writers
}

// FinishRecovery protects all stray logs from expiry, if the cluster may have been recovered since
// the last run. The broker on which the recovery ran stores a single loss report for the metadata,
// which replaces those that any broker stored earlier.
func (d *Detector) FinishRecovery(q Quorum, dirs *storage.Dirs) (err error) {
	if !d.mayBeRecoveredSince(q) {
		return nil
	}
	for _, s := range dirs.StrayLogs() {
		if !s.HasKeepFile {
			err = errors.Join(err, dirs.ProtectStrayLogs(s.TopicID, s.Partition))
		}
	}
	path := filepath.Join(d.o.RaftDir, recoveredFile)
	report, _, unread := vfs.ReadFile(d.o.FS, path)
	why, own := strings.CutPrefix(string(report), fmt.Sprintln(q.RecoveryGeneration()))
	switch {
	case own:
		if err := errors.Join(err, dirs.ReportNonPartitionLoss(metadata.QuorumTopic, why)); err != nil {
			return err
		}
		return d.o.FS.Remove(path)
	case unread != nil:
		return errors.Join(err, unread)
	case d.last.Generation > 0:
		return errors.Join(err, dirs.DismissLosses([]string{metadata.QuorumTopic}))
	}
	return err
}

// StoreRecoveryReport stores the report of a recovery, which FinishRecovery reads at the next
// startup.
func StoreRecoveryReport(fsys vfs.FS, raftDir string, r quorum.RecoverResult) error {
	changed := ""
	if !r.LastChange.IsZero() {
		changed = ", as of " + r.LastChange.UTC().Format(time.RFC3339)
	}
	report := fmt.Appendf(nil, "%d\nit was recovered from the metadata of broker %d%s. Any records that were not on a "+
		"surviving disk are lost. Topics, settings, users and ACLs may also be out of date, so a revoked permission "+
		"may be in effect again",
		r.Generation, r.Server.Broker, changed)
	return vfs.WriteAtomic(fsys, filepath.Join(raftDir, recoveredFile), report)
}

// ReportRollbacks stores a loss report when another broker has stopped because this controller is
// missing metadata that the other broker had applied. Without the report, that broker would merely
// appear to be down.
func (d *Detector) ReportRollbacks(ctx context.Context, dirs *storage.Dirs) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case id := <-d.rejectedBy:
			why := fmt.Sprintf("its metadata has reverted to an earlier state, and broker %d refuses to start because "+
				"it has applied later changes. New records may also be lost until the cluster is recovered", id)
			d.o.Logger.Error("the cluster may have lost records", "cause", why, "steps", quorum.RollbackAdvice)
			if err := dirs.ReportNonPartitionLoss(metadata.QuorumTopic, why); err != nil {
				d.o.Logger.Warn("cannot save the report of possible data loss, so `kctl doctor` may not show it", "err", err)
			}
			timeutil.Sleep(ctx.Done(), time.Minute) // that broker may be in a restart loop
		}
	}
}
