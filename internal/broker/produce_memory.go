package broker

import (
	"errors"

	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol/batch"
)

// A small batch can decompress to gigabytes, and its header does not reveal that. While the
// validation memory pool is busy, a small batch is therefore first validated in a separate pool,
// with a low decompression limit. If it fails there, it queues with the large batches and is
// validated again.
const (
	smallBatchBytes        = 64 << 10
	smallDecompressedBytes = 1 << 20
)

// admitFunc is batch.ValidateProduced or batch.ValidateProducedLegacy.
type admitFunc func([]byte, *batch.ValidationRules) (batch.Validated, error)

// validateWithinBudget validates records once the budget has room for their decoder. If it makes a
// new batch, p.rebuilt holds the memory reservation for that batch.
func (p *produce) validateWithinBudget(records []byte, admit admitFunc) (batch.Validated, error) {
	budget := p.call.MemoryBudget()
	p.rules.MaxRecordBytes = max(budget.RecordBytes, p.rules.MaxBytes)
	need := batch.ValidationMemory(records, &p.rules)
	if need == 0 {
		return admit(records, &p.rules)
	}
	var ok bool
	if p.rebuilt, ok = budget.Validation.TryReserve(need); ok {
		return p.validateInReservedMemory(records, admit)
	}
	p.wakes.WakeAll() // the request's earlier batches need not wait
	if len(records) <= smallBatchBytes {
		p.rules.MaxDecompressedBytes = smallDecompressedBytes
		a, err := p.waitForMemoryAndValidate(budget.SmallValidation, records, admit)
		p.rules.MaxDecompressedBytes = 0
		if _, invalid := errors.AsType[*batch.InvalidError](err); !invalid {
			return a, err
		}
	}
	return p.waitForMemoryAndValidate(budget.Validation, records, admit)
}

func (p *produce) waitForMemoryAndValidate(
	pool *memory.Pool, records []byte, admit admitFunc,
) (a batch.Validated, err error) {
	if p.rebuilt, err = pool.ReserveWeighted(p.call.Ctx(), batch.ValidationMemory(records, &p.rules), len(records)); err != nil {
		return a, errTimedOut // the connection or the broker has ended; a client may retry
	}
	return p.validateInReservedMemory(records, admit)
}

// validateInReservedMemory validates records within reserved memory. It releases the decoder's
// memory before the append, which may wait.
func (p *produce) validateInReservedMemory(records []byte, admit admitFunc) (batch.Validated, error) {
	a, err := admit(records, &p.rules)
	if a.Rebuilt {
		p.rebuilt.Shrink(cap(a.Batch))
	} else {
		p.rebuilt.Release()
	}
	return a, err
}
