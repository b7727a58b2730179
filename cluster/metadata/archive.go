package metadata

import (
	"cmp"
	"iter"
	"strings"

	"github.com/karstlog/karst/internal/radix"
	"github.com/karstlog/karst/internal/uuid"
)

// Leaders copy committed batches into immutable objects in a store. The image holds one pointer
// per partition, which names the catalog of those objects. So every replica knows what is archived,
// and the image does not grow with the archive.
//
// The commit of a pointer is the only fence. An upload that was not committed is garbage, and
// nothing is deleted because of it. The store therefore needs no conditional writes.

// ArchiveLevel is the level of brokers that know pointers and claims.
const ArchiveLevel Level = 3

// PartitionID names a partition by its topic's id.
type PartitionID struct {
	Topic     uuid.UUID
	Partition int32
}

// Compare orders by topic id, then by partition.
func (p PartitionID) Compare(o PartitionID) int {
	return cmp.Or(p.Topic.Compare(o.Topic), cmp.Compare(p.Partition, o.Partition))
}

// Stamp is a moment in the history of a store's prefix. Raft indexes compare only within one
// generation, because a take-over continues the prefix with another metadata log.
type Stamp struct {
	Generation uint32 // of the claim
	Index      uint64 // of an image
}

// Compare orders by generation, then by index.
func (s Stamp) Compare(o Stamp) int {
	return cmp.Or(cmp.Compare(s.Generation, o.Generation), cmp.Compare(s.Index, o.Index))
}

// ObjectName names an immutable object. Its stamp is that of the image on which the writer decided,
// which is what the sweep goes by. The random part keeps a name from having two contents.
type ObjectName struct {
	Stamp
	Random uint64
}

// Pointer says what the archive holds of one partition. The zero Pointer is that of a partition
// that was never archived. A cleared one has only Committed.
type Pointer struct {
	Catalog      ObjectName
	CatalogBytes int64
	// The archive has every record of [Start, End) that compaction has left. End never falls until the
	// pointer is cleared, or another is adopted.
	Start, End int64
	LastEpoch  LeaderEpoch // the leader epoch of offset End-1; -1 if that was never archived
	Bytes      int64       // of the batches in all pieces
	// OldestMillis is the time from which the first piece's retention counts. NewestMillis is the
	// largest timestamp of all pieces. Both are -1 without pieces.
	OldestMillis, NewestMillis int64
	OldestBytes                int64 // of the batches in the first piece
	// Committed is when the pointer was set or cleared; Apply fills it. Each object that a later
	// pointer adds has at least this stamp.
	Committed Stamp
}

// Exists reports whether the pointer names a catalog.
func (p Pointer) Exists() bool { return p.Catalog.Generation != 0 }

// ClaimState says whether the cluster may write to its store's prefix.
type ClaimState int8

// The states. Their values are stored.
const (
	// ClaimNone is the state of a cluster that never had a prefix.
	ClaimNone ClaimState = 0
	// ClaimPending reserves a generation while the owner object is written and pointers are adopted.
	ClaimPending ClaimState = 1
	// ClaimHeld is the only state in which uploads are committed.
	ClaimHeld ClaimState = 2
	// ClaimReleased follows a recovery of the metadata log, after which the pointers may be old.
	ClaimReleased ClaimState = 3
)

// Claim is the cluster's hold on a prefix. The prefix's owner object must have the cluster's id and
// this generation.
type Claim struct {
	State      ClaimState
	Generation uint32 // 1 and up; it never falls
}

// Archives is the part of an image that describes the store. It is immutable.
type Archives struct {
	claim    Claim
	topics   radix.Tree[*topicPointers] // by topic id; only topics that ever had a pointer
	checksum uint64
}

// topicPointers has nil for a partition without a pointer, and may be shorter than its topic.
type topicPointers struct {
	id       uuid.UUID
	pointers []*Pointer
}

// ArchivesOf returns the claim and the pointers of an image.
func ArchivesOf(im *Image) Archives { return im.archives }

// StampOf is the stamp for objects that are written on the strength of this image.
func StampOf(im *Image) Stamp { return Stamp{im.archives.claim.Generation, im.index} }

