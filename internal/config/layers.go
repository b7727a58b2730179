package config

import (
	"math"
	"strconv"
	"strings"
	"time"
)

// Source is the layer that a value came from; the numbers are those of DescribeConfigs.
type Source int8

// The sources, from Kafka's ConfigEntry.
const (
	SourceTopic          Source = 1 // set for this topic
	SourceBroker         Source = 2 // set at run time for one broker
	SourceClusterDefault Source = 3 // set at run time for all brokers
	SourceStatic         Source = 4 // the broker's file, environment or flags
	SourceDefault        Source = 5
	SourceBrokerLogger   Source = 6
	SourceClientMetrics  Source = 7
	SourceGroup          Source = 8
)

// Layers holds the layers of settings that determine effective values, the most specific first. The
// maps are read-only and may be nil. Their values may have any form that Option.Canonical accepts.
type Layers struct {
	Topic, Group   map[string]string // of the topic or group being resolved
	ClientMetrics  map[string]string // of the client metrics subscription being resolved
	Broker         map[string]string // set at run time for this broker
	ClusterDefault map[string]string // set at run time for all brokers
	Static         map[string]string // file, environment, flags
	// Brokers is the number of registered brokers, or 0 if unknown. The default replication factor
	// is min(3, Brokers).
	Brokers int
	// DefaultMinISR is the default of min.insync.replicas, which depends on the replication factor
	// of the topic asked about. If it is 0, the default is 1.
	DefaultMinISR int
	// Peers returns the other brokers' layers; see UniformDefault. It may be nil.
	Peers func() []PeerSettings
}

// Value is an option's effective value and where it came from.
type Value struct {
	Option   Option
	Value    string // canonical; empty when Null
	Text     string // Option.DisplayText of a value set under this exact name; otherwise Value
	Null     bool
	Source   Source
	Synonyms []Synonym // most specific first, each with its own name and unit
}

// Synonym is one of the settings that a value was chosen from.
type Synonym struct {
	Name, Value string
	Null        bool
	Source      Source
}

// TopicValue resolves a topic's option: the topic's own setting, else its broker synonyms, else the
// default. ok is false when there is no such option. Like the other methods that return a Value, it
// leaves out the values of sensitive options.
func (l *Layers) TopicValue(name string) (v Value, ok bool) {
	return l.resourceValue(ScopeTopic, name)
}

// MinInsyncReplicas is the name of both the topic option and its broker default.
const MinInsyncReplicas = "min.insync.replicas"

// ConfiguredMinISR returns the topic's min.insync.replicas, or 0 if no layer sets it.
// metadata.MinISR derives each partition's minimum from it.
func (l *Layers) ConfiguredMinISR() int {
	value, _, source := l.effectiveValue(mustFind(ScopeTopic, MinInsyncReplicas))
	if source == SourceDefault {
		return 0
	}
	n, _ := strconv.Atoi(value) // it was validated when it was set
	return n
}

// GroupValue resolves a group's option.
func (l *Layers) GroupValue(name string) (v Value, ok bool) {
	return l.resourceValue(ScopeGroup, name)
}

// ClientMetricsValue resolves an option of a client metrics subscription.
func (l *Layers) ClientMetricsValue(name string) (v Value, ok bool) {
	return l.resourceValue(ScopeClientMetrics, name)
}

// resourceValue resolves an option and lists its broker synonyms. It omits them if all are unset and the first has no
// default (log.retention.ms has none; log.retention.hours does). Kafka also omits them when log.retention.hours is set, and
// so reports a value from the file as a default. Karst reports the real source.
func (l *Layers) resourceValue(s Scope, name string) (Value, bool) {
	o, ok := find(s, name)
	if !ok || o.Treatment == SupportHidden {
		return Value{}, false
	}
	v := Value{Option: *o}
	v.Value, v.Null, v.Source = l.effectiveValue(o)
	v.Text = v.Value
	if own, set := l.resourceLayer(s)[name]; set {
		v.Text = o.displayText(own)
		v.Synonyms = append(v.Synonyms, Synonym{Name: name, Value: v.Value, Source: ownSource(s)})
	}
	behind := l.brokerSynonyms(o.Synonyms)
	if len(behind) > 0 && behind[0].Source == SourceDefault && behind[0].Name != o.Synonyms[0] {
		behind = nil
	}
	v.Synonyms = append(v.Synonyms, behind...)
	if as := ParseStoredValue(l.resourceLayer(s)[name]).Origin; !as.ChosenByUser() {
		v.Synonyms = append(v.Synonyms, Synonym{Name: OriginSynonym, Value: string(as), Source: ownSource(s)})
	}
	if s != ScopeTopic && len(o.Synonyms) == 0 {
		v.Synonyms = append(v.Synonyms, Synonym{Name: name, Value: o.Default, Source: SourceDefault})
	}
	return v, true
}

