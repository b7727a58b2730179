package config

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// ReadOnlyError is returned for an option that cannot be changed while the broker runs.
type ReadOnlyError struct {
	Name   string
	Reason string
}

// Error returns a sentence that begins with the reason, in Kafka's wording.
func (e *ReadOnlyError) Error() string { return e.Reason + ": [" + e.Name + "]" }

// CheckTopic validates all of a topic's own settings, individually and together with the inherited
// values (l.Topic is ignored). It returns the first error in the order of names: *UnknownError,
// *ValueError or *ConflictError.
func CheckTopic(l Layers, set map[string]string) error {
	if err := checkKnown(ScopeTopic, set); err != nil {
		return err
	}
	l.Topic = set
	if _, err := ParseTopic(l); err != nil {
		return err
	}
	return l.checkArchive()
}

func checkKnown(s Scope, set map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(set)) {
		o, ok := find(s, name)
		if !ok || o.Treatment == SupportHidden && s != ScopeGroup { // Kafka accepts its internal group options
			return &UnknownError{Scope: s, Name: name, Suggest: SuggestOptionName(s, name)}
		}
		if err := o.Check(set[name]); err != nil {
			return err
		}
	}
	return nil
}

// CheckGroup checks the whole set of a group's own settings, also against the bounds that the broker's group.* options
// set (KIP-1240).
func CheckGroup(l Layers, set map[string]string) error {
	if err := checkKnown(ScopeGroup, set); err != nil {
		return err
	}
	const assignor = "streams.assignor.name"
	if strings.HasPrefix(strings.TrimSpace(set[DeadLetterTopicKey]), "__") {
		return &ValueError{Name: DeadLetterTopicKey, Value: set[DeadLetterTopicKey], Reason: "The name must not start with __"}
	}
	if name, ok := set[assignor]; ok && strings.TrimSpace(name) != "sticky" {
		return &ValueError{Name: assignor, Value: name, Reason: "Only the sticky assignor is supported"}
	}
	l.Group = set
	for _, name := range slices.Sorted(maps.Keys(set)) {
		if err := l.checkBounds(name); err != nil {
			return err
		}
	}
	for _, kind := range []string{"consumer", "share", "streams"} {
		p := parser{layers: &l, scope: ScopeGroup}
		session, heartbeat := kind+".session.timeout.ms", kind+".heartbeat.interval.ms"
		if p.int64(session) <= p.int64(heartbeat) {
			return &ConflictError{
				Names:  []string{session, heartbeat},
				Reason: session + " must be larger than " + heartbeat,
			}
		}
	}
	return nil
}

// groupBounds maps a group's option to the broker options that give its minimum and maximum. An
// empty name means that there is no such bound.
var groupBounds = map[string][2]string{
	"consumer.session.timeout.ms":      {"group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"},
	"consumer.heartbeat.interval.ms":   {"group.consumer.min.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"},
	"consumer.assignment.interval.ms":  {"group.consumer.min.assignment.interval.ms", "group.consumer.max.assignment.interval.ms"},
	"share.session.timeout.ms":         {"group.share.min.session.timeout.ms", "group.share.max.session.timeout.ms"},
	"share.heartbeat.interval.ms":      {"group.share.min.heartbeat.interval.ms", "group.share.max.heartbeat.interval.ms"},
	"share.assignment.interval.ms":     {"group.share.min.assignment.interval.ms", "group.share.max.assignment.interval.ms"},
	"share.record.lock.duration.ms":    {"group.share.min.record.lock.duration.ms", "group.share.max.record.lock.duration.ms"},
	"share.delivery.count.limit":       {"group.share.min.delivery.count.limit", "group.share.max.delivery.count.limit"},
	"share.partition.max.record.locks": {"group.share.min.partition.max.record.locks", "group.share.max.partition.max.record.locks"},
	"streams.session.timeout.ms":       {"group.streams.min.session.timeout.ms", "group.streams.max.session.timeout.ms"},
	"streams.heartbeat.interval.ms":    {"group.streams.min.heartbeat.interval.ms", "group.streams.max.heartbeat.interval.ms"},
	"streams.assignment.interval.ms":   {"group.streams.min.assignment.interval.ms", "group.streams.max.assignment.interval.ms"},
	"streams.num.standby.replicas":     {"", "group.streams.max.standby.replicas"},
}

// bounds returns the range of an option that is in groupBounds.
func (l *Layers) bounds(name string) (lo, hi int64) {
	b, names := parser{layers: l, scope: ScopeBroker}, groupBounds[name]
	if names[0] != "" {
		lo = b.int64(names[0])
	}
	return lo, b.int64(names[1])
}

func (l *Layers) checkBounds(name string) error {
	if _, ok := groupBounds[name]; !ok {
		return nil
	}
	g := parser{layers: l, scope: ScopeGroup}
	lo, hi := l.bounds(name)
	if n := g.int64(name); n < lo || n > hi {
		return &ValueError{Name: name, Value: l.Group[name], Reason: "Value must be in the range " +
			strconv.FormatInt(lo, 10) + " to " + strconv.FormatInt(hi, 10) + " inclusive"}
	}
	return nil
}

