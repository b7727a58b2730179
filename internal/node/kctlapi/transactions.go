package kctlapi

import (
	"context"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// hangingTransactions searches the partitions that this broker leads. A client could do that with
// Kafka's requests, but it would need Read on every topic, and a transactional id that its ACLs hide
// would seem unknown. searched is false if this broker could not get current metadata.
func (h *Handlers) hangingTransactions(ctx context.Context) (found []kctlmsg.OpenTxn, searched bool) {
	open := h.openTransactions()
	if found = filterHanging(h.o.Quorum.Image(), open); len(found) == 0 {
		return nil, true
	}
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	if h.o.Quorum.Barrier(ctx) != nil { // the image may be missing a transaction that has just begun
		return nil, false
	}
	found = filterHanging(h.o.Quorum.Image(), found)
	return health.StillHangingTxns(h.openTransactions(), found), true // without those that ended meanwhile
}

func (h *Handlers) openTransactions() (open []kctlmsg.OpenTxn) {
	for t := range h.o.Set.Image().Topics() {
		for i := range t.Partitions {
			if t.Partitions[i].Leader != h.o.ID || t.Partitions[i].Ingest.SourceOwnsLog() {
				continue // the transactions in a mirror topic belong to its source
			}
			p, err := h.o.Set.ByID(t.ID, int32(i))
			if err != nil {
				continue // it is offline, which is reported as such
			}
			if ends, err := p.OffsetBounds(-1); err != nil || ends.Stable >= ends.HighWatermark {
				continue // nothing is held back; Producers would load the log and wait for its writer
			}
			producers, _ := p.Producers() // none if the leadership has just moved
			for _, s := range producers {
				if s.TxnFirst >= 0 {
					open = append(open, kctlmsg.OpenTxn{
						Topic: t.Name, Partition: int32(i), ProducerID: s.ID, Epoch: s.Epoch, Start: s.TxnFirst,
					})
				}
			}
		}
	}
	return open
}

// filterHanging returns those of the open transactions that are hanging according to the metadata
// image.
func filterHanging(im *metadata.Image, open []kctlmsg.OpenTxn) []kctlmsg.OpenTxn {
	return slices.DeleteFunc(health.WithCoordinatorState(im, open), func(t kctlmsg.OpenTxn) bool { return !health.IsHangingTxn(t) })
}
