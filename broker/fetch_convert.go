package broker

import (
	"io"
	"runtime"
	"sync/atomic"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// maxConverting bounds the bytes that all down-conversions hold: the batches read, and the message sets until they are sent.
const maxConverting = 64 << 20

// conversions enforces maxConverting. A single conversion may exceed it, so that a large batch can still be served. It also
// limits concurrency, so that old clients cannot occupy every CPU.
type conversions struct {
	held  atomic.Int64
	turns chan struct{} // semaphore: one token per running conversion
}

func newConversions() *conversions {
	return &conversions{turns: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)-1))}
}

// begin waits for a slot, which a conversion holds for tens of milliseconds. end releases it.
func (c *conversions) begin() { c.turns <- struct{}{} }
func (c *conversions) end()   { <-c.turns }

func (c *conversions) reserve(bytes int) bool {
	n := int64(bytes)
	if held := c.held.Add(n); held > maxConverting && held != n {
		c.held.Add(-n)
		return false
	}
	return true
}

func (c *conversions) release(bytes int) { c.held.Add(-int64(bytes)) }

// messageSet is a down-converted part of a response. It releases its memory reservation once the response is sent.
type messageSet struct {
	set  []byte
	from *conversions
}

func (m *messageSet) Len() int { return len(m.set) }

func (m *messageSet) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(m.set)
	return int64(n), err
}

func (m *messageSet) Append(dst []byte) ([]byte, error) { return append(dst, m.set...), nil }

func (m *messageSet) Release() { m.from.release(len(m.set)) }

// lastConverted is the last Fetch version that needs down-conversion.
const lastConverted = 3

// convert builds a message set for a request of version 0 to 3. It returns nil if memory is short, and the client retries.
// The client's limits bound the size, except for the first batch in version 3. The topic's decompression limit also applies.
func (f *fetch) convert(it *fetchItem, slice *commitlog.Slice) (*messageSet, error) {
	c := f.api.converting
	raw := slice.Len()
	if !c.reserve(raw) {
		return nil, nil
	}
	defer c.release(raw)
	batches, err := slice.Append(make([]byte, 0, raw))
	if err != nil {
		return nil, err
	}
	magic := int8(1)
	if f.version < 2 {
		magic = 0
	}
	f.api.metrics.fetchConverted(magic)
	set, err := batch.DownConvert(nil, batches, magic, batch.DownOptions{
		From: it.from, MaxBytes: max(1, min(f.maxBytes-f.out.spent, int(it.maxBytes))), WholeFirst: f.version == 3,
		MaxDecompressedBytes: it.part.Rules().MaxDecompressedBytes,
	})
	if err != nil || !c.reserve(len(set)) {
		return nil, err
	}
	f.out.spent += len(set)
	return &messageSet{set: set, from: c}, nil
}
