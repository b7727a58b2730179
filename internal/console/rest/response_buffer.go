package rest

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/fairshare"
	"github.com/karstlog/karst/internal/util/memory"
)

const (
	// maxPageBytes leaves room for the cursor in 4 MiB.
	maxPageBytes = 4<<20 - 64<<10
	// smallPageBytes is the lowest size limit of a response's text. The memory pool can hold a text
	// of this size for every reader.
	smallPageBytes = 4 << 10
	// expansion is the factor by which decompression and JSON usually grow fetched bytes, at most.
	expansion = 4

	pageHead = `{"records":[`
)

// responseBuffer buffers the text of a response: one page of records, or a stream's next events.
type responseBuffer struct {
	memory  *memory.Budget
	readers *fairshare.Slots // the broker's reads and streams, including this one
	events  bool
	codec   *recordops.Codec // nil: records are not decoded
	left    int              // how many more records the text may take

	text        []byte
	reservation memory.Reservation // reserves the memory of text
	limit       int                // the most bytes of text while the current response is read
	count       int
	full        bool
	moved       bool // the cursor has changed
}

func (o *responseBuffer) reset() {
	o.reservation.Release()
	o.text, o.count, o.full, o.moved = nil, 0, false, false
}

// maxBytes returns how many bytes the text may have. Large texts use only the first quarter of the
// memory pool, and the limit shrinks as that quarter fills. Clients that stop reading thus still
// leave each of the others a small share.
func (o *responseBuffer) maxBytes() int {
	pool := o.memory.HTTP.Pages
	free, share := pool.Size()/4-pool.Used()+int64(cap(o.text)), pool.Size()/32/int64(o.readers.InUse())
	return int(min(max(free/2, share, smallPageBytes), maxPageBytes))
}

// reserve reserves the memory to read a fetch response of the given size. If the memory pool for
// response texts is full, it first waits on that pool while holding no memory. A waiter on that
// pool causes clients that have stopped reading to be evicted, which frees their buffered texts.
func (o *responseBuffer) reserve(ctx context.Context, size int) (memory.Reservation, error) {
	pools := o.memory.HTTP
	for {
		work, err := pools.Reading.Reserve(ctx, size+min(expansion*size, o.maxBytes()))
		if err != nil || o.count > 0 || !pools.Pages.Full() {
			o.limit = o.maxBytes()
			return work, err
		}
		work.Release()
		turn, err := pools.Pages.Reserve(ctx, smallPageBytes)
		turn.Release()
		if err != nil {
			return turn, err
		}
	}
}

// updateReservation makes the memory pool count the text's present size. A reader without records
// frees its buffer, because it may wait for a long time next.
func (o *responseBuffer) updateReservation() {
	if len(o.text) == 0 {
		o.text = nil
	}
	old := o.reservation
	o.reservation = o.memory.HTTP.Pages.ForceReserve(cap(o.text))
	old.Release()
}

// render adds the records of a fetched partition to the text, while there is room. It advances the
// position at past those records, and past transaction markers and aborted records.
func (o *responseBuffer) render(ctx context.Context, topic string, got *logread.FetchResult, at *readPosition) error {
	if size := len(got.RecordBatches); size > 0 { // growing by steps would make five times the garbage
		o.text = slices.Grow(o.text, max(0, min(size+size/4, o.limit-len(o.text))))
	}
	decoder := logread.NewDecoder(ops.TopicPartition{Topic: topic, Partition: got.Partition}, o.memory.RecordBytes)
	for b, err := range logread.Batches(got) {
		if o.full {
			break
		}
		if err == nil && !b.Control() && !b.Aborted {
			for r := range decoder.Records(b, at.offset) {
				if o.add(ctx, r) {
					*at = readPosition{r.Offset + 1, b.LeaderEpoch()}
				}
				if o.full {
					break
				}
			}
			err = decoder.Err()
		}
		if err != nil {
			return fmt.Errorf("partition %d cannot be read at offset %d: %w", got.Partition, at.offset, err)
		}
		if !o.full && b.NextOffset() > at.offset {
			*at = readPosition{b.NextOffset(), b.LeaderEpoch()}
		}
	}
	return nil
}

// add appends a record to the text if it fits, and reports whether it did. The first record always
// fits.
func (o *responseBuffer) add(ctx context.Context, r *kgo.Record) bool {
	if o.count > 0 && len(o.text)+len(r.Key)+len(r.Value) > o.limit {
		o.full = true
		return false
	}
	first, between := pageHead, ","
	if o.events {
		first, between = "data: ", "\n\ndata: "
	}
	if o.count == 0 {
		between = first
	}
	text := append(o.text, between...)
	if o.codec == nil {
		text = recordops.AppendJSON(text, r, false)
	} else {
		text = recordops.AppendDecodedJSON(text, o.codec.DecodeLazily(ctx, r))
	}
	if o.full = o.count > 0 && len(text) > o.limit; o.full {
		return false
	}
	o.text, o.count, o.left = text, o.count+1, o.left-1
	o.full = o.left == 0
	return true
}

func (o *responseBuffer) page(at cursor, more bool, warningMember string) []byte {
	if o.count == 0 {
		o.text = []byte(pageHead)
	}
	o.text = fmt.Appendf(o.text, "],\"cursor\":%q,\"more\":%t%s}\n", at, more, warningMember)
	o.updateReservation()
	return o.text
}

// event finishes the text of a stream's events, and gives the last event the cursor as its id. The
// text is empty if the cursor has not moved.
func (o *responseBuffer) event(at cursor) []byte {
	if o.count > 0 {
		o.text = append(o.text, '\n')
	}
	if o.moved {
		o.text = fmt.Appendf(o.text, "id: %s\n\n", at)
	}
	o.updateReservation()
	return o.text
}
