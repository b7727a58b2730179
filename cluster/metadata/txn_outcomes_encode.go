package metadata

import (
	"fmt"
	"hash/crc32"

	"google.golang.org/protobuf/proto"
)

// UnsyncedTxns is stored in the end record of a snapshot, with its own CRC.

// maxUnsyncedTxnsBytes keeps the end record below maxRecordBytes. Transactional ids that do not fit are
// left out.
const maxUnsyncedTxnsBytes = maxRecordBytes / 2

// encodeInto adds l to the end record of a snapshot.
func (l UnsyncedTxns) encodeInto(end *PbEnd) error {
	for k := range l.All() {
		p := &PbKept{Id: k.ID}
		if k.prepared.Revision != 0 {
			p.Prepared = decisionToProto(k.prepared)
		}
		for _, in := range k.Partitions {
			out := &PbKeptPartition{Topic: in.At.Topic[:], Partition: in.At.Partition}
			for _, d := range in.Decisions {
				out.Decisions = append(out.Decisions, decisionToProto(d))
			}
			p.Partitions = append(p.Partitions, out)
		}
		// Concatenated protobuf messages decode as one message with all their ids.
		b, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(end.Ledger, &PbLedger{Ids: []*PbKept{p}})
		if err != nil {
			return err
		}
		if len(b) > maxUnsyncedTxnsBytes {
			break
		}
		end.Ledger = b
	}
	end.LedgerCrc = unsyncedTxnsCRC(end.Ledger)
	return nil
}

func unsyncedTxnsCRC(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

func decisionToProto(d TxnDecision) *PbDecision {
	return &PbDecision{
		ProducerId: d.ProducerID, FirstEpoch: int32(d.FirstEpoch), Epoch: int32(d.Epoch), Bumped: d.EpochBumped,
		Outcome: int32(d.Outcome), Revision: d.Revision, DecidedMs: d.DecidedMillis,
	}
}

// decodeUnsyncedTxns reads the UnsyncedTxns in the end record of a snapshot. The result is empty
// for a snapshot that an older release wrote.
func decodeUnsyncedTxns(end *PbEnd) (UnsyncedTxns, error) {
	l, all := UnsyncedTxns{}, &PbLedger{}
	if crc := unsyncedTxnsCRC(end.GetLedger()); crc != end.GetLedgerCrc() {
		return l, &CorruptError{fmt.Sprintf("the CRC of the saved transaction outcomes is %08x, expected %08x",
			crc, end.GetLedgerCrc())}
	}
	if err := proto.Unmarshal(end.GetLedger(), all); err != nil {
		return l, &CorruptError{"cannot decode the saved transaction outcomes: " + err.Error()}
	}
	var e epochDecoder
	for _, p := range all.GetIds() {
		k := UnsyncedTxnOutcomes{ID: p.GetId(), prepared: decisionFromProto(p.GetPrepared(), &e)}
		for _, in := range p.GetPartitions() {
			topic, err := idFromProto(in.GetTopic())
			if err != nil {
				return l, err
			}
			out := PartitionTxnOutcomes{At: TxnPartition{topic, in.GetPartition()}}
			for _, d := range in.GetDecisions() {
				out.Decisions = append(out.Decisions, decisionFromProto(d, &e))
			}
			if len(out.Decisions) > 0 {
				k.Partitions = append(k.Partitions, out)
			}
		}
		l = l.put(k)
	}
	return l, e.err
}

func decisionFromProto(p *PbDecision, e *epochDecoder) TxnDecision {
	return TxnDecision{
		ProducerID: p.GetProducerId(), FirstEpoch: e.get(p.GetFirstEpoch()), Epoch: e.get(p.GetEpoch()),
		EpochBumped: p.GetBumped(), Outcome: TxnOutcome(p.GetOutcome()), Revision: p.GetRevision(), DecidedMillis: p.GetDecidedMs(),
	}
}
