package archive

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
)

// OffsetRange is the offsets [Start, End) of a partition.
type OffsetRange struct{ Start, End int64 }

func (r OffsetRange) String() string { return fmt.Sprintf("%d to %d", r.Start, r.End-1) }

// AppendOffsetRange adds r to ranges, which are in order and end at or below r.Start. It joins
// ranges that touch, and leaves out an empty one.
func AppendOffsetRange(ranges []OffsetRange, r OffsetRange) []OffsetRange {
	switch n := len(ranges); {
	case r.Start >= r.End:
		return ranges
	case n > 0 && ranges[n-1].End == r.Start:
		ranges[n-1].End = r.End
		return ranges
	}
	return append(ranges, r)
}

// IndexSizeFromTrailer returns the size of a data object's index, given the object's last bytes. It
// is for a reader that has no catalog. The result is not verified; DataObjectFromIndex does that.
func IndexSizeFromTrailer(tail []byte) int64 {
	if len(tail) < frameTail {
		return 0
	}
	return int64(binary.BigEndian.Uint32(tail[len(tail)-frameTail:]))
}

// DataObjectFromIndex computes a data object's catalog entry from its index and its size. The index
// does not record when the object was uploaded or how often it was merged, so those fields are 0.
// The error is a *CorruptionError.
func DataObjectFromIndex(id metadata.PartitionID, name metadata.ObjectName, objectBytes int64, index []byte) (DataObject, error) {
	obj := DataObject{Name: name, Bytes: objectBytes - int64(len(index)), IndexBytes: int64(len(index))}
	x, d := decodeIndex(id, obj, index)
	if len(x.Blocks) == 0 || x.fillCatalogEntry(obj).Bytes != obj.Bytes {
		d.fail("its index does not match its size")
	}
	if err := d.finish(); err != nil {
		return DataObject{}, err
	}
	return x.fillCatalogEntry(obj), nil
}

// LostDataPlaceholder returns a catalog entry for offsets whose data objects are lost and unknown.
// The entry references no object, so readers get an error for these offsets, as for any lost data
// object, instead of skipping them.
func LostDataPlaceholder(name metadata.ObjectName, r OffsetRange, millis, abortedFrom int64) DataObject {
	return DataObject{
		Name: name, Start: r.Start, End: r.End, Bytes: 1, IndexBytes: 1, MaxMillis: millis, UploadedMillis: millis,
		AbortedFrom: abortedFrom, Merges: -1,
	}
}

// IsPlaceholder reports whether p was created by LostDataPlaceholder.
func (p DataObject) IsPlaceholder() bool { return p.Merges < 0 }

// corruptionMarkSuffix turns a data object's key into the key of its corruption mark.
const corruptionMarkSuffix = ".damaged"

// CorruptionMarkKey returns the key of a corruption mark: a small object that records that a data
// object was found to be corrupt. A listing does not reveal a changed byte, so without the mark the
// next controller would consider the data object intact.
func CorruptionMarkKey(obj ObjectKey) string { return obj.String() + corruptionMarkSuffix }

// ParseCorruptionMark parses the key of a corruption mark, and returns the key of the marked data
// object.
func ParseCorruptionMark(s string) (ObjectKey, bool) {
	obj, marked := strings.CutSuffix(s, corruptionMarkSuffix)
	k, ok := ParseObjectKey(obj)
	return k, marked && ok && k.Kind == KindDataObject
}

// RepairRequest asks a replica to upload lost data objects again from its log.
type RepairRequest struct {
	Catalog     ObjectKey // the catalog that lists the data objects
	DataObjects []metadata.ObjectName
	// Replace asks the leader for new data objects and a new catalog. Otherwise each data object is
	// uploaded under its original name, provided that the log yields the same bytes. Only the
	// latter also repairs the existing backups.
	Replace bool
}
