package archive

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

// Owner says which cluster may write to a prefix. It is the only object that is overwritten.
type Owner struct {
	Cluster    uuid.UUID
	Generation uint32
}

// OwnerOf is what the owner object must say while the cluster of this image uses the prefix.
func OwnerOf(im *metadata.Image) Owner {
	return Owner{im.ClusterID(), metadata.ArchivesOf(im).Claim().Generation}
}

// Encode returns the object for OwnerKey.
func (o Owner) Encode() []byte {
	e := newFrame(magicOwner, OwnerKey)
	e.id(o.Cluster)
	e.ints(int64(o.Generation))
	return e.finish()
}

// DecodeOwner returns a *DamageError unless p is an owner object.
func DecodeOwner(p []byte) (Owner, error) {
	d := openFrame(magicOwner, OwnerKey, p)
	o := Owner{d.id(), uint32(d.int())}
	return o, d.finish()
}

// NewestCatalog returns the key of the catalog that was written last, and so with the newest
// encryption key; "" if the image names none.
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
