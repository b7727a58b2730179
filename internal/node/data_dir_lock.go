package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
)

// lockTimeout is how long startup waits for the lock on the data directory. A killed process holds the lock until it has
// exited, which a large sync in flight can delay.
const lockTimeout = 10 * time.Second

// lockName is the file in the data directory that is locked.
const lockName = "cluster.lock"

// lockData locks the data directory. The metadata log has its own lock, but before it is open two processes could each form
// or join a cluster with the same data.
func (n *Node) lockData(ctx context.Context) (io.Closer, error) {
	data := n.o.Config.Data
	if err := n.o.FS.MkdirAll(data, 0o755); err != nil {
		return nil, err
	}
	lock, err := lockDirectory(n.o.FS, data)
	if !errors.Is(err, vfs.ErrLocked) {
		return lock, err
	}
	n.enterPhase("waiting for another process to release " + data)
	n.log.Warn("the data directory is locked by another process; waiting for that process to exit, for at most "+
		lockTimeout.String(), "dir", data, "most", lockTimeout)
	retry := time.NewTicker(10 * time.Millisecond)
	defer retry.Stop()
	for end := time.Now().Add(lockTimeout); time.Now().Before(end) && errors.Is(err, vfs.ErrLocked); {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-retry.C:
			lock, err = lockDirectory(n.o.FS, data)
		}
	}
	return lock, err
}

func lockDirectory(files vfs.FS, data string) (io.Closer, error) {
	lock, err := files.Lock(filepath.Join(data, lockName))
	if errors.Is(err, vfs.ErrLocked) {
		return nil, fmt.Errorf("%s is in use by another process; stop that process, or use a different --data "+
			"directory (%w)", data, err)
	}
	return lock, err
}
