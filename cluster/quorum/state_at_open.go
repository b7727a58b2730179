package quorum

import "github.com/karstlog/karst/internal/util/uuid"

// StateAtOpen is what a server's directory held when it was opened. A leader soon brings an older copy
// of the directory up to date, and then only this shows that it was one.
type StateAtOpen struct {
	LastIndex    uint64
	Incarnations []uuid.UUID // this broker's incarnations in the snapshot and the entries after it
}

// StateAtOpen returns what Open has found.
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
