package node

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// ResetResult describes the single-broker cluster whose data ResetCluster quarantines.
type ResetResult struct {
	ClusterID string
	Topics    int
	Data      string   // new location of the data directory's contents
	LogDirs   []string // new locations of the log directories' contents
}

// ResetCluster empties the directories of a stopped broker that is a single-broker cluster, so that
// it can join or form another cluster. If dry is set, nothing is changed.
//
// Clusters cannot merge, and this broker has the only copy of its records. So nothing is deleted:
// the contents of each directory move into a subdirectory, on which a broker can be started again.
// The directories themselves stay, because each may be a mount point. The metadata log moves last,
// so an interrupted run can be repeated.
func ResetCluster(data string, logDirs []string, dry bool) (ResetResult, error) {
	unlock, err := lockOffline(data, dry)
	if err != nil {
		return ResetResult{}, err
	}
	defer unlock()
	r, err := quorum.Recover(filepath.Join(data, "raft"), quorum.RecoverOptions{DryRun: true})
	switch {
	case err != nil:
		return ResetResult{}, err
	case r.Brokers > 1 || len(r.Abandoned) > 0:
		return ResetResult{}, fmt.Errorf("broker %d in %s is not the only broker in its cluster, and the other brokers "+
			"may need its replicas; remove it with `kctl cluster decommission %[1]d`, then start it with a different "+
			"--data directory", r.Server.Broker, data)
	}
	subdir := quarantinePrefix + r.ClusterID.String() + quarantineSuffix
	f := ResetResult{ClusterID: r.ClusterID.String(), Topics: r.Topics, Data: filepath.Join(data, subdir)}
	for _, dir := range logDirs {
		f.LogDirs = append(f.LogDirs, filepath.Join(dir, subdir))
		if !exists(filepath.Join(dir, files.MetaPropertiesFile)) && !exists(filepath.Join(dir, subdir)) {
			return ResetResult{}, fmt.Errorf("%s is not a log directory of this broker; use --config to specify the "+
				"configuration that the broker ran with", dir)
		}
	}
	moves, err := planMoves(append(slices.Clone(logDirs), data), subdir)
	if err != nil || dry {
		return f, err
	}
	for _, m := range moves {
		if err := m.run(); err != nil {
			return f, err
		}
	}
	return f, nil
}

// These enclose the name of a subdirectory with quarantined files. No partition directory can have
// such a name.
const quarantinePrefix, quarantineSuffix = "cluster.", ".old"

// dirMove moves the named entries of one directory into another.
type dirMove struct {
	from, to string
	names    []string
}

// planMoves lists the entries to move out of each of dirs. The last of dirs is the data directory.
func planMoves(dirs []string, subdir string) (moves []dirMove, err error) {
	for i, dir := range dirs {
		if dirs[i], err = filepath.Abs(dir); err != nil {
			return nil, err
		}
	}
	data := dirs[len(dirs)-1]
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(dirs))) {
		m, err := planMove(dir, subdir, append(slices.Clip(dirs), filepath.Join(data, "raft")))
		if err != nil {
			return nil, err
		}
		moves = append(moves, m)
	}
	return append(moves, dirMove{from: data, to: filepath.Join(data, subdir), names: []string{"raft"}}), nil
}

// planMove lists the entries to move from dir into its subdirectory subdir. The paths in keep stay
// in place.
func planMove(dir, subdir string, keep []string) (dirMove, error) {
	m := dirMove{from: dir, to: filepath.Join(dir, subdir)}
	entries, err := vfs.OS().ReadDir(dir)
	for _, e := range entries {
		name := e.Name()
		if exists(filepath.Join(m.to, name)) {
			return m, fmt.Errorf("%s already contains %s; move %[1]s elsewhere", m.to, name)
		}
		if !staysInPlace(filepath.Join(dir, name), keep) {
			m.names = append(m.names, name)
		}
	}
	return m, err
}

// staysInPlace reports whether an entry is not moved, because it is not cluster data or is on the
// path to one of the broker's directories.
func staysInPlace(path string, dirs []string) bool {
	name := filepath.Base(path)
	return name == "lost+found" || name == lockName ||
		strings.HasPrefix(name, quarantinePrefix) && strings.HasSuffix(name, quarantineSuffix) ||
		slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(dir+"/", path+"/") })
}

func (m dirMove) run() error {
	disk := vfs.OS()
	if err := disk.MkdirAll(m.to, 0o750); err != nil {
		return err
	}
	for _, name := range m.names {
		if err := disk.Rename(filepath.Join(m.from, name), filepath.Join(m.to, name)); err != nil {
			return err
		}
	}
	return errors.Join(vfs.SyncDirIfPossible(disk, m.to), vfs.SyncDirIfPossible(disk, m.from))
}

func exists(path string) bool {
	_, err := vfs.OS().Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
