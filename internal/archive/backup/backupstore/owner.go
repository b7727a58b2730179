package backupstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
)

// claimsPrefix is the folder for the flag objects of CompareAndSwapOwner. A cluster puts a flag
// object there to announce that it is about to write the store's owner object.
const claimsPrefix = "claims/"

// CompareAndSwapOwner changes the store's owner from previous to next. It also succeeds if the
// owner is next already. If several clusters try at the same time, at most one succeeds, and the
// others get an *archive.RejectedError.
//
// Some stores ignore conditional writes, so it follows Dekker's algorithm. It writes a flag object,
// lists the flags of other clusters, and only then reads the owner. The flag stays until the owner
// has definitely been written, because a PUT that has failed may still take effect.
func CompareAndSwapOwner(ctx context.Context, store objstore.Store, previous, next archive.StoreOwner) error {
	// Each ownership generation has its own folder of flag objects. So the flag of a cluster that
	// crashed at this step blocks no other cluster after the next change of owner.
	dir := fmt.Sprintf("%s%d/", claimsPrefix, previous.Generation)
	own := dir + next.Cluster.String() + "."
	// Each try uses a new name for its flag object, so that a delayed DELETE from an earlier try
	// cannot remove the new flag.
	flag := own + rand.Text() + ".claim"
	if err := store.Put(ctx, flag, objstore.BytesBody(next.Encode())); err != nil {
		return err
	}
	flags, rival := []string{flag}, ""
	if err := store.List(ctx, dir, func(o objstore.Object) error {
		if !strings.HasPrefix(o.Name, own) {
			rival = o.Name
		} else if o.Name != flag {
			flags = append(flags, o.Name)
		}
		return nil
	}); err != nil {
		return err
	}
	owner, err := storereader.ReadOwner(ctx, store)
	switch {
	case err != nil:
		return err
	case owner == next:
	case owner != previous:
		err = archive.Rejectedf("cluster %s has just taken ownership of the object store", owner.Cluster)
	case rival != "":
		// Keep the flag objects of this cluster's earlier tries, because those tries' PUTs of the owner
		// object may still take effect.
		flags, err = flags[:1], archive.Rejectedf(
			"another cluster is claiming the object store; if no other cluster exists, delete the object %s", rival)
	default:
		if err := store.Put(ctx, archive.OwnerKey, objstore.BytesBody(next.Encode())); err != nil {
			return err
		}
	}
	_ = store.Delete(ctx, flags...) // a leftover flag object can only delay another cluster
	return err
}

// HasData reports whether the store has a data object, a catalog or a backup below dir.
func HasData(ctx context.Context, store objstore.Store, dir string) (bool, error) {
	found := errors.New("the object store is not empty")
	err := WalkObjects(ctx, store, dir, func(archive.ObjectKey, int64) error { return found })
	if errors.Is(err, found) {
		return true, nil
	}
	return false, err
}
