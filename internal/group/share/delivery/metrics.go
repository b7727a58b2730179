package delivery

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/karstlog/karst/internal/group/share"
)

// warnInterval is the least time between two warnings about dropped records.
const warnInterval = 10 * time.Second

type metrics struct {
	delivered, redelivered, accepted, released, rejected, renewed, expired, exhausted prometheus.Counter

	deadLettersWritten, deadLettersDropped prometheus.Counter
	stateFailures                          prometheus.Counter
	saveSeconds                            prometheus.Histogram
	nextWarning                            atomic.Int64
}

func newMetrics(s *Service) *metrics {
	with := promauto.With(s.o.Registry)
	with.NewGaugeFunc(prometheus.GaugeOpts{Name: "karst_share_sessions", Help: "Open share sessions."}, func() float64 {
		s.mu.Lock()
		defer s.mu.Unlock()
		return float64(len(s.sessions))
	})
	with.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "karst_share_locked_records", Help: "Records that share group members have acquired but not yet acknowledged.",
	}, func() (n float64) {
		for _, q := range s.allQueues() {
			q.update(func(p *share.Partition) { n += float64(p.CountInState(share.RecordAcquired)) })
		}
		return n
	})
	event := with.NewCounterVec(prometheus.CounterOpts{
		Name: "karst_share_records_total",
		Help: "Share group records, by event: delivered (first delivery), redelivered, accepted, released, rejected, " +
			"renewed, expired (the lock timed out), exhausted (the delivery limit was reached).",
	}, []string{"event"}).WithLabelValues
	deadLetters := with.NewCounterVec(prometheus.CounterOpts{
		Name: "karst_share_dead_letters_total",
		Help: "Records that share groups sent to a dead-letter topic, by result: written, or dropped because the " +
			"group's dead-letter topic was unset before they could be written.",
	}, []string{"result"}).WithLabelValues
	return &metrics{
		delivered: event("delivered"), redelivered: event("redelivered"), accepted: event("accepted"), released: event("released"),
		rejected: event("rejected"), renewed: event("renewed"), expired: event("expired"), exhausted: event("exhausted"),
		deadLettersWritten: deadLetters("written"), deadLettersDropped: deadLetters("dropped"),
		stateFailures: with.NewCounter(prometheus.CounterOpts{
			Name: "karst_share_state_failures_total",
			Help: "Share group state loads and saves that timed out. They are retried.",
		}),
		saveSeconds: with.NewHistogram(prometheus.HistogramOpts{
			Name: "karst_share_state_save_seconds", Help: "Time to commit the state of a share partition.",
			Buckets: prometheus.ExponentialBuckets(0.00025, 4, 9),
		}),
	}
}

func (m *metrics) count(q *queue, e share.DeliveryCounts) {
	if e == (share.DeliveryCounts{}) {
		return
	}
	m.accepted.Add(float64(e.Accepted))
	m.released.Add(float64(e.Released))
	m.rejected.Add(float64(e.Rejected))
	m.renewed.Add(float64(e.Renewed))
	m.expired.Add(float64(e.Expired))
	m.exhausted.Add(float64(e.Exhausted))
	if e.Dropped > 0 {
		m.warnOfDropped(q)
	}
}

func (m *metrics) countDeliveries(batches []share.StateBatch) {
	for _, b := range batches {
		if b.Deliveries > 1 {
			m.redelivered.Add(float64(b.Len()))
		} else {
			m.delivered.Add(float64(b.Len()))
		}
	}
}

func (m *metrics) warnOfDropped(q *queue) {
	if now, next := q.s.now(), m.nextWarning.Load(); int64(now) >= next && m.nextWarning.CompareAndSwap(next, int64(now+warnInterval)) {
		q.warn("discarding share group records without writing them to a dead-letter topic", errNoDeadLetterTopic)
	}
}
