package storereader

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
)

// EncryptionKeyCheck keeps a broker from writing objects unless it can read what its cluster has
// written last. With a wrong encryption key, the broker would write objects that become unreadable
// once its key is corrected. Without a key, it would write unencrypted objects.
type EncryptionKeyCheck struct {
	verified atomic.Bool // keys do not change while a broker runs
}

// Check returns an error unless this broker may write objects.
func (k *EncryptionKeyCheck) Check(ctx context.Context, store objstore.Store, im *metadata.Image) error {
	if k.verified.Load() {
		return nil
	}
	exists, err := ProbeNewestObjects(ctx, store, im)
	k.verified.Store(exists && err == nil)
	if err == nil || IsMissingOrCorrupt(err) { // a missing or corrupt catalog must not halt the other partitions
		return nil
	}
	return fmt.Errorf("cannot read the cluster's most recent write to the object store: %w", err)
}

// ProbeNewestObjects reads one byte of the backup and of the catalog that the cluster has written
// last. That shows whether this broker has the right encryption key. exists is false if there is
// neither.
func ProbeNewestObjects(ctx context.Context, store objstore.Store, im *metadata.Image) (exists bool, err error) {
	read := func(key string) error { return store.GetRange(ctx, key, 0, make([]byte, 1)) }
	backup, err := newestBackupKey(ctx, store, metadata.ArchiveVersionOf(im).Generation)
	if err != nil {
		return false, err
	}
	if backup != "" {
		if err = read(backup); err != nil && !IsMissingOrCorrupt(err) && !errors.Is(err, objstore.ErrColdStorage) {
			return true, err
		}
		exists = err == nil
	}
	if catalog := archive.NewestCatalogKey(im); catalog != "" {
		return true, read(catalog)
	}
	return exists, nil
}

// newestBackupKey returns the key of the last backup of an ownership generation, or "".
func newestBackupKey(ctx context.Context, store objstore.Store, generation uint32) (key string, err error) {
	newest := metadata.ArchiveVersion{Generation: generation}
	err = store.List(ctx, archive.BackupsPrefix, func(o objstore.Object) error {
		if k, ok := archive.ParseObjectKey(o.Name); ok && k.Name.Generation == generation && k.Name.Compare(newest) >= 0 {
			key, newest = o.Name, k.Name.ArchiveVersion
		}
		return nil
	})
	return key, err
}
