package node

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"time"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/node/rollbackcheck"
	"github.com/karstlog/karst/internal/util/vfs"
)

// RecoverQuorum makes the broker with the given data directory the only voter of its cluster; see
// quorum.Recover. The broker must be stopped.
func RecoverQuorum(data string, dry bool) (quorum.RecoverResult, error) {
	lock, err := lockOffline(data, dry)
	if err != nil {
		return quorum.RecoverResult{}, err
	}
	defer lock()
	known := rollbackcheck.ReadCheckpoint(vfs.OS(), data)
	dir, o := filepath.Join(data, "raft"), quorum.RecoverOptions{
		DryRun: true, Now: time.Now(), Random: rand.Float64(), Generation: known.Generation, EpochLead: known.Ahead,
	}
	plan, err := quorum.Recover(dir, o)
	if err == nil && plan.ClusterID.IsZero() {
		err = fmt.Errorf("%s contains no metadata yet; run the recovery on another broker, or restore this broker's "+
			"previous raft/ directory", dir)
	}
	if err != nil || dry {
		return plan, err
	}
	// The report is written first, so that no recovery goes unreported after a crash.
	if err := rollbackcheck.StoreRecoveryReport(vfs.OS(), dir, plan); err != nil {
		return plan, err
	}
	o.DryRun = false
	return quorum.Recover(dir, o)
}

// CancelBootstrap withdraws this broker's promise to form a cluster whose initiator has lost its
// data. It returns that cluster's id. The broker must be stopped.
func CancelBootstrap(data string, dry bool) (string, error) {
	lock, err := lockOffline(data, dry)
	if err != nil {
		return "", err
	}
	defer lock()
	r, found, err := bootstrap.LoadMembership(vfs.OS(), data)
	switch {
	case err != nil:
		return "", err
	case !found || r.Promise == nil:
		return "", fmt.Errorf("nothing to cancel: the broker in %s has not agreed to form a new cluster", data)
	case !r.ClusterID.IsZero():
		return "", fmt.Errorf("%s belongs to cluster %s, which has already been formed", data, r.ClusterID)
	}
	cluster := r.Promise.ClusterID.String()
	r.Promise = nil
	if dry {
		return cluster, nil
	}
	return cluster, bootstrap.SaveMembership(vfs.OS(), data, r)
}

// lockOffline locks a data directory, so that no broker can start on it. A dry run does not create
// the lock file: without that file, no broker is running.
func lockOffline(data string, dry bool) (unlock func(), err error) {
	if _, err := vfs.OS().Stat(data); err != nil {
		return nil, err
	}
	if dry && !exists(filepath.Join(data, lockName)) {
		return func() {}, nil
	}
	lock, err := lockDirectory(vfs.OS(), data)
	if err != nil {
		return nil, err
	}
	return func() { _ = lock.Close() }, nil
}
