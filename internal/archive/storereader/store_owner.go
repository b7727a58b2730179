package storereader

import (
	"context"
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
)

// ReadOwner reads which cluster owns the store. It returns the zero StoreOwner if there is no owner
// object.
func ReadOwner(ctx context.Context, store Store) (archive.StoreOwner, error) {
	object, err := store.Get(ctx, archive.OwnerKey)
	if errors.Is(err, objstore.ErrNotFound) {
		return archive.StoreOwner{}, nil
	} else if err != nil {
		return archive.StoreOwner{}, err
	}
	return archive.DecodeOwner(object)
}

// CheckOwner returns an *archive.RejectedError unless the store's owner object and the metadata
// image agree that this cluster owns the store. Uploads, backups and garbage collection all make
// this check.
func CheckOwner(ctx context.Context, store Store, im *metadata.Image) error {
	switch have, err := ReadOwner(ctx, store); {
	case err != nil:
		return fmt.Errorf("cannot determine which cluster owns the object store: %w", err)
	case IsStoreTakeoverCancelled(im):
		return ErrTakeOverCancelled
	case have == archive.StoreOwner{}:
		return archive.Rejectedf("the object store has no record of which cluster owns it; all brokers must use " +
			"the same bucket and prefix, or the same mounted shared directory")
	case have.Cluster != im.ClusterID():
		return ForeignOwnerError(have, im)
	case have != archive.ExpectedStoreOwner(im) || metadata.ArchivesOf(im).Ownership().State != metadata.OwnershipHeld:
		return fmt.Errorf("%w (generation %d); unless another cluster has replaced this one, run kctl store claim",
			ErrNotOwner, have.Generation)
	}
	return nil
}

// ErrNotOwner means that the cluster must take ownership of its own object store again.
var ErrNotOwner = archive.Rejectedf("this cluster does not currently own its object store")

// ErrTakeOverCancelled is the reason why a cluster does not use its store while
// IsStoreTakeoverCancelled is true.
var ErrTakeOverCancelled = archive.Rejectedf("the take-over was cancelled, so this cluster does not own its object store; " +
	"run kctl backup restore --take-over again, or configure an empty prefix on the brokers and claim it")

// IsStoreTakeoverCancelled reports whether the cluster has released its store by cancelling a
// takeover.
func IsStoreTakeoverCancelled(im *metadata.Image) bool {
	r := metadata.RestoreOf(im)
	return r != nil && r.Phase == metadata.RestorePhaseCancelled &&
		metadata.ArchivesOf(im).Ownership() == metadata.StoreOwnership{State: metadata.OwnershipReleased, Generation: r.Generation}
}

// ForeignOwnerError returns the *archive.RejectedError for a store that belongs to another cluster.
// im is this cluster's metadata.
func ForeignOwnerError(owner archive.StoreOwner, im *metadata.Image) error {
	if metadata.ArchivesOf(im).Ownership().State != metadata.OwnershipNone && !IsStoreTakeoverCancelled(im) {
		return archive.Rejectedf("the object store was taken over and now belongs to cluster %s (ownership generation "+
			"%d); stop one of the two clusters, and if you keep this one, run `kctl store claim --other-loses-store`",
			owner.Cluster, owner.Generation)
	}
	return archive.Rejectedf("the object store belongs to cluster %s (ownership generation %d); configure a different "+
		"prefix for this cluster, or replace the other cluster with kctl backup restore --take-over",
		owner.Cluster, owner.Generation)
}
