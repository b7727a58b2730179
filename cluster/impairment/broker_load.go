package impairment

import "time"

// BrokerLoad counts the bytes of records that a broker handles.
type BrokerLoad struct {
	Written     int64 // bytes written to the broker's logs
	Transferred int64 // to and from clients and brokers
	Backlog     int64 // the part of Transferred with which replicas catch up
}

// The averages of a meter span at least shortSpan samples, and at most longSpan.
const shortSpan, longSpan = 4, 300

// meter turns byte counters into rates.
//
// The page cache absorbs a burst or a backlog much faster than the disk, which is then busy long
// after the last write. So while the disk is behind, a second average spreads the bytes over all
// that time. That average falls towards the rate at which the disk really writes. A healthy disk
// therefore counts as busy until it has finished, while a very slow one drops below busyFloor, and
// load no longer explains its latency.
type meter struct {
	total          BrokerLoad
	counted        time.Time // when total was sampled
	recent, spread BrokerLoad
	behindFor      int64 // in samples
}

func (m *meter) count(total BrokerLoad, diskBehind bool, now time.Time) {
	m.behindFor++
	if !diskBehind {
		m.behindFor = 0
	}
	if seconds := since(m.counted, now).Seconds(); seconds > 0 {
		average := func(rates BrokerLoad, span int64) BrokerLoad {
			next := func(rate, bytes int64) int64 {
				return ((span-1)*rate + int64(float64(max(0, bytes))/seconds)) / span
			}
			return BrokerLoad{
				Written:     next(rates.Written, total.Written-m.total.Written),
				Transferred: next(rates.Transferred, total.Transferred-m.total.Transferred),
				Backlog:     next(rates.Backlog, total.Backlog-m.total.Backlog),
			}
		}
		m.recent, m.spread = average(m.recent, shortSpan), average(m.spread, min(shortSpan+m.behindFor, longSpan))
	}
	m.total, m.counted = total, now
}

func (m *meter) rates() BrokerLoad {
	l := m.recent
	l.Written = max(l.Written, m.spread.Written)
	if m.spread.Backlog >= busyFloor { // less would only explain a slow network, and the transfer is over
		l.Backlog = max(l.Backlog, m.spread.Backlog)
	}
	return l
}

// RecordLoad records the bytes handled since the process started, and whether a log's sync is
// overdue. Call it about once a second.
func (o *Observer) RecordLoad(total BrokerLoad, syncOverdue bool, now time.Time) {
	o.load.count(total, syncOverdue || o.syncTime() >= slowFloor, now)
}

// IsWriteHeavy reports whether the broker writes enough to explain a slow disk. If not, the caller
// of RecordLoad need not search the logs for an overdue sync.
func (o *Observer) IsWriteHeavy() bool { return o.load.rates().Written >= busyFloor }
