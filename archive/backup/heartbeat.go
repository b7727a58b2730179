package backup

import (
	"context"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/failing"
	"github.com/karstlog/karst/internal/tick"
)

// runHeartbeats shows other clusters that the store's owner runs, until ctx ends; see
// points.WatchOwner. It passes no Raft barrier, because a deposed controller is alive too.
func (t *term) runHeartbeats(ctx context.Context) {
	backoff := tick.Backoff{First: pollInterval, Max: points.HeartbeatInterval}
	for failures := 0; ctx.Err() == nil; {
		var err error
		delay := pollInterval
		if im := t.o.Quorum.Image(); metadata.ArchivesOf(im).Ownership().State == metadata.OwnershipHeld {
			delay = points.HeartbeatInterval
			if stored.CheckOwner(ctx, t.o.Store, im) == nil { // the uploads report this error
				err = t.writeHeartbeat(ctx, archive.OwnerOf(im))
			}
		}
		t.o.Failures.Report(failing.Task{Kind: failing.StoreHeartbeat, Owner: t, Grace: failing.FailoverGrace}, err)
		if err == nil {
			failures = 0
		} else {
			delay, failures = backoff.Delay(failures), failures+1
		}
		tick.Sleep(ctx.Done(), delay)
	}
}

func (t *term) writeHeartbeat(ctx context.Context, owner archive.Owner) error {
	return points.WriteHeartbeat(ctx, t.o.Store, archive.Heartbeat{Owner: owner, TimeMillis: t.o.Wall().UnixMilli()})
}
