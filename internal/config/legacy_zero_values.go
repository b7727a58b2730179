package config

import (
	"math"
	"slices"
	"strings"
	"time"
)

// Earlier releases interpreted 0 as "no limit" in a few options where Kafka takes it literally. An
// upgrade must not stop producers, lock out clients or delete records. So a legacy zero, which is a
// 0 that such a release stored or that is in a broker's file, keeps its old meaning and is reported
// as a ProblematicSetting. A 0 that a client sets now is stored as exactZero, which has Kafka's
// meaning. The two differ only in their text, so the metadata log needs no new command, and earlier
// releases can still read the value.

// exactZero is the stored spelling of a 0 that really means zero. It differs from a stored "0",
// which keeps the meaning that earlier releases gave it. Clients see "0".
const exactZero = "+0000"

func hasExactZero(name string) bool {
	return slices.Contains([]string{
		"max.message.bytes", "message.max.bytes", "retention.bytes", "log.retention.bytes",
		"retention.ms", "log.retention.ms", "max.connections.per.ip",
	}, name)
}

// ProblematicSetting is a setting whose value is still interpreted as an earlier release did,
// although Kafka interprets it differently or users mean something else by it.
type ProblematicSetting struct {
	Name   string // the option that holds the value
	Source Source
	Reason string // how Karst interprets the value: a lower-case clause without secrets
	Fix    string // what to write instead
	Set    string // for a zero, the NAME=VALUE settings that have the same effect
}

// Error names the option, explains how its value is interpreted, and suggests a replacement.
func (o ProblematicSetting) Error() string { return o.Name + ": " + o.Reason + "; " + o.Fix }

// storedSetting returns the setting that gives an option its value, as it is stored.
func (p *parser) storedSetting(name string) Synonym {
	names := []string{name}
	if p.scope != ScopeBroker {
		if raw, set := p.layers.resourceLayer(p.scope)[name]; set {
			return Synonym{Name: name, Value: ParseStoredValue(raw).Value, Source: ownSource(p.scope)}
		}
		names = p.option(name).Synonyms
	}
	for _, layer := range p.layers.brokerLayers() {
		for _, n := range names {
			if raw, set := layer.values[n]; set {
				return Synonym{Name: n, Value: raw, Source: layer.source}
			}
		}
	}
	return Synonym{Name: name, Source: SourceDefault}
}

// isLegacyZero reports whether an option has a 0 that keeps the meaning of earlier releases, as
// opposed to exactZero.
func (p *parser) isLegacyZero(name string) bool {
	return p.int64(name) == 0 && p.storedSetting(name).Value != exactZero
}

// hasLegacyZeros reports whether two zeros stand for a retention without limits.
func (p *parser) hasLegacyZeros() bool {
	return p.isLegacyZero("retention.bytes") && p.isLegacyZero("retention.ms")
}

// maxBatchBytes reads max.message.bytes. It never returns 0, which package batch treats as no
// limit. A literal 0 becomes 1, into which no batch fits either.
func (p *parser) maxBatchBytes() int32 {
	if p.isLegacyZero("max.message.bytes") {
		return math.MaxInt32
	}
	return max(1, p.int32("max.message.bytes"))
}

// retentionLimits reads retention.bytes and retention.ms. It never returns two zeros, which a log
// treats as no limit.
func (p *parser) retentionLimits() (bytes int64, age time.Duration) {
	bytes, age = max(-1, p.int64("retention.bytes")), p.duration("retention.ms")
	switch {
	case bytes != 0 || age != 0:
		return bytes, age
	case p.hasLegacyZeros():
		return -1, -1
	}
	return 0, time.Millisecond
}

// maxConnectionsPerIP reads max.connections.per.ip. It returns -1 if only the addresses in
// max.connections.per.ip.overrides may connect.
func (p *parser) maxConnectionsPerIP() int32 {
	if p.storedSetting(perIPOption).Value == exactZero && p.string(overridesOption) != "" {
		return -1
	}
	return p.int32(perIPOption)
}

const perIPOption, overridesOption = "max.connections.per.ip", "max.connections.per.ip.overrides"

