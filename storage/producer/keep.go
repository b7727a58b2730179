package producer

import (
	"cmp"
	"maps"
	"slices"
)

// KeepOnly forgets the producers that are not in known, unless they have an open transaction. known
// is ordered by id. The snapshots in the object store have no ages, so a state that is only carried
// from one to the next cannot expire producers by time. It uses KeepOnly to follow the log's own
// state instead.
func (ps *State) KeepOnly(known []Info) {
	maps.DeleteFunc(ps.byID, func(id int64, p *entry) bool {
		_, found := slices.BinarySearchFunc(known, id, func(i Info, id int64) int { return cmp.Compare(i.ID, id) })
		return !found && p.txnFirst < 0
	})
}
