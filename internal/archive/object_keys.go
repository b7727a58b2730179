package archive

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Object keys are relative to the store's prefix, so all objects can be copied to another bucket or
// prefix.
const (
	OwnerKey      = "owner"
	HeartbeatKey  = "alive"
	TopicsPrefix  = "topics/"
	BackupsPrefix = "points/"
)

// ObjectKind is the type of an object.
type ObjectKind string

// The kinds of objects. Each is the file extension of its object keys.
const (
	KindDataObject ObjectKind = "piece"
	KindCatalog    ObjectKind = "catalog"
	KindBackup     ObjectKind = "point"
)

// NewObjectName returns the name for a new object. im is the metadata image on which the object's
// content is based. random must be a new random number for each object.
func NewObjectName(im *metadata.Image, random uint64) metadata.ObjectName {
	return metadata.ObjectName{ArchiveVersion: metadata.ArchiveVersionOf(im), Random: random}
}

// FormatObjectName returns an object's name as text. The texts sort by ownership generation, and
// then by Raft index.
func FormatObjectName(n metadata.ObjectName) string {
	return fmt.Sprintf("%08x-%016x-%016x", n.Generation, n.Index, n.Random)
}

// ParseObjectName accepts only what FormatObjectName writes.
func ParseObjectName(s string) (metadata.ObjectName, bool) {
	if len(s) != 8+1+16+1+16 {
		return metadata.ObjectName{}, false
	}
	// Parse errors can be ignored: the result is formatted again and compared with s.
	generation, _ := strconv.ParseUint(s[:8], 16, 32)
	index, _ := strconv.ParseUint(s[9:25], 16, 64)
	random, _ := strconv.ParseUint(s[26:], 16, 64)
	n := metadata.ObjectName{Generation: uint32(generation), Index: index, Random: random}
	return n, FormatObjectName(n) == s
}

// PartitionPrefix returns the common prefix of the keys of a partition's data objects and catalogs.
func PartitionPrefix(id metadata.PartitionID) string {
	return TopicsPrefix + id.Topic.String() + "/" + strconv.Itoa(int(id.Partition)) + "/"
}

// DataObjectKey returns the object key of a data object.
func DataObjectKey(id metadata.PartitionID, n metadata.ObjectName) string {
	return ObjectKey{KindDataObject, id, n}.String()
}

// CatalogKey returns the object key of a catalog.
func CatalogKey(id metadata.PartitionID, n metadata.ObjectName) string {
	return ObjectKey{KindCatalog, id, n}.String()
}

// BackupKey returns the object key of a backup.
func BackupKey(n metadata.ObjectName) string { return ObjectKey{Kind: KindBackup, Name: n}.String() }

// ObjectKey is the parsed object key of a data object, a catalog or a backup.
type ObjectKey struct {
	Kind      ObjectKind
	Partition metadata.PartitionID // zero if Kind is KindBackup
	Name      metadata.ObjectName
}

func (k ObjectKey) String() string {
	prefix := BackupsPrefix
	if k.Kind != KindBackup {
		prefix = PartitionPrefix(k.Partition)
	}
	return prefix + FormatObjectName(k.Name) + "." + string(k.Kind)
}

// ParseObjectKey accepts only what ObjectKey.String writes. An object with any other key may belong
// to somebody else, so Karst never deletes it.
func ParseObjectKey(s string) (ObjectKey, bool) {
	parts := strings.Split(s, "/")
	name, kind, _ := strings.Cut(parts[len(parts)-1], ".")
	n, ok := ParseObjectName(name)
	k := ObjectKey{Kind: ObjectKind(kind), Name: n}
	switch {
	case k.Kind == KindBackup:
	case (k.Kind == KindDataObject || k.Kind == KindCatalog) && len(parts) == 4:
		// Parse errors can be ignored: the result is formatted again and compared with s.
		topic, _ := uuid.Parse(parts[1])
		partition, _ := strconv.ParseUint(parts[2], 10, 31)
		k.Partition = metadata.PartitionID{Topic: topic, Partition: int32(partition)}
	default:
		ok = false
	}
	return k, ok && k.String() == s
}
