package kafkaimport

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/node/kafkaimport/kraft"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

const (
	txnTopic         = "__transaction_state"
	maxTxnBatchBytes = 128 << 20
	// txnDead is Kafka's state of a transactional id that is being removed. The lower states have
	// the same numbers in Kafka and Karst.
	txnDead = 6
)

// kafkaTxn is the last record of a transactional id in __transaction_state.
type kafkaTxn struct {
	metadata.Txn
	partitions []files.TopicPartition // of a transaction that is open or decided
	// recordEpoch is the epoch of the transaction's records. A decision may have raised Epoch above it.
	recordEpoch int16
}

// txnLog is one partition of __transaction_state.
type txnLog struct {
	txns []kafkaTxn // by id

	// The next batch belongs at this position of this segment, with this offset and leader epoch.
	segment     string
	pos, offset int64
	epoch       int32
}

// readTxnLog replays a partition. Unless Kafka stopped cleanly, it may end inside a batch.
func readTxnLog(fsys vfs.FS, dir string, clean bool) (*txnLog, error) {
	bases, err := inspect.ListBaseOffsets(fsys, dir, files.SuffixLog)
	if err != nil {
		return nil, err
	}
	l, byID := &txnLog{}, map[string]kafkaTxn{}
	records := batch.NewReader(maxTxnBatchBytes)
	defer records.Close()
	for i, base := range bases {
		l.segment, l.pos, l.offset = files.SegmentPath(dir, base, files.SuffixLog), 0, base
		err := commitlog.WalkSegmentFile(fsys, l.segment, base, func(pos int64, b batch.Batch, bad error) error {
			switch {
			case b == nil && !clean && i == len(bases)-1:
				return nil
			case bad != nil:
				return bad
			}
			l.pos, l.offset, l.epoch = pos+int64(len(b)), b.NextOffset(), b.LeaderEpoch()
			err := records.Reset(b)
			for err == nil && records.Next() {
				err = applyTxnRecord(byID, records.Record().Key, records.Record().Value)
			}
			return errors.Join(err, records.Err())
		})
		if err != nil {
			return nil, err
		}
	}
	l.txns = slices.SortedFunc(maps.Values(byID), func(a, b kafkaTxn) int { return strings.Compare(a.ID, b.ID) })
	return l, nil
}

// applyTxnRecord replays one record. A null value removes its transactional id.
func applyTxnRecord(byID map[string]kafkaTxn, key, value []byte) error {
	k := kbin.Reader{Src: key}
	if k.Int16() != 0 { // Kafka also skips other kinds of keys (KIP-915)
		return nil
	}
	id := k.String()
	if !k.Ok() || id == "" {
		return errors.New("a record in __transaction_state has no transactional id")
	}
	delete(byID, id)
	if value == nil {
		return nil
	}
	t, err := decodeTxn(value)
	if err != nil {
		return fmt.Errorf("transactional id %q: %w", id, err)
	}
	t.ID = id
	if t.State != txnDead {
		byID[id] = t
	}
	return nil
}

func decodeTxn(value []byte) (kafkaTxn, error) {
	const tagNextProducerID, tagVersion = 1, 2
	r := &kbin.Reader{Src: value}
	version := r.Int16()
	length, text, tags := r.ArrayLen, r.String, func(*kbin.Reader) map[uint32]*kbin.Reader { return nil }
	if version == 1 {
		length, text, tags = r.CompactArrayLen, r.CompactString, kraft.ReadTaggedFields
	}
	t := kafkaTxn{
		ProducerID: r.Int64(), Epoch: r.Int16(), TimeoutMillis: r.Int32(), State: metadata.TxnState(r.Int8()),
		LastEpoch: -1, NextProducerID: -1,
	}
	for topics := length(); topics > 0 && r.Ok(); topics-- {
		topic := text()
		for n := length(); n > 0 && r.Ok(); n-- {
			t.partitions = append(t.partitions, files.TopicPartition{Topic: topic, Partition: r.Int32()})
		}
		tags(r)
	}
	t.UpdatedMillis, t.StartedMillis, t.recordEpoch = r.Int64(), r.Int64(), t.Epoch
	tagged := tags(r)
	if next := tagged[tagNextProducerID]; next != nil && t.State.Prepared() {
		t.NextProducerID = next.Int64()
	}
	if v := tagged[tagVersion]; v != nil && v.Int16() >= 2 {
		t.Version, t.LastEpoch = 2, t.Epoch-1 // the decision raised the epoch (KIP-890)
	}
	if !t.inProgress() {
		t.partitions = nil
	}
	switch {
	case version != 0 && version != 1:
		return t, fmt.Errorf("record version %d was written by a newer Kafka version", version)
	case t.State < 0 || t.State > txnDead || t.ProducerID < 0 || t.Epoch < 0 || t.TimeoutMillis <= 0:
		return t, errors.New("the transaction's record has an invalid state, producer or timeout")
	}
	return t, r.Complete()
}

// appendTombstones appends a tombstone for each id, as Kafka does when one expires.
func (l *txnLog) appendTombstones(fsys vfs.FS, ids []string, nowMillis int64) error {
	const perBatch = 100
	var out []byte
	for chunk := range slices.Chunk(ids, perBatch) {
		w := batch.NewBuilder(batch.BuilderOptions{BaseOffset: l.offset, LeaderEpoch: l.epoch})
		for _, id := range chunk {
			key := kbin.AppendString(kbin.AppendInt16(nil, 0), id)
			if err := w.Append(batch.Record{Key: key, Timestamp: nowMillis}); err != nil {
				return err
			}
		}
		b, err := w.Build()
		if err != nil {
			return err
		}
		out, l.offset = append(out, b...), b.NextOffset()
	}
	f, err := fsys.OpenFile(l.segment, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if err = f.Truncate(l.pos); err == nil { // a torn batch or preallocated space may follow
		_, err = f.WriteAt(out, l.pos)
	}
	l.pos += int64(len(out))
	return errors.Join(err, f.Sync(), f.Close())
}
