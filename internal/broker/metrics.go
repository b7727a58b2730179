package broker

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/replica"
)

// metrics holds the counters that only the handlers can maintain. Package replica counts the bytes
// and records of topics.
type metrics struct {
	produceErrors *prometheus.CounterVec
	fetchErrors   *prometheus.CounterVec
	produceConv   *prometheus.CounterVec
	fetchConv     *prometheus.CounterVec
	registry      prometheus.Registerer
}

func newMetrics(r prometheus.Registerer) *metrics {
	m := &metrics{
		produceErrors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "karst_produce_errors_total",
			Help: "Partition-level errors in Produce responses, by topic and Kafka error code. The topic label is " +
				"empty if the broker does not host the partition.",
		}, []string{"topic", "error"}),
		fetchErrors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "karst_fetch_errors_total",
			Help: "Partition-level errors in Fetch responses, by topic and Kafka error code. The topic label is " +
				"empty if the broker does not host the partition.",
		}, []string{"topic", "error"}),
		produceConv: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "karst_produce_conversion_total",
			Help: "Message sets from old clients that were converted to record batches, by format.",
		}, []string{"from"}),
		fetchConv: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "karst_fetch_conversion_total",
			Help: "Partitions in Fetch responses that were down-converted to an old message format, by format.",
		}, []string{"to"}),
		registry: r,
	}
	if r != nil {
		r.MustRegister(m.produceErrors, m.fetchErrors, m.produceConv, m.fetchConv)
	}
	return m
}

func (m *metrics) watchFetches(f *fetchAPI) {
	c := f.sessions

	if m.registry == nil {
		return
	}
	gauge := func(name, help string, get func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, get)
	}
	m.registry.MustRegister(
		gauge("karst_fetch_parked_partitions", "Partitions in fetch requests that are waiting for records.",
			func() float64 { return float64(f.parked.Load()) }),
		gauge("karst_fetch_conversion_bytes", "Memory used to down-convert batches for old clients.", func() float64 {
			return float64(f.converting.held.Load())
		}),
		gauge("karst_fetch_sessions", "Cached incremental fetch sessions.", func() float64 {
			n, _, _ := c.size()
			return float64(n)
		}),
		gauge("karst_fetch_session_partitions", "Partitions in all fetch sessions.", func() float64 {
			_, n, _ := c.size()
			return float64(n)
		}),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "karst_fetch_session_evictions_total", Help: "Fetch sessions evicted to make room for new ones.",
		}, func() float64 {
			_, _, n := c.size()
			return float64(n)
		}),
	)
}

func (m *metrics) produceFailed(p *replica.Partition, code int16) {
	countError(m.produceErrors, p, code)
}

// countError counts a partition-level error. A topic that does not exist gets no time series of its
// own, because clients could then create any number of series.
func countError(counter *prometheus.CounterVec, p *replica.Partition, code int16) {
	counter.WithLabelValues(topicOf(p), strconv.Itoa(int(code))).Inc()
}

// topicOf returns "" for a partition that was not found.
func topicOf(p *replica.Partition) string {
	if p == nil {
		return ""
	}
	return p.Topic()
}

// countProduceConversion counts a rewritten message set by the magic of its first entry.
func (m *metrics) countProduceConversion(set []byte) {
	const magicAt = 16
	if len(set) > magicAt {
		m.produceConv.WithLabelValues(strconv.Itoa(int(set[magicAt]))).Inc()
	}
}

func (m *metrics) fetchConverted(magic int8) {
	m.fetchConv.WithLabelValues(strconv.Itoa(int(magic))).Inc()
}
