// Package mirrormetrics exports the status of mirrors as Prometheus metrics.
//
// The values are those of `kctl mirror status`. Gathering them queries every broker, so only one
// broker exports them. An unknown value has no series, because a lag of 0 would be read as "caught
// up".
package mirrormetrics

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// scrapeWait is how long a scrape waits for the other brokers.
const scrapeWait = 3 * time.Second

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("karst_mirror_"+name, help, append([]string{"mirror"}, labels...), nil)
}

var (
	state    = desc("state", "Always 1; the `state` label is the mirror's state.", "state")
	sourceUp = desc("source_up",
		"1 if the mirror's last poll of its source succeeded. A paused or ended mirror has no series.")
	caughtUp = desc("caught_up",
		"1 if a mirror has caught up, as defined by `kctl mirror status --wait`. An ended mirror has no series.")
	rate        = desc("bytes_per_second", "Bytes per second that a mirror copies.")
	left        = desc("left_seconds", "Estimated time for a mirror to catch up at its current rate.")
	unknown     = desc("lag_unknown_topics", "Mirrored topics whose lag is unknown, by mirror.")
	permissions = desc("missing_rights", "Permissions that a mirror's user is missing on the source cluster.")
	uncopied    = desc("uncopied_topics",
		"Topics that a mirror should copy but cannot. There is no series until its first poll of the source.")

	lag     = desc("lag_records", "Offsets that the mirror has yet to copy, by mirror and topic.", "topic")
	timeLag = desc("lag_seconds",
		"Upper bound on the time by which the mirror topic lags behind the source, by mirror and topic.", "topic")
	failed = desc("failed_partitions",
		"Partitions whose mirroring has failed, by mirror and topic. They are not copied until you run "+
			"`kctl mirror recover`.", "topic")
	missed = desc("missed_records",
		"Offsets that the source deleted before they were copied, by mirror and topic.", "topic")
	pending = desc("pending_settings",
		"Pending changes to topic settings, by mirror and topic. If a change on the source would delete records, "+
			"such as a shorter retention, the mirror applies it only after `karst.mirror.delete.delay.ms`.", "topic")
	trimmed = desc("pending_trim_records",
		"Offsets pending deletion from the mirror topic, by mirror and topic. If the source deletes records before "+
			"their retention expires, the mirror deletes them only after `karst.mirror.delete.delay.ms`.", "topic")
	late = desc("late_records", "Offsets written to the source after the cutover, by mirror and topic.", "topic")
)

// Collector is a Prometheus collector made from a function that returns the status of the mirrors.
// The function should return none on every broker but the one that reports them.
type Collector func(context.Context) []kctlmsg.Mirror

// Describe implements prometheus.Collector.
func (Collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		state, sourceUp, caughtUp, rate, left, unknown, permissions, uncopied,
		lag, timeLag, failed, missed, pending, trimmed, late,
	} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (status Collector) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeWait)
	defer cancel()
	for _, m := range status(ctx) {
		g := gauge(func(d *prometheus.Desc, value float64, labels ...string) {
			if value >= 0 {
				out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, append([]string{m.Name}, labels...)...)
			}
		})
		g.mirror(m)
		for _, t := range m.Topics {
			g.topic(t)
		}
	}
}

// gauge reports one value of a mirror. It drops a negative value, which stands for "unknown".
type gauge func(d *prometheus.Desc, value float64, labels ...string)

func (g gauge) mirror(m kctlmsg.Mirror) {
	g(state, 1, m.State)
	g(unknown, count(m.Topics, func(t kctlmsg.MirrorTopic) bool { return !t.MirroringEnded() && t.LagRecords < 0 }))
	if len(mirror.CatchUpBlockers(m, 0)) > 0 {
		g(caughtUp, 0)
	} else if !mirror.IsEndedState(m.State) {
		g(caughtUp, 1)
	}
	if !m.IsMirroring() {
		return
	}
	g(rate, m.BytesPerSecond)
	g(left, float64(m.LeftMs)/1000)
	g(permissions, float64(len(m.MissingPermissions)))
	if m.PolledMs >= 0 {
		g(uncopied, float64(len(m.UnmirroredTopicNotes())))
	}
	switch {
	case m.SourceError != "":
		g(sourceUp, 0)
	case m.PolledMs >= 0:
		g(sourceUp, 1)
	}
}

func (g gauge) topic(t kctlmsg.MirrorTopic) {
	if t.MirroringEnded() {
		g(late, float64(t.LateRecords), t.Name)
		return
	}
	g(lag, float64(t.LagRecords), t.Name)
	g(timeLag, float64(t.LagMs)/1000, t.Name)
	g(missed, float64(t.MissedOffsets()), t.Name)
	g(failed, count(t.Partitions, func(p kctlmsg.MirrorPartition) bool { return p.State == kctlmsg.MirrorStateFailed }), t.Name)
	g(pending, count(t.Pending, func(p kctlmsg.MirrorPendingDeletion) bool { return p.Setting != "" }), t.Name)
	var unexpired int64
	for _, p := range mirror.PendingTrims(t) {
		unexpired += p.Unexpired
	}
	g(trimmed, float64(unexpired), t.Name)
}

func count[T any](all []T, is func(T) bool) (n float64) {
	for _, one := range all {
		if is(one) {
			n++
		}
	}
	return n
}
