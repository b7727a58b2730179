package producer

import (
	"cmp"
	"maps"
	"slices"
)

// KeepOnly forgets the producers that are not among known, which is ordered by id, unless they have
// a transaction open. A state that is carried from snapshot to snapshot has no times to expire by,
// so it follows the log's own state this way.
func (ps *State) KeepOnly(known []Info) {
	maps.DeleteFunc(ps.byID, func(id int64, p *entry) bool {
		_, found := slices.BinarySearchFunc(known, id, func(i Info, id int64) int { return cmp.Compare(i.ID, id) })
		return !found && p.txnFirst < 0
	})
}
