package commitlog

import "github.com/karstlog/karst/protocol/batch"

// recordKey is what compaction needs to know of a record.
type recordKey struct {
	hash      [2]uint64
	offset    int64
	hasKey    bool
	tombstone bool
}

// keyReader reads some records ahead of its caller, so that their slots are prefetched together.
type keyReader struct{ ahead [64]recordKey }

// read visits the records of b with their indexes, until visit fails. keys is the map in which the
// caller will look them up. If it is nil, the records have no hashes.
func (k *keyReader) read(b batch.Batch, keys *keyMap, visit func(int, *recordKey) error) error {
	r := batch.NewReader(maxDecompressedBytes)
	defer r.Close()
	if err := r.Reset(b); err != nil {
		return err
	}
	for first := 0; ; first += len(k.ahead) {
		n := 0
		for ; n < len(k.ahead) && r.NextWithin(batch.WholeRecordBytes); n++ {
			rec := r.Record()
			k.ahead[n] = recordKey{offset: rec.Offset, hasKey: rec.Key != nil, tombstone: rec.Value == nil}
			if keys != nil {
				k.ahead[n].hash = hashKey(rec.Key)
			}
		}
		if keys != nil {
			keys.prefetch(k.ahead[:n])
		}
		for i := range n {
			if err := visit(first+i, &k.ahead[i]); err != nil {
				return err
			}
		}
		if n < len(k.ahead) {
			return r.Err()
		}
	}
}
