package archive

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// StoreOwner is the content of the owner object, which identifies the one cluster that may write to a
// store. Only this object and the OwnerHeartbeat are ever overwritten.
type StoreOwner struct {
	Cluster    uuid.UUID
	Generation uint32
}

// ExpectedStoreOwner returns what the owner object must contain for the cluster with this metadata to use the
// store.
func ExpectedStoreOwner(im *metadata.Image) StoreOwner {
	return StoreOwner{im.ClusterID(), metadata.ArchivesOf(im).Ownership().Generation}
}

// Encode returns the object for OwnerKey.
func (o StoreOwner) Encode() []byte {
	e := newFrame(magicOwner, OwnerKey)
	e.id(o.Cluster)
	e.ints(int64(o.Generation))
	return e.finish()
}

// DecodeOwner decodes p. It returns a *CorruptionError unless p is an intact owner object.
func DecodeOwner(p []byte) (StoreOwner, error) {
	d := openFrame(magicOwner, OwnerKey, p)
	o := StoreOwner{d.id(), uint32(d.int())}
	return o, d.finish()
}

// OwnerHeartbeat is the object that the store's owner overwrites periodically to show that it is
// running.
type OwnerHeartbeat struct {
	StoreOwner
	TimeMillis int64
}

// Encode returns the object for HeartbeatKey.
func (s OwnerHeartbeat) Encode() []byte {
	e := newFrame(magicHeartbeat, HeartbeatKey)
	e.id(s.Cluster)
	e.ints(int64(s.Generation), s.TimeMillis)
	return e.finish()
}

// DecodeHeartbeat decodes p. It returns the zero OwnerHeartbeat unless p is an intact heartbeat object.
func DecodeHeartbeat(p []byte) OwnerHeartbeat {
	d := openFrame(magicHeartbeat, HeartbeatKey, p)
	s := OwnerHeartbeat{StoreOwner{d.id(), uint32(d.int())}, d.int()}
	if d.finish() != nil {
		return OwnerHeartbeat{}
	}
	return s
}

// NewestCatalogKey returns the object key of the catalog that the cluster has written last, or "" if
// it has no catalog. That catalog is the one most likely to have the newest encryption key.
func NewestCatalogKey(im *metadata.Image) string {
	newest := ObjectKey{Kind: KindCatalog}
	for id, p := range metadata.ArchivesOf(im).Pointers() {
		if p.Catalog.Compare(newest.Name.ArchiveVersion) > 0 {
			newest.Partition, newest.Name = id, p.Catalog
		}
	}
	if newest.Name.Generation == 0 {
		return ""
	}
	return newest.String()
}
