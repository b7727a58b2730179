package txn

import (
	"cmp"
	"slices"
	"sort"

	"github.com/karstlog/karst/cluster/metadata"
)

// Some applications use a new transactional id for each transaction, so their ids fill the memory
// long before they expire. Idle ids are then evicted early. The evicted ids should be those of the
// application that has caused the problem, and they are recognized by their common prefix.

const (
	// idBytes is about how much memory an id takes, without the two copies of its name.
	idBytes = 560
	// maxIDCapacity leaves a margin below metadata.MaxTxns for ids that cannot be evicted yet.
	maxIDCapacity = metadata.MaxTxns / 4 * 3
	// maxPrefixGroups is the maximum number of prefix groups that an eviction considers.
	maxPrefixGroups = 64
)

// EvictionTarget returns how many ids or producers remain after an eviction. The margin below the
// capacity keeps evictions infrequent.
func EvictionTarget(capacity int) int { return capacity - capacity/8 }

// IDCapacity returns how many transactional ids fit into the given memory, based on the average
// name length in the image.
func IDCapacity(im *metadata.Image, bytes int64) int {
	names := 0
	for t := range im.Txns() {
		names += len(t.ID)
	}
	return int(min(bytes/int64(idBytes+2*names/max(1, im.TxnCount())), maxIDCapacity))
}

// PlanIDEviction returns the commands that evict idle ids until keep are left, and the prefix that
// has the most ids. The largest prefix groups are reduced to a common size, and each loses its
// oldest ids.
//
// If one of those ids cannot be evicted, no other id is evicted in its place. The substitute would
// belong to a well-behaved application, or to a producer that is just about to write.
func PlanIDEviction(im *metadata.Image, keep int, writes *RecentWrites) (drops []metadata.Command, prefix string) {
	all := slices.AppendSeq(make([]*metadata.Txn, 0, im.TxnCount()), im.Txns())
	groups := groupByPrefix(all, len(all)/maxPrefixGroups+1)
	size := sort.Search(len(all), func(size int) bool {
		left := len(all)
		for _, f := range groups {
			left -= max(0, len(f.ids)-size)
		}
		return left >= keep
	})
	unsynced, recent := metadata.UnsyncedTxnsOf(im), writes.recentRevisions()
	for _, f := range groups {
		slices.SortFunc(f.ids, func(a, b *metadata.Txn) int { return cmp.Compare(a.Revision, b.Revision) })
		for _, t := range f.ids[:max(0, len(f.ids)-size)] {
			unused := t.State == metadata.TxnEmpty && t.Epoch == 0 && t.PreviousProducerID < 0
			if t.State != metadata.TxnOngoing && !t.State.Prepared() && !unsynced.Has(t.ID) && (unused || !recent(t.Revision)) {
				drops = append(drops, metadata.DeleteTxn{ID: t.ID, Revision: t.Revision})
			}
		}
	}
	// The groups may be the subtasks of one job, so a prefix that the majority of ids share is the
	// better one to report.
	slices.SortStableFunc(groups, func(a, b prefixGroup) int { return cmp.Compare(len(b.ids), len(a.ids)) })
	for _, f := range append(groupByPrefix(all, len(all)/2+1), groups[:min(1, len(groups))]...) {
		prefix = cmp.Or(prefix, f.prefix)
	}
	return drops, prefix
}

// prefixGroup holds the ids that share a prefix, except those that belong to the group of a longer
// prefix.
type prefixGroup struct {
	prefix string
	ids    []*metadata.Txn
}

// groupByPrefix returns the prefix groups that have at least the given number of ids. The input
// must be sorted by id. The empty prefix can have a group too, for example if the ids are random.
func groupByPrefix(sorted []*metadata.Txn, least int) (groups []prefixGroup) {
	var rest []*metadata.Txn // the visited ids that are in no group yet
	var visit func(ids []*metadata.Txn, prefix string)
	visit = func(ids []*metadata.Txn, prefix string) {
		begin := len(rest)
		for len(ids) > 0 {
			longer, n := withNextWord(ids[0].ID, len(prefix)), 1
			for n < len(ids) && withNextWord(ids[n].ID, len(prefix)) == longer {
				n++
			}
			if n > 1 && n >= least {
				visit(ids[:n], longer)
			} else {
				rest = append(rest, ids[:n]...)
			}
			ids = ids[n:]
		}
		if len(rest)-begin >= least {
			groups, rest = append(groups, prefixGroup{prefix, slices.Clone(rest[begin:])}), rest[:begin]
		}
	}
	visit(sorted, "")
	return groups
}

// withNextWord returns id up to the end of the word that begins at the given position. A word ends
// after a separator, or before a number. So no prefix ends inside a counter, where it would
// separate an application's new ids from its old ones.
func withNextWord(id string, at int) string {
	for letters := false; at < len(id); at++ {
		switch c := id[at]; {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= 0x80:
			letters = true
		case c < '0' || c > '9':
			return id[:at+1]
		case letters:
			return id[:at]
		}
	}
	return id
}

// UnevictableProducers returns the producer ids whose state no log may evict, because a marker may
// still have to be written for them.
func UnevictableProducers(im *metadata.Image) map[int64]bool {
	needed := map[int64]bool{}
	for t := range im.ActiveTxns() {
		needed[t.ProducerID] = true
	}
	for unsynced := range metadata.UnsyncedTxnsOf(im).All() {
		for _, p := range unsynced.Partitions {
			for _, d := range p.Decisions {
				needed[d.ProducerID] = true
			}
		}
	}
	return needed
}
