package restore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/humanize"
)

// readOwner reads the store's owner. With partial, a corrupt owner object is treated as missing.
func (s *backupReader) readOwner(ctx context.Context, partial bool) (_ archive.StoreOwner, corrupt bool, _ error) {
	owner, err := storereader.ReadOwner(ctx, s.store)
	switch {
	case !backupstore.IsPermanentlyUnreadable(err):
		return owner, false, err
	case partial:
		return archive.StoreOwner{}, true, nil
	}
	if corruption, ok := errors.AsType[*archive.CorruptionError](err); ok {
		err = fmt.Errorf("the object %q, which records the cluster that owns the object store, cannot be used: %s",
			corruption.Key, corruption.Reason)
	}
	return owner, true, archive.Rejectedf(
		"%v; add --partial or delete that object, and the takeover will write a new one", err)
}

// checkOwnerIsGone rejects a takeover while the store's owner writes heartbeats. If the owner has
// never written any, it adds a warning to in.
func (s *Service) checkOwnerIsGone(ctx context.Context, owner archive.StoreOwner, in *plan.Input) error {
	im := s.o.Quorum.Image()
	isOwner := owner == archive.ExpectedStoreOwner(im) && metadata.ArchivesOf(im).Ownership().State != metadata.OwnershipNone
	if in.Request.OwnerIsGone || isOwner {
		return nil
	}
	stale, err := backupstore.WatchOwnerHeartbeat(ctx, s.o.Store, s.staleHeartbeat.Load())
	if errors.Is(err, backupstore.ErrOwnerAlive) {
		return archive.Rejectedf("cluster %s owns the object store and is still running. Stop that cluster first, or "+
			"add --owner-is-gone to take over anyway. For a recovery drill, use --from on brokers that are not "+
			"configured with this object store", owner.Cluster)
	} else if err != nil {
		return err
	}
	if err := stale.VerifyWritable(ctx, s.o.Store); err != nil {
		return archive.Rejectedf("cannot determine whether cluster %s is still running, because its heartbeat object "+
			"cannot be overwritten: %v. Remove the bucket's lock, or stop that cluster and add --owner-is-gone",
			owner.Cluster, err)
	}
	in.NowMillis = s.o.Wall().UnixMilli()
	s.staleHeartbeat.Store(stale) // the request that follows a dry run need not wait again
	// After a downgrade, the store still has the last heartbeat of the newer release.
	if stale.StoreOwner != owner || in.NewestMillis > stale.TimeMillis+backupstore.HeartbeatTimeout.Milliseconds() {
		age := time.Duration(max(0, in.NowMillis-in.NewestMillis)) * time.Millisecond
		in.Warnings = append(in.Warnings, metadata.RestoreNote{Text: fmt.Sprintf(
			"Cannot determine whether the cluster that owns the object store is still running, because it writes no "+
				"heartbeats, which is normal for older versions. Its newest object is %s old. Make sure that the old "+
				"cluster is stopped.",
			humanize.Duration(age))})
	}
	return nil
}
