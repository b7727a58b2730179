package clusterview

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview/history"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// recorder holds the history of the cluster's totals, and of the topics and groups that this broker owns.
type recorder struct {
	mu    sync.Mutex
	store *history.Store
	last  *View
}

func (s Series) key() history.SeriesKey {
	if s.Cluster {
		return history.SeriesKey{Kind: ^int8(s.Of)}
	}
	return history.SeriesKey{Kind: int8(s.Of), Name: s.Name}
}

func minuteOf(t time.Time) int32 { return int32(t.Unix() / 60) }

// largeHistoryAge is the maximum age of the view that the history records in a large cluster. It
// lets the history reuse the view of the last health check.
const largeHistoryAge = 35 * time.Second

func (m *Service) runHistoryLoop(ctx context.Context) {
	for timeutil.Sleep(ctx.Done(), timeutil.UntilTick(time.Now(), time.Minute)) {
		now, age := time.Now(), maxReportAge
		if m.lastViewIfLarge() != nil {
			age = largeHistoryAge
		}
		if v, err := m.view.computedAfter(ctx, now.Add(-age)); err == nil {
			m.RecordHistory(now.Round(time.Minute), v)
		}
	}
}

// RecordHistory adds a view to the history. Run calls it every minute.
func (m *Service) RecordHistory(minute time.Time, v *View) {
	m.history.mu.Lock()
	defer m.history.mu.Unlock()
	m.history.store.Record(minuteOf(minute), historyValues(int32(m.o.ID), m.history.last, v))
	// The next call needs only the traffic counters.
	m.history.last = &View{At: v.At, reports: map[metadata.BrokerID]*report{}}
	for id, r := range v.reports {
		m.history.last.reports[id] = &report{Topics: r.Topics}
	}
}

// historyValues returns the history values that a broker records for the minute between two views.
// before may be nil.
func historyValues(self int32, before, v *View) map[history.SeriesKey]int64 {
	values := map[history.SeriesKey]int64{Series{Of: SeriesLag, Cluster: true}.key(): int64(v.Lag)}
	put := func(name string, cluster bool, r Rates) {
		values[Series{SeriesBytesIn, name, cluster}.key()],
			values[Series{SeriesBytesOut, name, cluster}.key()] = int64(r.BytesIn), int64(r.BytesOut)
	}
	var total Rates
	for _, t := range v.Topics {
		rates := t.Rates
		if before != nil && rates.BytesIn.Known() {
			rates = v.ratesSince(before, t.Name)
		}
		total = total.plus(rates)
		if v.TopicMetricsBroker(t.Name) == self {
			put(t.Name, false, rates)
		}
	}
	put("", true, total)
	for _, g := range v.Groups {
		if g.Coordinator == self && !g.Progress.LeftOut {
			values[Series{Of: SeriesLag, Name: g.ID}.key()] = int64(g.Lag)
		}
	}
	return values
}

// ratesSince averages over the whole time between two views, so that a short burst is not missed.
func (v *View) ratesSince(before *View, topic string) (sum Rates) {
	t, _ := v.Image.Topic(topic)
	age := v.At.Sub(before.At)
	for _, id := range v.holders[t.ID] {
		r := v.reports[id]
		now := r.Topics[t.ID]
		if old := before.reports[id]; old != nil && r.Node.UptimeMs >= age.Milliseconds() {
			now.Rates = ratesBetween(old.Topics[t.ID].Stats.Traffic, now.Stats.Traffic, age)
		}
		sum = sum.plus(now.Rates)
	}
	return sum
}

type historyQuery struct {
	First, Minutes int32
	Series         []Series
}

// serveHistory responds to a broker's request for history. A series is empty if this broker has
// none of its data points.
func (m *Service) serveHistory(_ context.Context, q historyQuery) ([][]Count, error) {
	m.history.mu.Lock()
	defer m.history.mu.Unlock()
	all := make([][]Count, len(q.Series))
	for i, s := range q.Series {
		for j := range min(q.Minutes, history.RetentionMinutes) {
			all[i] = append(all[i], Count(m.history.store.ValueAt(s.key(), q.First+j)))
		}
		if !slices.ContainsFunc(all[i], Count.Known) {
			all[i] = nil
		}
	}
	return all, nil
}

// History returns the latest data points of the given series, for at most a day. It queries all
// brokers, because a series can change owners, and each former owner still holds the data points
// that it recorded.
func (m *Service) History(ctx context.Context, span time.Duration, series ...Series) History {
	n := int32(min(max(span/time.Minute, 1), history.RetentionMinutes))
	q := historyQuery{First: minuteOf(time.Now()) - n + 1, Minutes: n, Series: series}
	parts, _ := historyCall.broadcast(ctx, m, m.o.Set.Image(), q)
	h := History{Start: time.Unix(int64(q.First)*60, 0)}
	for i := range series {
		points := slices.Repeat([]Count{UnknownCount}, int(n))
		for _, part := range parts {
			if i >= len(part) || len(part[i]) != len(points) {
				continue
			}
			for j, value := range part[i] {
				points[j] = max(points[j], value)
			}
		}
		h.Points = append(h.Points, points)
	}
	return h
}
