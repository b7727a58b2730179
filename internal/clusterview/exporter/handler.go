// Package exporter serves /metrics. Besides Karst's native metrics, it can export the cluster view
// under the names that existing dashboards query: those of kafka_exporter, KMinion and the JMX
// exporter. It omits a series whose value is unknown or has no counterpart in Karst.
package exporter

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/preauth"
)

// scrapeBytes is the minimum memory that a scrape needs, for the metrics and a compressor.
const scrapeBytes = 2 << 20

// viewWait is how long a scrape waits for a view of the cluster. It is below Prometheus's default
// scrape timeout.
const viewWait = 5 * time.Second

var compatSets = map[string]func(*scrape){
	"exporter": (*scrape).addExporterMetrics,
	"kminion":  (*scrape).addKminionMetrics,
	"jmx":      (*scrape).addJMXMetrics,
}

// MetricsSource is the running broker whose metrics are served.
type MetricsSource struct {
	ID          int32
	Version     string
	ClusterView *clusterview.Service
	Set         *replica.Set
	Quorum      *quorum.Quorum
}

// Handler serves the native metrics, and the sets of compatible metrics that ?compat= selects. Each
// topic and group is exported by exactly one broker. With ?scope=cluster, the Handler replaces an
// external exporter instead: it serves all topics and groups, and no native metrics.
type Handler struct {
	Native prometheus.Gatherer
	Sets   []string              // the default of ?compat=
	Source func() *MetricsSource // nil while the broker starts

	cpu cpuMeter
}

func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query, names := r.URL.Query(), h.Sets
	clusterScope := query.Get("scope") == "cluster"
	if query.Has("compat") {
		names = config.SplitList(strings.ToLower(strings.Join(query["compat"], ",")))
	} else if clusterScope {
		names = []string{"exporter", "kminion"}
	}
	if err := checkCompatAndScope(names, query.Get("scope")); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if clusterScope && h.Source() == nil {
		http.Error(w, "the broker is starting", http.StatusServiceUnavailable)
		return
	}
	if preauth.ChargeRequestMemory(r.Context(), scrapeBytes) != nil {
		return // the connection is closed
	}
	gather := func() ([]*dto.MetricFamily, error) {
		all, err := h.gather(r.Context(), names, clusterScope)
		return withoutHidden(r.Context(), all), err
	}
	promhttp.HandlerFor(prometheus.GathererFunc(gather), promhttp.HandlerOpts{EnableOpenMetrics: true}).ServeHTTP(w, r)
}

func checkCompatAndScope(names []string, scope string) error {
	if scope != "" && scope != "broker" && scope != "cluster" {
		return fmt.Errorf("unknown scope %q: use broker or cluster", scope)
	}
	for _, name := range names {
		if compatSets[name] == nil {
			return fmt.Errorf("unknown compat %q: use exporter, kminion or jmx", name)
		}
		if name == "jmx" && scope == "cluster" {
			return fmt.Errorf("compat=%s applies to a single broker; scrape each broker without scope=cluster", name)
		}
	}
	return nil
}

func (h *Handler) gather(ctx context.Context, names []string, clusterScope bool) (all []*dto.MetricFamily, err error) {
	if !clusterScope {
		all, err = gatherNative(ctx, h.Native)
	}
	source := h.Source()
	if err != nil || source == nil || len(names) == 0 {
		return all, err
	}
	s := &scrape{MetricsSource: source, clusterScope: clusterScope, cpu: &h.cpu, all: all, byName: map[string]*dto.MetricFamily{}}
	for _, f := range all {
		s.byName[f.GetName()] = f
	}
	if s.view, err = source.ClusterView.ViewWithTimeout(ctx, viewWait); err != nil {
		return nil, err
	}
	s.detailed = s.view.Image.PartitionCount() <= clusterview.MaxPartitionsWithMetrics
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		compatSets[name](s)
	}
	return s.all, nil
}

// scrape collects the metrics of one request.
type scrape struct {
	*MetricsSource
	view         *clusterview.View
	clusterScope bool
	detailed     bool // the scrape includes per-partition series
	cpu          *cpuMeter
	all          []*dto.MetricFamily
	byName       map[string]*dto.MetricFamily
	labels       []string // the labels of the series that was added last
	pairs        []*dto.LabelPair
}

// includesOwner reports whether this scrape includes the topics and groups that the given broker
// owns.
func (s *scrape) includesOwner(owner int32) bool { return s.clusterScope || owner == s.ID }

// add adds a series to the scrape. labels are pairs of name and value. Prometheus treats an empty
// value as no label.
func (s *scrape) add(typ dto.MetricType, name string, value float64, labels ...string) {
	f := s.byName[name]
	if f == nil {
		f = &dto.MetricFamily{Name: new(name), Type: new(typ)}
		s.byName[name], s.all = f, append(s.all, f)
	}
	m := &dto.Metric{Label: s.labelPairs(labels)}
	if typ == dto.MetricType_COUNTER {
		m.Counter = &dto.Counter{Value: &value}
	} else {
		m.Gauge = &dto.Gauge{Value: &value}
	}
	f.Metric = append(f.Metric, m)
}

// labelPairs converts labels for Prometheus. Consecutive series with the same labels share the
// result.
func (s *scrape) labelPairs(labels []string) []*dto.LabelPair {
	if !slices.Equal(labels, s.labels) {
		s.labels, s.pairs = append(s.labels[:0], labels...), make([]*dto.LabelPair, 0, len(labels)/2)
		for pair := range slices.Chunk(labels, 2) {
			if pair[1] != "" {
				s.pairs = append(s.pairs, &dto.LabelPair{Name: new(pair[0]), Value: new(clusterview.SanitizeLabelValue(pair[1]))})
			}
		}
	}
	return s.pairs
}

func (s *scrape) gauge(name string, value float64, labels ...string) {
	s.add(dto.MetricType_GAUGE, name, value, labels...)
}

func (s *scrape) counter(name string, value float64, labels ...string) {
	s.add(dto.MetricType_COUNTER, name, value, labels...)
}

type count = clusterview.Count

// gaugeIfKnown adds a gauge to the scrape, unless its value is unknown.
func (s *scrape) gaugeIfKnown(name string, value count, labels ...string) {
	if value.Known() {
		s.gauge(name, float64(value), labels...)
	}
}

func oneIf(yes bool) count {
	if yes {
		return 1
	}
	return 0
}

// topicSeries writes the gauges of a topic's partitions. In a large cluster it writes their sums
// without the partition label, so that dashboard panels which sum by topic keep working.
type topicSeries struct {
	*scrape
	topicLabel, topic, partitionLabel string
	sums                              map[string]count
}

func (s *scrape) topicSeries(topicLabel, topic, partitionLabel string) topicSeries {
	return topicSeries{s, topicLabel, topic, partitionLabel, map[string]count{}}
}

func (t topicSeries) put(name string, partition int32, value count) {
	if t.detailed {
		t.gaugeIfKnown(name, value, t.topicLabel, t.topic, t.partitionLabel, fmt.Sprint(partition))
	} else {
		t.sums[name] = t.sums[name].Plus(value)
	}
}

func (t topicSeries) flush() {
	for name, sum := range t.sums {
		t.gaugeIfKnown(name, sum, t.topicLabel, t.topic)
	}
}
