package compat

import (
	"context"
	"net/http"
	"slices"

	dto "github.com/prometheus/client_model/go"
)

// Hidden says which topics and groups a scraper must not see.
type Hidden struct{ Topic, Group func(name string) bool }

type hiddenKey struct{}

// Without returns a request that the Handler answers without the series of hidden topics and
// groups.
func Without(r *http.Request, h Hidden) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), hiddenKey{}, h))
}

func withoutHidden(ctx context.Context, all []*dto.MetricFamily) []*dto.MetricFamily {
	h, ok := ctx.Value(hiddenKey{}).(Hidden)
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
