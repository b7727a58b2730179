package broker

import (
	"errors"
	"sync/atomic"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// Old consumers get message sets, which the broker down-converts in memory. A response reserves the
// memory for all its conversions once; after the reply, its size is charged to the connection
// instead. While unread responses fill their memory pool, only small responses are converted.
// Larger ones are sent without records, and the client fetches again.

const (
	// lastDownConvertedVersion is the last Fetch version that needs down-conversion.
	lastDownConvertedVersion = 3
	// smallConversionBytes is the size up to which a response's batches are down-converted even
	// while memory is short.
	smallConversionBytes = 32 << 10
	// typicalRecordBytes is the largest record that the initial reservation of a conversion covers.
	typicalRecordBytes = 1 << 20
	// codecBytes covers a decoder and an encoder. A Snappy block needs up to snappyRatio times its size.
	codecBytes  = 6 << 20
	snappyRatio = 22
)

// conversionMemoryGauge counts the bytes that down-conversions have reserved, for a metric.
type conversionMemoryGauge struct{ held atomic.Int64 }

func newConversions() *conversionMemoryGauge { return &conversionMemoryGauge{} }

// conversionReservation is the memory that one response has reserved for down-conversion.
type conversionReservation struct {
	reservation   memory.Reservation
	reservedBytes int
	raw           int // bytes of batches that the reservation covers; 0: nothing may be converted
	recordBytes   int // the largest record that the reservation covers
}

// maxInMemoryResponseBytes bounds the converted or archived records of a response, so that several
// responses fit in the memory pool.
func maxInMemoryResponseBytes(b *memory.Budget) int {
	return int(min(b.Clients.Responses.Size()/8, 8<<20))
}

// beginConversion waits until memory is reserved for a down-conversion. raw is the size of the
// batches to convert, and recordBytes the size of the largest record that is expected.
func (f *fetch) beginConversion(raw, recordBytes int) {
	f.endConversion()
	budget := f.call.MemoryBudget()
	short := func() bool { return raw > smallConversionBytes && budget.Clients.Responses.Full() }
	if short() {
		return
	}
	need := raw + 2*max(raw, f.maxBytes) + 3*recordBytes + max(codecBytes, snappyRatio*min(raw, typicalRecordBytes))
	reservation, err := budget.Reading.ReserveWeighted(f.call.Ctx(), need, raw)
	if err != nil || short() {
		reservation.Release()
		return
	}
	f.converting = conversionReservation{reservation: reservation, reservedBytes: need, raw: raw, recordBytes: recordBytes}
	f.api.converting.held.Add(int64(need))
}

func (f *fetch) endConversion() {
	f.api.converting.held.Add(-int64(f.converting.reservedBytes))
	f.converting.reservation.Release()
	f.converting = conversionReservation{}
}

// convert builds a message set for a request of version 0 to 3, and releases the slice. It returns
// nil if memory is short.
//
// A message set cannot express that a range of offsets has no records. After a slice that holds
// only transaction markers, or batches that compaction has emptied, the client would fetch the same
// offset indefinitely. So convert keeps reading until it has a record.
func (f *fetch) convert(it *fetchItem, slice *commitlog.Slice) ([]byte, error) {
	for {
		set, next, err := f.convertSlice(it, slice)
		slice.Release()
		if len(set) > 0 || err != nil || next <= it.from || f.call.Ctx().Err() != nil {
			return set, err
		}
		it.from = next
		it.res, err = it.part.Read(replica.ReadRequest{
			From: next, MaxBytes: min(f.maxBytes, int(it.maxBytes)), WholeFirst: f.firstBatchMayExceedLimit(it),
			CurrentEpoch: -1, FetchedEpoch: -1, Reader: f.call.Conn().ID,
		})
		if err != nil || it.res.Slice.Len() == 0 {
			return nil, err
		}
		*slice, it.res.Slice = it.res.Slice, commitlog.Slice{}
		f.api.quotas.chargeFetchedBytes(f.call, slice.Len())
		if slice.Len() > f.converting.raw && f.out.convertedBytes == 0 { // never wait for memory while holding message sets
			f.beginConversion(slice.Len(), typicalRecordBytes)
		}
	}
}

// convertSlice converts one slice of the log, and reserves more memory if a large record needs it.
// next has the same meaning as in batch.DownConvert.
func (f *fetch) convertSlice(it *fetchItem, slice *commitlog.Slice) (set []byte, next int64, err error) {
	set, next, err = f.convertWithinReservation(it, slice)
	largest := max(f.call.MemoryBudget().RecordBytes, it.part.BatchRules().MaxBytes)
	if _, large := errors.AsType[*batch.TooLargeError](err); !large || f.converting.recordBytes >= largest {
		return set, next, err
	}
	if f.out.convertedBytes > 0 { // never wait for memory while holding message sets
		return nil, it.from, nil
	}
	f.beginConversion(f.converting.raw, largest)
	return f.convertWithinReservation(it, slice)
}

// convertWithinReservation converts a slice within the memory that is already reserved. It keeps to
// the client's size limits, except for the first batch. The topic's decompression limit also
// applies.
func (f *fetch) convertWithinReservation(it *fetchItem, slice *commitlog.Slice) (set []byte, next int64, err error) {
	if slice.Len() > f.converting.raw || f.out.convertedBytes > 0 && f.out.convertedBytes >= f.maxBytes {
		return nil, it.from, nil
	}
	batches, err := slice.Append(make([]byte, 0, slice.Len()))
	if err != nil {
		return nil, it.from, err
	}
	magic := int8(1)
	if f.version < 2 {
		magic = 0
	}
	f.api.metrics.fetchConverted(magic)
	set, next, err = batch.DownConvert(nil, batches, magic, batch.DownConvertOptions{
		From: it.from, MaxBytes: max(1, min(f.maxBytes-f.out.convertedBytes, int(it.maxBytes))),
		WholeFirst: f.firstBatchMayExceedLimit(it), MaxRecordBytes: f.converting.recordBytes,
	})
	f.out.convertedBytes += len(set)
	return set, next, err
}

// firstBatchMayExceedLimit reports whether a partition's first batch may exceed the size limits of
// the fetch.
func (f *fetch) firstBatchMayExceedLimit(it *fetchItem) bool {
	return f.version == 3 || f.out.convertedBytes == 0 && f.oldClientExceedsBrokerLimit(it)
}

// oldClientExceedsBrokerLimit reports whether a client below Fetch version 3 accepts more bytes
// than the broker sends in one response. Such a client gets its first batch whole, as newer clients
// do. Otherwise it could never get past a large batch.
func (f *fetch) oldClientExceedsBrokerLimit(it *fetchItem) bool {
	return f.version < 3 && !f.throttled && int(it.maxBytes) > f.maxBytes
}
