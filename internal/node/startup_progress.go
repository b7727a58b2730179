package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	firstProgressReport = 3 * time.Second
	progressInterval    = 30 * time.Second
	// startupFreeBytes is enough free space for the metadata log and the checkpoints that startup
	// writes.
	startupFreeBytes = 16 << 20

	// FullDiskAdvice explains what to do if a broker cannot start because its disk is full.
	FullDiskAdvice = "free 16 MiB: enlarge the volume, delete other programs' files, or delete directories whose " +
		"names end in -delete. Do not delete segments or raft/ manually. Once the broker is running, use `kctl topic " +
		"trim` or `kctl topic delete` to free more space"
)

// reportProgress logs what a slow startup is waiting for, until the node is ready.
func (n *Node) reportProgress(ctx context.Context) error {
	for wait := firstProgressReport; timeutil.Sleep(ctx.Done(), wait); wait = progressInterval {
		phase := n.phase.Load()
		select {
		case <-n.Ready():
			return nil
		default:
		}
		if phase != nil {
			n.log.Warn("broker is not ready yet", "reason", *phase, "after", time.Since(n.started).Round(time.Second).String())
		}
		for _, dir := range slices.Concat([]string{n.o.Config.Data}, n.o.Config.LogDirs) {
			if total, free, err := n.o.FS.Space(dir); err == nil && total > 0 && free < startupFreeBytes {
				n.log.Error("the broker needs free disk space to start, but the disk is full; "+FullDiskAdvice,
					"dir", dir, "free_bytes", free)
				break
			}
		}
	}
	return nil
}

// withDiskFullAdvice appends FullDiskAdvice to a startup error that a full disk caused.
func withDiskFullAdvice(err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%w; %s", err, FullDiskAdvice)
	}
	return err
}
