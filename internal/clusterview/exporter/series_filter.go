package exporter

import (
	"context"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// HiddenResources selects the topics and groups that a scraper must not see.
type HiddenResources struct{ Topic, Group func(name string) bool }

type hiddenKey struct{}

// WithHiddenResources returns a request for which the Handler omits the series of hidden topics and
// groups.
func WithHiddenResources(r *http.Request, h HiddenResources) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), hiddenKey{}, h))
}

// WithoutHiddenResources undoes WithHiddenResources. It is for a scraper that would get all series
// anyway if it did not authenticate.
func WithoutHiddenResources(r *http.Request) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), hiddenKey{}, nil))
}

type collectorsKey struct{}

// WithCollectors returns a request for which the collectors replace the native metrics of the same names.
// It is for series that only some scrapers may see.
func WithCollectors(r *http.Request, own ...prometheus.Collector) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), collectorsKey{}, own))
}

func gatherNative(ctx context.Context, native prometheus.Gatherer) ([]*dto.MetricFamily, error) {
	all, err := native.Gather()
	collectors, _ := ctx.Value(collectorsKey{}).([]prometheus.Collector)
	if err != nil || len(collectors) == 0 {
		return all, err
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors...)
	own, err := registry.Gather()
	for _, f := range own {
		all = slices.DeleteFunc(all, func(old *dto.MetricFamily) bool { return old.GetName() == f.GetName() })
	}
	return append(all, own...), err
}

func withoutHidden(ctx context.Context, all []*dto.MetricFamily) []*dto.MetricFamily {
	h, ok := ctx.Value(hiddenKey{}).(HiddenResources)
	if !ok {
		return all
	}
	hides := func(l *dto.LabelPair) bool {
		switch l.GetName() {
		case "topic", "topic_name":
			return h.Topic(l.GetValue())
		case "group", "group_id", "consumergroup":
			return h.Group(l.GetValue())
		}
		return false
	}
	return slices.DeleteFunc(all, func(f *dto.MetricFamily) bool {
		f.Metric = slices.DeleteFunc(f.Metric, func(m *dto.Metric) bool { return slices.ContainsFunc(m.Label, hides) })
		return len(f.Metric) == 0
	})
}
