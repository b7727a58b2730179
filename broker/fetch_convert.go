package broker

import (
	"errors"
	"sync/atomic"

	"github.com/karstlog/karst/internal/memory"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// Old consumers get message sets, which are made in memory. A response claims the memory for its
// conversions once, and is charged to its connection from the reply on. While unread responses fill
// their pool, only small ones are converted: the others have no records, and the client asks again.

const (
	// lastConverted is the last Fetch version that needs down-conversion.
	lastConverted = 3
	// smallConversionBytes of batches are converted even while memory is short.
	smallConversionBytes = 32 << 10
	// usualRecordBytes is the largest record that a conversion expects at first.
	usualRecordBytes = 1 << 20
	// codecBytes covers a decoder and an encoder. A Snappy block needs up to snappyRatio times its size.
	codecBytes  = 6 << 20
	snappyRatio = 22
)

// conversions counts the bytes that down-conversions have claimed, for a metric.
type conversions struct{ held atomic.Int64 }

func newConversions() *conversions { return &conversions{} }

// conversion is the memory of one response.
type conversion struct {
	claim       memory.Claim
	claimed     int
	raw         int // bytes of batches
	recordBytes int // the largest record that the claim covers; 0: nothing may be converted
}

// bytesInMemory bounds the converted or archived records of a response, so that several fit.
func bytesInMemory(b *memory.Budget) int { return int(min(b.Clients.Responses.Size()/8, 8<<20)) }

// beginConversion waits for the memory to convert raw bytes of batches with records up to a size.
func (f *fetch) beginConversion(raw, recordBytes int) {
	f.endConversion()
	budget := f.call.Memory()
	short := func() bool { return raw > smallConversionBytes && budget.Clients.Responses.Full() }
	if short() {
		return
	}
	need := raw + 2*max(raw, f.maxBytes) + 3*recordBytes + max(codecBytes, snappyRatio*min(raw, usualRecordBytes))
	claim, err := budget.Reading.WaitToWork(f.call.Ctx(), need, raw)
	if err != nil || short() {
		claim.Release()
		return
	}
	f.converting = conversion{claim: claim, claimed: need, raw: raw, recordBytes: recordBytes}
	f.api.converting.held.Add(int64(need))
}

func (f *fetch) endConversion() {
	f.api.converting.held.Add(-int64(f.converting.claimed))
	f.converting.claim.Release()
	f.converting = conversion{}
}

// convert builds a message set for a request of version 0 to 3. It returns nil if memory is short.
func (f *fetch) convert(it *fetchItem, slice *commitlog.Slice) ([]byte, error) {
	set, err := f.convertClaimed(it, slice)
	largest := max(f.call.Memory().RecordBytes, it.part.Rules().MaxBytes)
	if _, large := errors.AsType[*batch.TooLargeError](err); !large || f.converting.recordBytes >= largest {
		return set, err
	}
	if f.out.spent > 0 { // it must not wait while it holds message sets
		return nil, nil
	}
	f.beginConversion(f.converting.raw, largest)
	return f.convertClaimed(it, slice)
}

// convertClaimed keeps to the client's limits, except for the first batch. The topic's decompression limit also applies.
func (f *fetch) convertClaimed(it *fetchItem, slice *commitlog.Slice) ([]byte, error) {
	if f.converting.recordBytes == 0 || f.out.spent > 0 && f.out.spent >= f.maxBytes {
		return nil, nil
	}
	batches, err := slice.Append(make([]byte, 0, slice.Len()))
	if err != nil {
		return nil, err
	}
	magic := int8(1)
	if f.version < 2 {
		magic = 0
	}
	f.api.metrics.fetchConverted(magic)
	set, err := batch.DownConvert(nil, batches, magic, batch.DownOptions{
		From: it.from, MaxBytes: max(1, min(f.maxBytes-f.out.spent, int(it.maxBytes))),
		WholeFirst:           f.version == 3 || f.out.spent == 0 && f.wantsMore(it),
		MaxDecompressedBytes: it.part.Rules().MaxDecompressedBytes, MaxRecordBytes: f.converting.recordBytes,
	})
	f.out.spent += len(set)
	return set, err
}

// wantsMore reports whether a client below version 3 allows more than the broker gives in one response. It gets the first
// batch whole like a newer one, or it would be stuck there.
func (f *fetch) wantsMore(it *fetchItem) bool {
	return f.version < 3 && !f.throttled && int(it.maxBytes) > f.maxBytes
}
