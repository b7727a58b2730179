package archive

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

// Keys are relative to the store's prefix, so a prefix can be copied to another place.
const (
	OwnerKey     = "owner"
	TopicsPrefix = "topics/"
	PointsPrefix = "points/"
)

// Kind is the type of an object.
type Kind string

// The kinds. They are the endings of keys.
const (
	KindPiece   Kind = "piece"
	KindCatalog Kind = "catalog"
	KindPoint   Kind = "point"
)

// NewName names an object whose content was decided on im. random must be drawn anew for each.
func NewName(im *metadata.Image, random uint64) metadata.ObjectName {
	return metadata.ObjectName{Stamp: metadata.StampOf(im), Random: random}
}

// FormatName writes a name so that texts sort like stamps.
func FormatName(n metadata.ObjectName) string {
	return fmt.Sprintf("%08x-%016x-%016x", n.Generation, n.Index, n.Random)
}

// ParseName accepts only what FormatName writes.
func ParseName(s string) (metadata.ObjectName, bool) {
	if len(s) != 8+1+16+1+16 {
		return metadata.ObjectName{}, false
	}
	// The comparison below finds what does not parse.
	generation, _ := strconv.ParseUint(s[:8], 16, 32)
	index, _ := strconv.ParseUint(s[9:25], 16, 64)
	random, _ := strconv.ParseUint(s[26:], 16, 64)
	n := metadata.ObjectName{Stamp: metadata.Stamp{Generation: uint32(generation), Index: index}, Random: random}
	return n, FormatName(n) == s
}

// PartitionPrefix is how the keys of a partition's pieces and catalogs begin.
func PartitionPrefix(id metadata.PartitionID) string {
	return TopicsPrefix + id.Topic.String() + "/" + strconv.Itoa(int(id.Partition)) + "/"
}

// PieceKey is the key of a piece.
func PieceKey(id metadata.PartitionID, n metadata.ObjectName) string {
	return Key{KindPiece, id, n}.String()
}

// CatalogKey is the key of a catalog.
func CatalogKey(id metadata.PartitionID, n metadata.ObjectName) string {
	return Key{KindCatalog, id, n}.String()
}

// PointKey is the key of a point.
func PointKey(n metadata.ObjectName) string { return Key{Kind: KindPoint, Name: n}.String() }

// Key is the parsed key of a piece, a catalog or a point.
type Key struct {
	Kind      Kind
	Partition metadata.PartitionID // zero for a point
	Name      metadata.ObjectName
}

func (k Key) String() string {
	prefix := PointsPrefix
	if k.Kind != KindPoint {
		prefix = PartitionPrefix(k.Partition)
	}
	return prefix + FormatName(k.Name) + "." + string(k.Kind)
}

// ParseKey accepts only what Key.String writes. Any other object is not Karst's to delete.
func ParseKey(s string) (Key, bool) {
	parts := strings.Split(s, "/")
	name, kind, _ := strings.Cut(parts[len(parts)-1], ".")
	n, ok := ParseName(name)
	k := Key{Kind: Kind(kind), Name: n}
	switch {
	case k.Kind == KindPoint:
	case (k.Kind == KindPiece || k.Kind == KindCatalog) && len(parts) == 4:
		// The comparison below finds what does not parse.
		topic, _ := uuid.Parse(parts[1])
		partition, _ := strconv.ParseUint(parts[2], 10, 31)
		k.Partition = metadata.PartitionID{Topic: topic, Partition: int32(partition)}
	default:
		ok = false
	}
	return k, ok && k.String() == s
}