// BrokerValue resolves a broker's option, also one of a single listener (listener.name.<listener>.<option>). Unlike
// TopicValue it does not fall back to synonyms: log.retention.ms stays without a value while log.retention.hours has one.
func (l *Layers) BrokerValue(name string) (v Value, ok bool) {
	o, ok := Lookup(ScopeBroker, name)
	if !ok || o.Treatment == SupportHidden {
		return Value{}, false
	}
	v = Value{Option: o}
	names := o.Synonyms
	if len(names) == 0 {
		names = []string{name}
	}
	if base, isListeners := baseName(name); isListeners {
		names = []string{name, base}
	}
	v.Value, v.Null, v.Source = l.inheritedValue(&o)
	v.Synonyms = l.brokerSynonyms(names)
	for len(v.Synonyms) > 0 && v.Synonyms[0].Name != name {
		v.Synonyms = v.Synonyms[1:] // less specific names appear only below the requested one
	}
	if o.Sensitive { // an empty secret is displayed, or it would look like a real one
		v.Value, v.Null = "", v.Null || strings.TrimSpace(v.Value) != ""
	}
	v.Text = v.Value
	if len(v.Synonyms) > 0 && v.Synonyms[0].Source == v.Source {
		v.Text = v.Synonyms[0].Value
	}
	return v, true
}

// BrokerInt returns the effective value of a numeric broker option. It returns the default if the
// value is not a number, which a release that did not know the option may have stored without
// validation. Like BrokerDuration and BrokerBool, it panics for a name that is not in the table of
// options.
func (l *Layers) BrokerInt(name string) int64 {
	o := mustFind(ScopeBroker, name)
	v, _, _ := l.effectiveValue(o)
	n, err := strconv.ParseInt(strings.TrimSpace(v), 10, 64)
	if err != nil {
		n, _ = strconv.ParseInt(l.defaultOf(o), 10, 64) // 0 for an option without a default
	}
	return n
}

// BrokerDuration is BrokerInt for an option with a unit of time. The result is -1 for "no limit",
// and at most a century, so that callers can add to it without an overflow.
func (l *Layers) BrokerDuration(name string) time.Duration {
	return min(mustFind(ScopeBroker, name).duration(l.BrokerInt(name)), century)
}

// BrokerBool is BrokerInt for an option that is true or false.
func (l *Layers) BrokerBool(name string) bool {
	o := mustFind(ScopeBroker, name)
	v, _, _ := l.effectiveValue(o)
	return v == "true" || v != "false" && l.defaultOf(o) == "true"
}

// brokerSynonyms lists the values that the broker's layers have for names, defaults last.
func (l *Layers) brokerSynonyms(names []string) []Synonym {
	var out []Synonym
	for _, layer := range l.brokerLayers() {
		for _, n := range names {
			if raw, set := layer.values[n]; set {
				out = append(out, l.synonym(n, raw, layer.source))
			}
		}
	}
	for _, n := range names {
		if o, ok := Lookup(ScopeBroker, n); ok && o.Treatment != SupportHidden && !o.Null && n == o.tableName() {
			out = append(out, Synonym{Name: n, Value: l.defaultOf(&o), Null: o.Sensitive, Source: SourceDefault})
		}
	}
	return out
}

