package replica

import (
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// Header returns the header of the committed batch that holds an offset. It returns false if this
// broker does not lead, or has no such batch on its disk.
func (p *Partition) Header(offset int64) (batch.Batch, bool) {
	if p.role.Load().checkLeader() != nil {
		return nil, false
	}
	s, err := p.log.Read(commitlog.ReadOptions{From: offset, Before: p.log.HighWatermark(), MaxBytes: batch.HeaderSize})
	if err != nil {
		return nil, false
	}
	defer s.Release()
	head, err := s.Append(make([]byte, 0, batch.HeaderSize))
	return head, err == nil && len(head) == batch.HeaderSize
}
