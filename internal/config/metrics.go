package config

import "time"

// Metrics configures the cluster view, which is the broker's summary of the cluster's state, and
// the metrics that are served from it.
type Metrics struct {
	Compat            []string // karst.metrics.compat
	HistoryBytes      int64    // karst.console.history.bytes
	TelemetryMaxBytes int32    // telemetry.max.bytes

	FindingsInterval    time.Duration // karst.findings.interval.ms
	FindingsIntervalSet bool          // whether that setting is given
}

func (p *parser) metrics() Metrics {
	return Metrics{
		p.list("karst.metrics.compat"), p.int64("karst.console.history.bytes"), p.int32("telemetry.max.bytes"),
		p.duration("karst.findings.interval.ms"), p.isSet("karst.findings.interval.ms"),
	}
}

// ClientMetrics is a subscription to the metrics of clients (KIP-714).
type ClientMetrics struct {
	Metrics  []string      // the setting "metrics": prefixes of metric names
	Match    []string      // the setting "match": patterns that select the clients
	Interval time.Duration // the setting "interval.ms"
}

// ParseClientMetrics reads settings that were checked when they were stored.
func ParseClientMetrics(settings map[string]string) *ClientMetrics {
	p := parser{layers: &Layers{ClientMetrics: settings}, scope: ScopeClientMetrics}
	return &ClientMetrics{p.list("metrics"), p.list("match"), p.duration("interval.ms")}
}
