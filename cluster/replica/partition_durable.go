package replica

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// durablePoll is how often WaitDurable looks whether the disk has answered.
const durablePoll = 2 * time.Millisecond

// WaitDurable is WaitCommitted, and also waits until this broker has synced the log up to end. Use it
// before you record elsewhere that the records exist: that other log may be synced first. One synced
// copy is enough, because the longest log leads after all replicas have lost power.
func WaitDurable(ctx context.Context, p *Partition, epoch metadata.LeaderEpoch, end int64) error {
	if p.log.SyncedEnd() >= end {
		return WaitCommitted(ctx, p, epoch, end)
	}
	p.env.requestSync(p.log)
	poll := time.NewTicker(durablePoll)
	defer poll.Stop()
	for {
		// The epoch is checked afterwards: in a later one, other records may have these offsets.
		synced := p.log.SyncedEnd() >= end
		if err := WaitCommitted(ctx, p, epoch, end); err != nil || synced {
			return err
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