// LegacyZeroSettings lists the effective settings whose value 0 is still interpreted as earlier
// releases did. It includes a topic's settings if l.Topic is set; ProblematicSetting.Source
// distinguishes those from the broker's.
func (l *Layers) LegacyZeroSettings() (found []ProblematicSetting) {
	topic, broker := &parser{layers: l, scope: ScopeTopic}, &parser{layers: l, scope: ScopeBroker}
	add := func(s Synonym, reason, fix string) {
		set := s.Name + "=2147483647"
		if prefix, _, both := strings.Cut(s.Name, "retention."); both {
			set = prefix + "retention.bytes=-1 " + prefix + "retention.ms=-1"
		}
		found = append(found, ProblematicSetting{Name: s.Name, Source: s.Source, Reason: reason, Fix: fix, Set: set})
	}
	const noLimit = "set it to 2147483647 for no limit"
	if topic.isLegacyZero("max.message.bytes") {
		add(topic.storedSetting("max.message.bytes"), "Karst treats this 0 as no limit, but Kafka would reject every batch",
			noLimit)
	}
	if topic.isLegacyZero("retention.bytes") && topic.isLegacyZero("retention.ms") {
		s := topic.storedSetting("retention.bytes")
		if other := topic.storedSetting("retention.ms"); other.Source < s.Source {
			s = other
		}
		add(s, "Karst treats this retention of 0 bytes and 0 ms as no limit, but Kafka would delete all records",
			"set both the retention size and the retention time to -1 for no limit")
	}
	if broker.isLegacyZero("max.connections") {
		add(broker.storedSetting("max.connections"), "Karst treats this 0 as no limit, but Kafka would reject all "+
			"client connections", noLimit)
	}
	if broker.isLegacyZero(perIPOption) {
		add(broker.storedSetting(perIPOption), "Karst treats this 0 as no limit, but Kafka would accept connections "+
			"only from the addresses in max.connections.per.ip.overrides",
			noLimit+", or set it to 0 again with kctl, which applies Kafka's behavior")
	}
	return found
}

// CheckConnectionLimits rejects a change of settings that would lock out every client, including
// the client that could undo the change. l holds the broker's other settings.
func CheckConnectionLimits(l Layers, before, after map[string]string) error {
	const total = "max.connections"
	if after[total] == "0" && before[total] != "0" {
		return &ValueError{Name: total, Value: "0", Reason: "No client would be able to connect; use 2147483647 for no limit"}
	}
	l.Broker = after
	p := parser{layers: &l, scope: ScopeBroker}
	if after[perIPOption] == exactZero && p.string(overridesOption) == "" {
		return &ValueError{Name: perIPOption, Value: "0", Reason: "Value can be 0 only if " + overridesOption + " is set"}
	}
	return nil
}

// PreserveLegacyZeros keeps the meaning that earlier releases gave to a stored 0 when a request replaces
// all settings of a resource. A tool sends back the values that it does not change, so such a 0
// must not become a literal zero.
func PreserveLegacyZeros(before, after map[string]string) {
	for name, value := range after {
		if old := strings.TrimSpace(before[name]); value == exactZero && old != "" && strings.Trim(old, "+-0") == "" {
			after[name] = before[name]
		}
	}
}

// defaultsForZero are the tuning options for which 0 cannot work, and is read as the default.
var defaultsForZero = []string{
	"connections.max.idle.ms", "log.cleaner.backoff.ms", "log.cleaner.dedupe.buffer.size",
	"log.flush.offset.checkpoint.interval.ms", "replica.fetch.backoff.ms", "replica.fetch.max.bytes",
	"replica.fetch.response.max.bytes", "replica.fetch.wait.max.ms", "replica.high.watermark.checkpoint.interval.ms",
	"replica.lag.time.max.ms", "replica.socket.timeout.ms",
}

func (p *brokerParser) warnOfZeros() {
	for _, name := range defaultsForZero {
		if p.int64(name) == 0 {
			p.warn("0 is treated as the default value ("+p.option(name).Default+"); the minimum is 1", name)
		}
	}
}
