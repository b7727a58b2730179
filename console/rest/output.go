package rest

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/memory"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/logread"
	"github.com/karstlog/karst/ops/recordops"
)

const (
	// maxPageBytes leaves room for the cursor in 4 MiB.
	maxPageBytes = 4<<20 - 64<<10
	// smallPageBytes is the least that a reader gets. All readers together fit with it.
	smallPageBytes = 4 << 10
	// expansion is the usual most that JSON and decompression add to a fetch.
	expansion = 4

	pageHead = `{"records":[`
)

// output is the text of a page, or of a stream's next events.
type output struct {
	memory  *memory.Budget
	readers *atomic.Int64 // of the broker, with this one
	events  bool
	codec   *recordops.Codec // nil: records are not decoded
	left    int              // records that may follow

	text  []byte
	claim memory.Claim // for text
	limit int          // of text, for the response that is being read
	count int
	full  bool
	moved bool // the cursor has changed
}

func (o *output) reset() {
	o.claim.Release()
	o.text, o.count, o.full, o.moved = nil, 0, false, false
}

// room is how long the text may get. Large texts come only out of the first quarter of the pool,
// and shrink as that fills. Clients that stop reading thus leave each of the others a small share.
func (o *output) room() int {
	pool := o.memory.HTTP.Pages
	free, share := pool.Size()/4-pool.Used()+int64(cap(o.text)), pool.Size()/32/o.readers.Load()
	return int(min(max(free/2, share, smallPageBytes), maxPageBytes))
}

// reserve claims the memory to read a response of some size. If the pool of texts is full, it first
// waits without any claim, which makes slow clients give way.
func (o *output) reserve(ctx context.Context, size int) (memory.Claim, error) {
	pools := o.memory.HTTP
	for {
		work, err := pools.Reading.Wait(ctx, size+min(expansion*size, o.room()))
		if err != nil || o.count > 0 || !pools.Pages.Full() {
			o.limit = o.room()
			return work, err
		}
		work.Release()
		turn, err := pools.Pages.Wait(ctx, smallPageBytes)
		turn.Release()
		if err != nil {
			return turn, err
		}
	}
}

// updateClaim counts the text. A reader without records holds nothing, because it may wait next.
func (o *output) updateClaim() {
	if len(o.text) == 0 {
		o.text = nil
	}
	old := o.claim
	o.claim = o.memory.HTTP.Pages.Force(cap(o.text))
	old.Release()
}

// render adds the records of a fetched partition while there is room. It moves at past them, and
// past markers and aborted records.
func (o *output) render(ctx context.Context, topic string, got *logread.Fetched, at *readPosition) error {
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

// add reports whether the record fits. The first one always does.
func (o *output) add(ctx context.Context, r *kgo.Record) bool {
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
		text = recordops.AppendDecodedJSON(text, o.codec.View(ctx, r))
	}
	if o.full = o.count > 0 && len(text) > o.limit; o.full {
		return false
	}
	o.text, o.count, o.left = text, o.count+1, o.left-1
	o.full = o.left == 0
	return true
}

func (o *output) page(at cursor, more bool) []byte {
	if o.count == 0 {
		o.text = []byte(pageHead)
	}
	o.text = fmt.Appendf(o.text, "],\"cursor\":%q,\"more\":%t}\n", at, more)
	o.updateClaim()
	return o.text
}

// event ends the events with the cursor as their id. It is empty if the cursor has not moved.
func (o *output) event(at cursor) []byte {
	if o.count > 0 {
		o.text = append(o.text, '\n')
	}
	if o.moved {
		o.text = fmt.Appendf(o.text, "id: %s\n\n", at)
	}
	o.updateClaim()
	return o.text
}
