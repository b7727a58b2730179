package txn

import (
	"cmp"
	"slices"
	"sort"

	"github.com/karstlog/karst/cluster/metadata"
)

// Some applications take a new transactional id for each transaction, so their ids fill the memory
// long before they expire. Idle ids are then dropped early. The application that has caused this
// should be the one to lose them, and its ids are known by their common prefix.

const (
	// idBytes is about how much memory an id takes, without the two copies of its name.
	idBytes = 560
	// maxIDCapacity leaves a margin below metadata.MaxTxns for ids that cannot go yet.
	maxIDCapacity = metadata.MaxTxns / 4 * 3
	// maxPrefixGroups is how many prefixes can count as having many ids.
	maxPrefixGroups = 64
)

// EvictionTarget returns how many ids or producers stay when they have outgrown their room. The distance
// keeps the search for idle ones rare.
func EvictionTarget(capacity int) int { return capacity - capacity/8 }

// IDCapacity returns how many ids like those of the image fit into some bytes of memory.
func IDCapacity(im *metadata.Image, bytes int64) int {
	names := 0
	for t := range im.Txns() {
		names += len(t.ID)
	}
	return int(min(bytes/int64(idBytes+2*names/max(1, im.TxnCount())), maxIDCapacity))
}

// PlanIDEviction returns the commands that drop idle ids until keep are left, and the prefix that has most
// ids. The largest families are cut down to one size, and each loses its oldest ids.
//
// If one of those may not go, no other goes in its place. That would be a quiet neighbour's id, or
// one whose producer is just about to write.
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
	// The families may be the subtasks of one job, so the prefix of a majority is the better name.
	slices.SortStableFunc(groups, func(a, b prefixGroup) int { return cmp.Compare(len(b.ids), len(a.ids)) })
	for _, f := range append(groupByPrefix(all, len(all)/2+1), groups[:min(1, len(groups))]...) {
		prefix = cmp.Or(prefix, f.prefix)
	}
	return drops, prefix
}

// prefixGroup is many ids with one prefix, without those that belong to the family of a longer prefix.
type prefixGroup struct {
	prefix string
	ids    []*metadata.Txn
}

// groupByPrefix finds the families that have at least some number of ids, given all ids in order. The
// empty prefix can have a family too, as it does if the ids are random.
func groupByPrefix(sorted []*metadata.Txn, least int) (groups []prefixGroup) {
	var rest []*metadata.Txn // of the ids visited so far, those that have no family yet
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

// withNextWord returns id up to the end of the word that begins at a position. A word ends after a
// separator, or before a number. So no prefix ends inside a counter, where it would part an
// application's new ids from its old ones.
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

// UnevictableProducers returns the producer ids that no log may forget early, because a marker of theirs
// may still have to be written.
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
