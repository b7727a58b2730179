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

// giveSignsOfLife shows other clusters that the store's owner runs, until ctx ends; see
// points.WatchOwner. It passes no Raft barrier, because a deposed controller is alive too.
func (t *term) giveSignsOfLife(ctx context.Context) {
	backoff := tick.Backoff{First: pollInterval, Max: points.SignInterval}
	for failures := 0; ctx.Err() == nil; {
		var err error
		pause := pollInterval
		if im := t.o.Quorum.Image(); metadata.ArchivesOf(im).Claim().State == metadata.ClaimHeld {
			pause = points.SignInterval
			if stored.CheckOwner(ctx, t.o.Store, im) == nil { // the uploads report this error
				err = t.giveSign(ctx, archive.OwnerOf(im))
			}
		}
		t.o.Failures.Report(failing.Work{Part: failing.Signs, Owner: t, Grace: failing.Failover}, err)
		if err == nil {
			failures = 0
		} else {
			pause, failures = backoff.Pause(failures), failures+1
		}
		tick.Sleep(ctx.Done(), pause)
	}
}

func (t *term) giveSign(ctx context.Context, owner archive.Owner) error {
	return points.GiveSign(ctx, t.o.Store, archive.Sign{Owner: owner, TimeMillis: t.o.Wall().UnixMilli()})
}
