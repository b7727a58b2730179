package batch

import "slices"

// AbortFilter finds the batches of aborted transactions in the response to one read_committed
// fetch, by the rule of Kafka's consumer (KIP-98).
//
// The response lists only the producer and the first offset of each aborted transaction. All of
// that producer's transactional batches from there on are aborted, up to its next abort marker. So
// the filter must see every batch of the response, in order, also those that the caller skips. No
// other control batch ends the transaction; ParseControl says why an emptied marker does not.
//
// The zero value knows no aborted transaction.
type AbortFilter struct {
	// firstOffsets has, by producer id, the sorted first offsets of the aborted transactions whose
	// marker the filter has not seen yet.
	firstOffsets map[int64][]int64
}

// Add notes an aborted transaction that the response lists. The order does not matter.
func (f *AbortFilter) Add(producerID, firstOffset int64) {
	if f.firstOffsets == nil {
		f.firstOffsets = map[int64][]int64{}
	}
	offsets := f.firstOffsets[producerID]
	i, _ := slices.BinarySearch(offsets, firstOffset)
	f.firstOffsets[producerID] = slices.Insert(offsets, i, firstOffset)
}

// Aborted takes the next batch of the response, and reports whether it belongs to an aborted
// transaction. The abort marker belongs to its transaction.
func (f *AbortFilter) Aborted(b Batch) bool {
	offsets := f.firstOffsets[b.ProducerID()]
	begun, _ := slices.BinarySearch(offsets, b.NextOffset())
	if begun == 0 || !b.Transactional() {
		return false
	}
	if kind, _, err := ParseControl(b); err == nil && kind == ControlAbort {
		f.firstOffsets[b.ProducerID()] = offsets[begun:]
	}
	return true
}
