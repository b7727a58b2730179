package replica

import (
	"fmt"
	"time"

	"github.com/karstlog/karst/internal/util/taskhealth"
)

// Lost or corrupt records are the result of a past event, and must not block a rolling restart.
// They make the cluster unhealthy only while a consumer keeps asking for them. That state ends
// immediately when the records are served again or deleted, and otherwise soon after the consumer
// has moved on.

// stuckExpiry is longer than the 5 s that clients back off at most after a failed fetch.
const stuckExpiry = 10 * time.Second

// stuckReaders is the taskhealth.Owner of a partition's reads of lost records.
type stuckReaders struct{ p *Partition }

func (s stuckReaders) MirroringEnded() bool {
	return s.p.IsRemoved() || s.p.log.Start() > s.p.diagnostics.stuckAt.Load()
}

// reportLostRead records that a read at an offset has encountered lost records. With a nil error,
// it records that the offset is readable again.
func (p *Partition) reportLostRead(offset int64, err error) {
	if err != nil {
		p.diagnostics.stuckAt.Store(offset)
		err = fmt.Errorf("offset %d: %w", offset, err)
	} else if p.diagnostics.stuckAt.Load() != offset {
		return
	}
	p.env.failures.Report(taskhealth.Task{
		Kind: taskhealth.KindLostRecords, Topic: p.Topic(), Partition: p.index, Owner: stuckReaders{p},
		Grace: taskhealth.FailoverGrace, Expiry: stuckExpiry,
	}, err)
}
