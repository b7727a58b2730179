package backup

import (
	"context"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/tick"
)

// giveSignsOfLife shows other clusters that the store's owner runs, until ctx ends; see
// points.WatchOwner. It passes no Raft barrier, because a deposed controller is alive too. It
// reports no failure: the uploads and the check of the owner meet the same errors, and report them.
func (t *term) giveSignsOfLife(ctx context.Context) {
	for ctx.Err() == nil {
		pause := pollInterval
		if im := t.o.Quorum.Image(); metadata.ArchivesOf(im).Claim().State == metadata.ClaimHeld {
			pause = points.SignInterval
			if stored.CheckOwner(ctx, t.o.Store, im) == nil {
				t.giveSign(ctx, archive.OwnerOf(im))
			}
		}
		tick.Sleep(ctx.Done(), pause)
	}
}

func (t *term) giveSign(ctx context.Context, owner archive.Owner) {
	sign := archive.Sign{Owner: owner, TimeMillis: t.o.Wall().UnixMilli()}
	if err := points.GiveSign(ctx, t.o.Store, sign); err != nil {
		t.o.Logger.Debug("cannot write a sign of life to the object store", "err", err)
	}
}
