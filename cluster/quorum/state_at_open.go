package quorum

import "github.com/karstlog/karst/internal/util/uuid"

// StateAtOpen describes what a server's directory held when it was opened. If the directory was
// restored from an older copy, a leader soon brings it up to date, and this is then the only
// evidence of the restore.
type StateAtOpen struct {
	LastIndex    uint64
	Incarnations []uuid.UUID // this broker's incarnations in the snapshot and the entries after it
}

// StateAtOpen returns what Open found in the directory.
func (q *Quorum) StateAtOpen() StateAtOpen { return q.stateAtOpen }

func (q *Quorum) ownIncarnations() (incarnations []uuid.UUID) {
	if b, ok := q.Image().Broker(q.o.LocalID); ok {
		incarnations = append(incarnations, b.Incarnation)
	}
	for _, c := range q.readAhead {
		if c.broker == q.o.LocalID {
			incarnations = append(incarnations, c.incarnation)
		}
	}
	return incarnations
}
