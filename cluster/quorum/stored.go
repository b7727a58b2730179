package quorum

import "github.com/karstlog/karst/internal/uuid"

// Stored is what a server's directory held when it was opened. A leader soon brings an older copy
// of the directory up to date, and then only this shows that it was one.
type Stored struct {
	LastIndex uint64
	Runs      []uuid.UUID // this broker's incarnations in the snapshot and the entries after it
}

// Stored returns what Open has found.
func (q *Quorum) Stored() Stored { return q.stored }

func (q *Quorum) ownRuns() (runs []uuid.UUID) {
	if b, ok := q.Image().Broker(q.o.LocalID); ok {
		runs = append(runs, b.Incarnation)
	}
	for _, c := range q.readAhead {
		if c.broker == q.o.LocalID {
			runs = append(runs, c.run)
		}
	}
	return runs
}
