package archive

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Owner is the content of the owner object, which identifies the one cluster that may write to a
// store. Only this object and the Heartbeat are ever overwritten.
type Owner struct {
	Cluster    uuid.UUID
	Generation uint32
}

// OwnerOf returns what the owner object must contain for the cluster with this metadata to use the
// store.
func OwnerOf(im *metadata.Image) Owner {
	return Owner{im.ClusterID(), metadata.ArchivesOf(im).Ownership().Generation}
}

// Encode returns the object for OwnerKey.
func (o Owner) Encode() []byte {
	e := newFrame(magicOwner, OwnerKey)
	e.id(o.Cluster)
	e.ints(int64(o.Generation))
	return e.finish()
}

// DecodeOwner decodes p. It returns a *CorruptionError unless p is an intact owner object.
func DecodeOwner(p []byte) (Owner, error) {
	d := openFrame(magicOwner, OwnerKey, p)
	o := Owner{d.id(), uint32(d.int())}
	return o, d.finish()
}

// Heartbeat is the object that the store's owner overwrites periodically to show that it is
// running.
type Heartbeat struct {
	Owner
	TimeMillis int64
}

// Encode returns the object for HeartbeatKey.
func (s Heartbeat) Encode() []byte {
	e := newFrame(magicHeartbeat, HeartbeatKey)
	e.id(s.Cluster)
	e.ints(int64(s.Generation), s.TimeMillis)
	return e.finish()
}

// DecodeHeartbeat decodes p. It returns the zero Heartbeat unless p is an intact heartbeat object.
func DecodeHeartbeat(p []byte) Heartbeat {
	d := openFrame(magicHeartbeat, HeartbeatKey, p)
	s := Heartbeat{Owner{d.id(), uint32(d.int())}, d.int()}
	if d.finish() != nil {
		return Heartbeat{}
	}
	return s
}

// NewestCatalog returns the object key of the catalog that the cluster has written last, or "" if
// it has no catalog. That catalog is the one most likely to have the newest encryption key.
func NewestCatalog(im *metadata.Image) string {
	newest := Key{Kind: KindCatalog}
	for id, p := range metadata.ArchivesOf(im).Pointers() {
		if p.Catalog.Compare(newest.Name.Stamp) > 0 {
			newest.Partition, newest.Name = id, p.Catalog
		}
	}
	if newest.Name.Generation == 0 {
		return ""
	}
	return newest.String()
}
