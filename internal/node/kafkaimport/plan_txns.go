package kafkaimport

import (
	"fmt"
	"math"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/storage/inspect"
)

// planTxns imports Kafka's transactional ids. Karst's coordinator then completes the transactions
// whose outcome is decided. An open transaction continues until its producer ends it or is fenced,
// or until it times out.
//
// An outdated decision would end a later transaction of the same producer, so only logs that were
// in sync and can be read completely are used.
func (p *Plan) planTxns() error {
	if p.history == karstLast {
		return nil
	}
	for _, l := range p.logs {
		if l.Topic != txnTopic || !l.inSync {
			continue
		}
		state, err := readTxnLog(p.o.FS, l.path, l.end >= 0)
		if err != nil {
			p.noteLoss("cannot read the transactions in %s: %v", l, err)
			continue
		}
		p.txns = append(p.txns, state.txns...)
	}
	var open, decided []string
	for _, t := range p.txns {
		limit := p.o.Config.Transactions.MaxTimeout.Milliseconds()
		switch {
		case t.State.Prepared():
			decided = append(decided, t.ID)
		case t.State != metadata.TxnOngoing:
		case int64(t.TimeoutMillis) > limit && !t.overdue(p.o.Wall().UnixMilli()):
			p.noteLoss("the open transaction of %s has a timeout of %d ms, but Karst would abort it after %d ms; "+
				"increase transaction.max.timeout.ms", t.ID, t.TimeoutMillis, limit)
		default:
			open = append(open, t.ID)
		}
	}
	if len(decided) > 0 {
		p.note("these transactions will be completed with the outcome that Kafka recorded: %s", joinNames(decided))
	}
	if len(open) > 0 {
		p.note("these transactions are open, and will be aborted unless their producers complete them before they "+
			"time out: %s", joinNames(open))
	}
	return nil
}

// planProducers finds the highest producer id, and the open transactions that no coordinator knows.
func (p *Plan) planProducers() error {
	busy := map[int64]*kafkaTxn{}
	for i, t := range p.txns {
		p.nextProducerID = raiseAboveIDs(p.nextProducerID, t.ProducerID, t.NextProducerID)
		if t.inProgress() {
			busy[t.ProducerID] = &p.txns[i]
		}
	}
	for _, l := range p.logs {
		if metadata.IsKafkaOnlyInternal(l.Topic) {
			continue
		}
		producers, err := inspect.ReadProducers(p.o.FS, l.path, l.end)
		if err != nil {
			return fmt.Errorf("cannot read the producer state of %s: %w", l, err)
		}
		for _, info := range producers {
			p.nextProducerID = raiseAboveIDs(p.nextProducerID, info.ID)
			switch t := busy[info.ID]; {
			case info.TxnFirst < 0:
			case t != nil && slices.Contains(t.partitions, l.TopicPartition) && t.State.Prepared():
				t.recordEpoch = min(t.recordEpoch, info.Epoch)
			case t == nil || !slices.Contains(t.partitions, l.TopicPartition) || info.Epoch < t.Epoch:
				p.note("%s has an open transaction of producer %d whose outcome is unknown. The transaction blocks "+
					"read_committed consumers; to abort it, run: kctl txn abort --topic %s --partition %d "+
					"--start-offset %d",
					l, info.ID, humanize.ShellQuote(l.Topic), l.Partition, info.TxnFirst)
			}
		}
	}
	return nil
}

// maxProducerIDJump limits how far one producer id found in a log may advance the counter. A client
// can write any id into a batch, and the counter advances by only a million per command. The
// counter will never reach an id that is further away, so such an id is ignored.
const maxProducerIDJump = 100_000_000_000

// raiseAboveIDs returns next, raised above each of the ids that is within maxProducerIDJump of it.
func raiseAboveIDs(next int64, ids ...int64) int64 {
	for _, id := range ids {
		if id >= next && id-next < maxProducerIDJump {
			next = id + 1
		}
	}
	return next
}

func (t kafkaTxn) inProgress() bool { return t.State == metadata.TxnOngoing || t.State.Prepared() }

func (t kafkaTxn) overdue(nowMillis int64) bool {
	return t.State == metadata.TxnOngoing && t.StartedMillis+int64(t.TimeoutMillis) < nowMillis
}

// nextCommand returns the next command that moves the transactional id in the metadata image toward
// the state t, or nil once it has that state. Each command needs the revision that the previous one
// produced, so they are proposed one after another.
func (t kafkaTxn) nextCommand(im *metadata.Image, nowMillis int64) metadata.Command {
	if t.overdue(nowMillis) && t.Epoch < math.MaxInt16 { // Kafka would abort it at startup
		t.State, t.LastEpoch, t.Epoch, t.UpdatedMillis = metadata.TxnPrepareAbort, t.Epoch, t.Epoch+1, nowMillis
	}
	have, ok := im.Txn(t.ID)
	switch {
	case !ok:
		return metadata.InitTxn{
			ID: t.ID, ProducerID: t.ProducerID, Epoch: t.recordEpoch, LastEpoch: -1, PreviousProducerID: -1,
			TimeoutMillis: t.TimeoutMillis, NowMillis: t.UpdatedMillis,
		}
	case have.State == t.State:
	case have.State == metadata.TxnEmpty:
		add := metadata.AddToTxn{ID: t.ID, Revision: have.Revision, Version: t.Version, NowMillis: t.StartedMillis}
		for _, tp := range t.partitions {
			if topic, ok := im.Topic(tp.Topic); ok && int(tp.Partition) < len(topic.Partitions) {
				add.Partitions = append(add.Partitions, metadata.TxnPartition{Topic: topic.ID, Partition: tp.Partition})
			}
		}
		return add
	case have.State == metadata.TxnOngoing:
		return metadata.PrepareTxn{
			ID: t.ID, Revision: have.Revision, Epoch: t.Epoch, LastEpoch: t.LastEpoch, NextProducerID: t.NextProducerID,
			Commit: t.State == metadata.TxnPrepareCommit || t.State == metadata.TxnCompleteCommit, NowMillis: t.UpdatedMillis,
		}
	case have.State.Prepared() && !t.inProgress(): // the producer may still retry its EndTxn
		return metadata.CompleteTxn{ID: t.ID, Revision: have.Revision, NowMillis: t.UpdatedMillis}
	}
	return nil
}
