package backup

import (
	"context"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// adoptionsPerCommand is how many partitions' archive pointers go into one metadata command.
const adoptionsPerCommand = 1000

// claimEmptyStore records this cluster as the owner of an object store that holds no data yet.
func (t *term) claimEmptyStore(ctx context.Context) error {
	im, err := t.image(ctx)
	if err != nil || metadata.ArchivesOf(im).Ownership().State != metadata.OwnershipNone {
		return err
	}
	if err := backupstore.ClaimEmptyStore(ctx, t.o.Store, im.ClusterID()); err != nil {
		return err
	}
	_ = t.writeHeartbeat(ctx, archive.StoreOwner{Cluster: im.ClusterID(), Generation: 1}) // runHeartbeats retries
	return t.o.Quorum.Propose(ctx, metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 1}})
}

// reclaimStore makes the cluster the owner of its object store again, under a new ownership
// generation number, and points each partition to its newest catalog there. No broker uploads or
// deletes anything until the last step is committed, so after a crash reclaimStore can simply be
// run again.
func (t *term) reclaimStore(ctx context.Context, q kctlmsg.ClaimStoreRequest, a *kctlmsg.ClaimStoreResponse) error {
	im, err := t.image(ctx)
	if err != nil {
		return err
	}
	if metadata.RestoreOf(im).InProgress() {
		return archive.Rejectedf("a restore is in progress; wait for it to finish, or cancel it")
	}
	plan, err := backupstore.PlanOwnershipClaim(ctx, t.o.Store, im, q.OtherLosesStore)
	a.AlreadyOwned, a.Generation = plan.Held, int64(plan.Next.Generation)
	a.Partitions, a.Notes = len(plan.Adopt), plan.Notes
	if err != nil || plan.Held || q.DryRun {
		return err
	}
	pending := metadata.StoreOwnership{State: metadata.OwnershipPending, Generation: plan.Next.Generation}
	reserve := metadata.SetStoreOwnership{Previous: metadata.ArchivesOf(im).Ownership(), Next: pending}
	if err := t.o.Quorum.Propose(ctx, reserve); err != nil {
		return err
	}
	if err := backupstore.CompareAndSwapOwner(ctx, t.o.Store, plan.Previous, plan.Next); err != nil {
		return err
	}
	if err := backupstore.WriteGenerationOrigin(ctx, t.o.Store, plan.Origin); err != nil {
		return err
	}
	for entries := range slices.Chunk(plan.Adopt, adoptionsPerCommand) {
		adopt := metadata.AdoptArchives{Generation: pending.Generation, Entries: entries}
		if err := t.o.Quorum.Propose(ctx, adopt); err != nil {
			return err
		}
	}
	held := metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: pending.Generation}
	if err := t.o.Quorum.Propose(ctx, metadata.SetStoreOwnership{Previous: pending, Next: held}); err != nil {
		return err
	}
	t.mu.Lock()
	t.setFailedLocked(nil)
	t.mu.gcError = ""
	t.o.Failures.Report(taskhealth.Task{Kind: taskhealth.KindArchiveGC, Owner: t}, nil)
	t.mu.Unlock()
	t.o.Logger.Info("claimed the object store", "generation", held.Generation, "partitions", len(plan.Adopt))
	if q.OtherLosesStore {
		return t.writeInterim(ctx) // a takeover needs a backup from the last owner
	}
	return nil
}