func (l *Layers) synonym(name, raw string, src Source) Synonym {
	o, ok := Lookup(ScopeBroker, name)
	if !ok || o.Sensitive {
		return Synonym{Name: name, Null: true, Source: src}
	}
	return Synonym{Name: name, Value: o.displayText(raw), Source: src}
}

// effectiveValue returns the effective value without building the list of synonyms.
func (l *Layers) effectiveValue(o *Option) (value string, null bool, src Source) {
	if o.Scope != ScopeBroker {
		if raw, set := l.resourceLayer(o.Scope)[o.Name]; set {
			return o.canonicalOrRaw(raw), false, ownSource(o.Scope)
		}
	}
	if longer, source, found := l.longerRetentionAtPeer(o); found {
		return longer, false, source
	}
	return l.inheritedValue(o)
}

// inheritedValue returns the value that this broker's own layers give an option.
func (l *Layers) inheritedValue(o *Option) (value string, null bool, src Source) {
	for _, layer := range l.brokerLayers() {
		if raw, set := l.valueInLayer(o, layer.values); set {
			return raw, false, layer.source
		}
	}
	return l.defaultOf(o), o.Null, SourceDefault
}

// valueInLayer finds the option's value in one layer of a broker, under the first of its names that
// is set.
func (l *Layers) valueInLayer(o *Option, layer map[string]string) (string, bool) {
	if len(layer) == 0 {
		return "", false
	}
	if o.Scope == ScopeBroker {
		if raw, set := layer[o.Name]; set {
			return o.canonicalOrRaw(raw), true
		}
		if base, ok := baseName(o.Name); ok {
			raw, set := layer[base]
			return o.canonicalOrRaw(raw), set
		}
		return "", false
	}
	for _, n := range o.Synonyms {
		raw, set := layer[n]
		from, ok := find(ScopeBroker, n)
		if set && ok {
			return convertUnit(from.canonicalOrRaw(raw), from.Unit, o.Unit), true
		}
	}
	return "", false
}

type brokerLayer struct {
	values map[string]string
	source Source
}

func (l *Layers) brokerLayers() [3]brokerLayer {
	return [3]brokerLayer{
		{l.Broker, SourceBroker}, {l.ClusterDefault, SourceClusterDefault}, {l.Static, SourceStatic},
	}
}

func (l *Layers) resourceLayer(s Scope) map[string]string {
	switch s {
	case ScopeGroup:
		return l.Group
	case ScopeClientMetrics:
		return l.ClientMetrics
	}
	return l.Topic
}

func ownSource(s Scope) Source {
	switch s {
	case ScopeGroup:
		return SourceGroup
	case ScopeClientMetrics:
		return SourceClientMetrics
	}
	return SourceTopic
}

// defaultOf returns the option's default. Default replication factors follow the number of brokers, so that topics are
// replicated without configuration.
func (l *Layers) defaultOf(o *Option) string {
	if o.Name == ConfluentJSONKey && l.ClusterDefault[InitialClusterLevelKey] == "" {
		return "false"
	}
	if o.Name == MinInsyncReplicas && l.DefaultMinISR > 0 {
		return strconv.Itoa(l.DefaultMinISR)
	}
	if l.Brokers > 0 && o.Scope == ScopeBroker {
		switch o.Name {
		case "default.replication.factor", "offsets.topic.replication.factor":
			return strconv.Itoa(min(3, l.Brokers))
		}
	}
	return o.Default
}

// canonicalOrRaw is Option.Canonical for values that were already validated. It returns an invalid
// value unchanged.
func (o *Option) canonicalOrRaw(raw string) string {
	if v, err := o.Canonical(raw); err == nil {
		return v
	}
	return raw
}

// convertUnit converts a time between units. It preserves "no limit" and saturates on overflow.
func convertUnit(v string, from, to Unit) string {
	if from == to || from <= UnitBytes || to <= UnitBytes {
		return v
	}
	n, err := strconv.ParseInt(v, 10, 64)
	factor := unitSize[from] / unitSize[to]
	switch {
	case err != nil || n <= 0 || factor == 0:
		return v
	case n > math.MaxInt64/factor:
		return strconv.FormatInt(math.MaxInt64, 10)
	}
	return strconv.FormatInt(n*factor, 10)
}