// CheckDynamicBrokerSetting validates one dynamic setting for a broker, or for the whole cluster.
// As in Kafka, an unknown name is accepted, since it may be meant for a later version. For a
// *ReadOnlyError or a *ValueError, Kafka responds with INVALID_REQUEST, and for a *ConflictError
// with INVALID_CONFIG.
func CheckDynamicBrokerSetting(name, value string, wholeCluster bool) error {
	if err := CheckDynamicBrokerOption(name, wholeCluster); err != nil {
		return err
	}
	o, ok := Lookup(ScopeBroker, name)
	if !ok {
		return nil
	}
	if name == "min.insync.replicas" && !wholeCluster {
		// The controller tracks eligible leader replicas (KIP-966) and must use the same value as every leader.
		return &ConflictError{
			Names:  []string{name},
			Reason: "Broker-level min.insync.replicas cannot be altered; set it for all brokers or for a topic",
		}
	}
	shared := strings.HasPrefix(name, backupOption) || strings.HasPrefix(name, "karst.balance") ||
		name == AcceptedFindingsKey || IsTopicPolicy(name)
	if shared && !wholeCluster {
		// Any broker may become a leader or the controller, so all must agree on the settings for
		// backups, balancing, findings and the topic policy.
		return &ConflictError{Names: []string{name}, Reason: name + " cannot be set for a single broker; set it for " +
			"all brokers"}
	}
	if name == "max.connections.per.ip.overrides" {
		if _, err := parseOverrides(value); err != nil {
			return &ValueError{Name: name, Value: value, Reason: "Expected host:count,host:count,..."}
		}
	}
	return o.Check(value)
}

// CheckDynamicBrokerOption returns an error if an option cannot be set or deleted at run time.
func CheckDynamicBrokerOption(name string, wholeCluster bool) error {
	o, ok := Lookup(ScopeBroker, name)
	if !ok {
		return nil
	}
	_, ofListener := baseName(name)
	switch {
	case o.Update == UpdateReadOnly:
		return &ReadOnlyError{Name: name, Reason: "Cannot update these configs dynamically"}
	case o.Update == UpdatePerBroker && wholeCluster:
		return &ReadOnlyError{
			Name:   name,
			Reason: "Cannot update these configs at default cluster level, broker id must be specified",
		}
	case !ofListener && (strings.HasPrefix(name, "ssl.keystore.") || strings.HasPrefix(name, "ssl.truststore.") ||
		name == "ssl.key.password"):
		return &ReadOnlyError{
			Name:   name,
			Reason: "These security configs can be changed only per listener, with a listener.name.<listener> prefix",
		}
	}
	return nil
}

// DescribeTopic returns every option of a topic with its effective value, by name.
func (l *Layers) DescribeTopic() []Value { return l.describe(ScopeTopic) }

// DescribeGroup returns every option of a group with its effective value, by name.
func (l *Layers) DescribeGroup() []Value { return l.describe(ScopeGroup) }

func (l *Layers) describe(s Scope) []Value {
	var out []Value
	for _, o := range table().all {
		if o.Scope != s {
			continue
		}
		if v, ok := l.resourceValue(s, o.Name); ok {
			out = append(out, v)
		}
	}
	return out
}

// DescribeBroker returns the effective value of every broker option, sorted by name. It includes per-listener settings and
// unknown names. The values of unknown names are hidden, because they may be secrets.
func (l *Layers) DescribeBroker() []Value {
	names := map[string]bool{}
	for _, o := range table().all {
		if o.Scope == ScopeBroker {
			names[o.Name] = true
		}
	}
	for _, layer := range l.brokerLayers() {
		for n := range layer.values {
			names[n] = true
		}
	}
	var out []Value
	for _, n := range slices.Sorted(maps.Keys(names)) {
		if v, ok := l.BrokerValue(n); ok {
			out = append(out, v)
		} else if v, ok := l.unknownValue(n); ok {
			out = append(out, v)
		}
	}
	return out
}

// DescribeClusterDefault returns the dynamic cluster-wide defaults, sorted by name.
func (l *Layers) DescribeClusterDefault() []Value {
	only := Layers{ClusterDefault: l.ClusterDefault, Brokers: l.Brokers}
	var out []Value
	for _, n := range slices.Sorted(maps.Keys(l.ClusterDefault)) {
		v, ok := only.BrokerValue(n)
		if !ok {
			v, ok = only.unknownValue(n)
		}
		v.Synonyms = slices.DeleteFunc(v.Synonyms, func(s Synonym) bool { return s.Source != SourceClusterDefault })
		if ok {
			out = append(out, v)
		}
	}
	return out
}

// unknownValue describes a broker setting whose name is not in the table of options. It returns
// false for a hidden option, and for a name that is not set.
func (l *Layers) unknownValue(name string) (Value, bool) {
	if _, known := Lookup(ScopeBroker, name); known || isProvidedMark(name) {
		return Value{}, false
	}
	v := Value{Option: Option{Name: name, Scope: ScopeBroker, Sensitive: true}, Null: true}
	for _, layer := range l.brokerLayers() {
		if _, set := layer.values[name]; !set {
			continue
		}
		v.Source = cmp.Or(v.Source, layer.source)
		v.Synonyms = append(v.Synonyms, Synonym{Name: name, Null: true, Source: layer.source})
	}
	return v, v.Source != 0
}
