package telemetry

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// Limits on a client's push: the number of metrics, the length of a name and the size of a value. A
// metric beyond a limit is dropped. The limit on values keeps sums finite.
const (
	maxMetrics = 1000
	maxName    = 256
	maxValue   = 1e100
)

// Field numbers of OpenTelemetry's metrics.proto.
const (
	fieldResources = 1 // of MetricsData
	fieldScopes    = 2 // of ResourceMetrics
	fieldMetrics   = 2 // of ScopeMetrics
	fieldName      = 1 // of Metric, as are the next two fields
	fieldGauge     = 5
	fieldSum       = 7
	fieldPoints    = 1 // of Gauge and Sum
	fieldDouble    = 4 // of NumberDataPoint, as is the next field
	fieldInt       = 6
)

// Metric combines the data points that have the same name.
type Metric struct {
	Name   string  `json:"name"`
	Value  float64 `json:"value"`
	Points int     `json:"points"`
}

type metrics map[string]Metric

// add merges a data point into the metric of its name. The name's last word decides how: the
// maximum of maxima, the mean of averages, and otherwise the sum.
func (all metrics) add(m Metric) {
	if old, ok := all[m.Name]; ok {
		switch m.Name[strings.LastIndexByte(m.Name, '.')+1:] {
		case "max", "ago", "age":
			m.Value = max(m.Value, old.Value)
		case "min":
			m.Value = min(m.Value, old.Value)
		case "avg", "ratio":
			m.Value = (m.Value*float64(m.Points) + old.Value*float64(old.Points)) / float64(m.Points+old.Points)
		default:
			m.Value += old.Value
		}
		m.Points += old.Points
	}
	all[m.Name] = m
}

func (all metrics) sorted() []Metric {
	return slices.SortedFunc(maps.Values(all), func(a, b Metric) int { return cmp.Compare(a.Name, b.Name) })
}

// MergeByName merges the metrics that have the same name, and returns the result sorted by name.
func MergeByName(list []Metric) []Metric {
	all := metrics{}
	for _, m := range list {
		all.add(m)
	}
	return all.sorted()
}

// decoder reads the gauges and sums of a MetricsData message without building it in memory.
type decoder struct {
	all metrics
	err error
}

func decode(data []byte) ([]Metric, error) {
	d := decoder{all: metrics{}}
	d.walk(data, d.metric, fieldResources, fieldScopes, fieldMetrics)
	return d.all.sorted(), d.err
}

// walk visits the values at a path of field numbers.
func (d *decoder) walk(b []byte, visit func([]byte), path ...protowire.Number) {
	if len(path) == 0 {
		visit(b)
		return
	}
	for len(b) > 0 && d.err == nil {
		number, typ, size := protowire.ConsumeField(b)
		if size < 0 {
			d.err = ErrMalformed
			return
		}
		if number == path[0] {
			_, _, tag := protowire.ConsumeTag(b)
			value := b[tag:size]
			if typ == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			d.walk(value, visit, path[1:]...)
		}
		b = b[size:]
	}
}

func (d *decoder) metric(b []byte) {
	var name string
	d.walk(b, func(text []byte) { name = string(text) }, fieldName)
	if _, seen := d.all[name]; name == "" || len(name) > maxName || !seen && len(d.all) >= maxMetrics {
		return
	}
	point := func(convert func(uint64) float64) func([]byte) {
		return func(value []byte) {
			if bits, n := protowire.ConsumeFixed64(value); n > 0 && math.Abs(convert(bits)) <= maxValue { // also false for NaN
				d.all.add(Metric{name, convert(bits), 1})
			}
		}
	}
	for _, kind := range []protowire.Number{fieldGauge, fieldSum} {
		d.walk(b, point(math.Float64frombits), kind, fieldPoints, fieldDouble)
		d.walk(b, point(func(bits uint64) float64 { return float64(int64(bits)) }), kind, fieldPoints, fieldInt)
	}
}
