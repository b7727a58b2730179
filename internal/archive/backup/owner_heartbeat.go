package backup

import (
	"context"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// runHeartbeats shows other clusters that the store's owner is running, until ctx ends; see
// backupstore.WatchOwnerHeartbeat. It uses no Raft barrier, because the heartbeat of a deposed
// controller is equally good evidence of that.
func (t *term) runHeartbeats(ctx context.Context) {
	backoff := timeutil.Backoff{First: pollInterval, Max: backupstore.HeartbeatInterval}
	for failures := 0; ctx.Err() == nil; {
		var err error
		delay := pollInterval
		if im := t.o.Quorum.Image(); metadata.ArchivesOf(im).Ownership().State == metadata.OwnershipHeld {
			delay = backupstore.HeartbeatInterval
			if storereader.CheckOwner(ctx, t.o.Store, im) == nil { // the uploads report this error
				err = t.writeHeartbeat(ctx, archive.ExpectedStoreOwner(im))
			}
		}
		t.o.Failures.Report(taskhealth.Task{Kind: taskhealth.KindStoreHeartbeat, Owner: t, Grace: taskhealth.FailoverGrace}, err)
		if err == nil {
			failures = 0
		} else {
			delay, failures = backoff.Delay(failures), failures+1
		}
		timeutil.Sleep(ctx.Done(), delay)
	}
}

func (t *term) writeHeartbeat(ctx context.Context, owner archive.StoreOwner) error {
	return backupstore.WriteHeartbeat(ctx, t.o.Store, archive.OwnerHeartbeat{StoreOwner: owner, TimeMillis: t.o.Wall().UnixMilli()})
}