// LastEnding is the index of the last PrepareTxn or CompleteTxn that took effect. A backup's cut
// checks with it that none did meanwhile. Snapshots lack it, so compare it within one term only.
func LastEnding(im *Image) uint64 { return im.lastEnding }

// Claim is zero until the cluster first claims a prefix.
func (a Archives) Claim() Claim { return a.claim }

// Pointer returns a partition's pointer, or the zero Pointer.
func (a Archives) Pointer(topic uuid.UUID, partition int32) Pointer {
	if a.claim.State == ClaimNone {
		return Pointer{}
	}
	key := topic // escapes, so it is allocated only here
	t, _ := a.topics.Get(key[:])
	return t.at(partition)
}

func (t *topicPointers) at(partition int32) Pointer {
	if t == nil || partition < 0 || int(partition) >= len(t.pointers) || t.pointers[partition] == nil {
		return Pointer{}
	}
	return *t.pointers[partition]
}

// Pointers walks all pointers, cleared ones too, in the order of PartitionID.Compare.
func (a Archives) Pointers() iter.Seq2[PartitionID, Pointer] {
	return func(yield func(PartitionID, Pointer) bool) {
		for t := range a.topics.Values() {
			for i, p := range t.pointers {
				if p != nil && !yield(PartitionID{t.id, int32(i)}, *p) {
					return
				}
			}
		}
	}
}

// SetClaim replaces the claim if it is still Previous. The generation cannot fall, and a released
// claim returns only with a higher one.
type SetClaim struct{ Previous, Claim Claim }

// ReleaseClaim gives up the claim, whatever it is. It changes nothing if there is none. All leader
// epochs rise by EpochGap, since the store may have other records under the next ones.
type ReleaseClaim struct{}

// CommitArchives replaces the pointers of a leader's partitions. It needs a held claim of this
// generation. Each entry stands alone, and the command fails only if all do, so the proposer reads
// the image to see which were taken. Partition epochs stay as they are.
type CommitArchives struct {
	Generation uint32
	Entries    []ArchiveCommit
}

// ArchiveCommit is the next pointer of one partition. A new catalog, and each new piece in it, must
// be named after an image that has the previous pointer. Committing the same pointer again lets the
// sweep delete what failed uploads have left.
//
// A Pointer that does not exist clears it. Its Catalog.Index may be that of the image on which this
// was decided: then it is refused if tiering was turned on since.
type ArchiveCommit struct {
	PartitionID
	LeaderEpoch LeaderEpoch // precondition
	Previous    Stamp       // precondition: Committed of the pointer that this one replaces
	Pointer     Pointer
}

// AdoptArchives sets pointers that were read from the store. It needs a pending or held claim of
// this generation, and fails as a whole. Each partition gets a new leader epoch, so that its leader
// compares its log with the pointer.
type AdoptArchives struct {
	Generation uint32
	Entries    []ArchiveAdoption
}

// ArchiveAdoption is the pointer for one partition. The zero Pointer clears it.
type ArchiveAdoption struct {
	PartitionID
	Pointer Pointer
	// MinEpoch is a lower bound for the new leader epoch, which is always above Pointer.LastEpoch.
	MinEpoch LeaderEpoch
}

func (SetClaim) isCommand()       {}
func (ReleaseClaim) isCommand()   {}
func (CommitArchives) isCommand() {}
func (AdoptArchives) isCommand()  {}

const (
	tieringSetting = "remote.storage.enable"
	backupSetting  = "karst.backup"
)

func isTrue(value string) bool { return strings.EqualFold(strings.TrimSpace(value), "true") }

// archiveFeature also covers the settings that ask for an archive: older brokers ignore them.
func archiveFeature() feature {
	f := recorded(ArchiveLevel, "an object store", ArchiveFeature)
	f.usedBy = func(c Command) bool {
		var set map[string]string
		switch c := c.(type) {
		case CreateTopic:
			set = c.Configs
		case SetConfigs:
			set = c.Set
		}
		return featuresOf(c)&ArchiveFeature != 0 || isTrue(set[tieringSetting]) || isTrue(set[backupSetting])
	}
	return f
}
