package points

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/stored"
)

// claimsPrefix holds a flag for each cluster that is about to write the owner object.
const claimsPrefix = "claims/"

// Seize replaces the owner, if it is still previous. It succeeds if it is next already. Of clusters
// that try at the same time, at most one succeeds; the others get an *archive.RefusedError.
//
// Stores may ignore conditional writes, so this is Dekker's rule: raise a flag, look for those of
// others, and only then read the owner. The flag stays until the owner is written for certain,
// since a PUT that failed may still land.
func Seize(ctx context.Context, store objects.Store, previous, next archive.Owner) error {
	// A flag is for one previous owner, so that of a dead cluster does not outlast a take-over.
	dir := fmt.Sprintf("%s%d/", claimsPrefix, previous.Generation)
	own := dir + next.Cluster.String() + "."
	flag := own + rand.Text() + ".claim" // a new name, which no late DELETE of an earlier try hits
	if err := store.Put(ctx, flag, objects.Bytes(next.Encode())); err != nil {
		return err
	}
	flags, rival := []string{flag}, ""
	if err := store.List(ctx, dir, func(o objects.Object) error {
		if !strings.HasPrefix(o.Name, own) {
			rival = o.Name
		} else if o.Name != flag {
			flags = append(flags, o.Name)
		}
		return nil
	}); err != nil {
		return err
	}
	owner, err := stored.ReadOwner(ctx, store)
	switch {
	case err != nil:
		return err
	case owner == next:
	case owner != previous:
		err = archive.Refusedf("cluster %s has just claimed the store", owner.Cluster)
	case rival != "":
		// Earlier flags stay: they may stand for a PUT that is still on its way.
		flags, err = flags[:1], archive.Refusedf(
			"another cluster is claiming the store; if there is none, delete the object %s", rival)
	default:
		if err := store.Put(ctx, archive.OwnerKey, objects.Bytes(next.Encode())); err != nil {
			return err
		}
	}
	_ = store.Delete(ctx, flags...) // a flag that stays can only make somebody wait
	return err
}

// Occupied reports whether there is an object of Karst below dir.
func Occupied(ctx context.Context, store objects.Store, dir string) (bool, error) {
	found := errors.New("found")
	err := Walk(ctx, store, dir, func(archive.Key, int64) error { return found })
	if errors.Is(err, found) {
		return true, nil
	}
	return false, err
}
