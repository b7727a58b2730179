package replica

import "time"

// throttledFor is how long a consumer counts as throttled after its last fetch that was held back.
const throttledFor = 5 * time.Second

// throttledRead is the highest offset at which karst.replay.bytes.per.second has recently slowed a
// consumer. A fetch does not name its consumer group. But any group at that offset or below has
// records to read that are at least as old, so the limit applies to it too.
type throttledRead struct {
	offset int64
	at     time.Time
}

// NoteThrottled records that karst.replay.bytes.per.second holds back a fetch from an offset.
func (p *Partition) NoteThrottled(offset int64) {
	last, now := p.throttledRead.Load(), p.env.mono()
	if last == nil || offset >= last.offset || now.Sub(last.at) > throttledFor/2 {
		p.throttledRead.Store(&throttledRead{offset, now})
	}
}

// throttledBelow returns the offset below which consumers are being throttled, or 0 if none is.
func (p *Partition) throttledBelow() int64 {
	if last := p.throttledRead.Load(); last != nil && p.env.mono().Sub(last.at) < throttledFor {
		return last.offset + 1
	}
	return 0
}
