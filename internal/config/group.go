package config

import (
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/timeparse"
)

// GroupConfig holds a group's effective settings: the group's own settings override the broker's
// group.* options. It covers consumer, share and streams groups, whose assignments the broker
// computes; Groups configures classic groups.
type GroupConfig struct {
	Consumer ConsumerGroup
	Share    ShareGroup
	Streams  StreamsGroup
}

// Membership holds the settings that consumer, share and streams groups have in common. In the
// names of options, KIND stands for consumer, share or streams.
type Membership struct {
	Enabled            bool          // group.coordinator.rebalance.protocols; share groups are always enabled, as in Kafka
	SessionTimeout     time.Duration // KIND.session.timeout.ms
	HeartbeatInterval  time.Duration // KIND.heartbeat.interval.ms
	AssignmentInterval time.Duration // KIND.assignment.interval.ms
	MaxSize            int           // group.KIND.max.size, in members
	// AssignmentIntervalSet is false if the interval is the built-in default. Small groups use a
	// shorter interval in that case.
	AssignmentIntervalSet bool
}

// ConsumerGroup configures a group of the consumer protocol (KIP-848).
type ConsumerGroup struct {
	Membership
	Assignors          []string // group.consumer.assignors: "uniform" or "range", at least one; the first is the default
	Upgrade, Downgrade bool     // group.consumer.migration.policy
}

// ShareGroup configures a share group (KIP-932).
type ShareGroup struct {
	Membership
	LockDuration  time.Duration // share.record.lock.duration.ms
	DeliveryLimit int           // share.delivery.count.limit
	MaxLocks      int           // share.partition.max.record.locks
	Renew         bool          // share.renew.acknowledge.enable
	ReadCommitted bool          // share.isolation.level
	OffsetReset   string        // share.auto.offset.reset: "latest", "earliest" or "by_duration"
	ResetDuration time.Duration // with "by_duration"
	DeadLetters   DeadLetters
	Backoff       time.Duration // karst.share.retry.backoff.ms
	MaxBackoff    time.Duration // karst.share.retry.backoff.max.ms
	Delay         time.Duration // karst.share.delivery.delay.ms
}

// The settings that delay the delivery of records to a share group.
const (
	ShareRetryBackoffKey    = "karst.share.retry.backoff.ms"
	ShareMaxRetryBackoffKey = "karst.share.retry.backoff.max.ms"
	ShareDeliveryDelayKey   = "karst.share.delivery.delay.ms"
)

// The group setting that names a dead-letter topic, and the topic setting that allows dead-letter
// records to be written to it.
const (
	DeadLetterTopicKey  = "errors.deadletterqueue.topic.name"
	DeadLetterEnableKey = "errors.deadletterqueue.group.enable"
)

// DeadLetters configures the dead-letter topic of a share group (KIP-1191).
type DeadLetters struct {
	Topic      string // errors.deadletterqueue.topic.name; empty: none
	CopyRecord bool   // errors.deadletterqueue.copy.record.enable
	Prefix     string // errors.deadletterqueue.topic.name.prefix
	AutoCreate bool   // errors.deadletterqueue.auto.create.topics.enable
}

// StreamsGroup configures a streams group (KIP-1071).
type StreamsGroup struct {
	Membership
	InitialDelay time.Duration // streams.initial.rebalance.delay.ms
	Standbys     int           // streams.num.standby.replicas
	RackTags     []string      // streams.rack.aware.assignment.tags
}

// Share configures a broker's share sessions and the topic __share_group_state.
type Share struct {
	MaxSessions       int           // group.share.max.share.sessions
	Partitions        int32         // share.coordinator.state.topic.num.partitions
	ReplicationFactor int16         // share.coordinator.state.topic.replication.factor
	MinISR            int16         // share.coordinator.state.topic.min.isr
	SegmentBytes      int32         // share.coordinator.state.topic.segment.bytes, at least 1 MiB
	Codec             int8          // share.coordinator.state.topic.compression.codec, by Kafka's number
	LoadBufferBytes   int           // share.coordinator.load.buffer.size
	WriteTimeout      time.Duration // share.coordinator.write.timeout.ms
}

// ParseGroup returns the typed settings of the group whose own settings are l.Group. The layers must have been checked.
// A value of the group that is outside the broker's present bounds counts as the nearest bound (KIP-1240).
func ParseGroup(l Layers) GroupConfig {
	p := groupParser{group: parser{layers: &l, scope: ScopeGroup}, broker: parser{layers: &l, scope: ScopeBroker}}
	return GroupConfig{Consumer: p.consumer(), Share: p.share(), Streams: p.streams()}
}

type groupParser struct{ group, broker parser }

func (p *groupParser) clampedToBounds(name string) int64 {
	n := p.group.int64(name)
	if p.group.source(name) != SourceGroup {
		return n
	}
	lo, hi := p.group.layers.bounds(name)
	return max(lo, min(n, hi))
}

func (p *groupParser) membership(kind string) Membership {
	return Membership{
		Enabled:            kind == "share" || slices.Contains(p.broker.list("group.coordinator.rebalance.protocols"), kind),
		SessionTimeout:     millis(p.clampedToBounds(kind + ".session.timeout.ms")),
		HeartbeatInterval:  millis(p.clampedToBounds(kind + ".heartbeat.interval.ms")),
		AssignmentInterval: millis(p.clampedToBounds(kind + ".assignment.interval.ms")),
		MaxSize:            int(p.broker.int32("group." + kind + ".max.size")),

		AssignmentIntervalSet: p.group.isSet(kind + ".assignment.interval.ms"),
	}
}

func (p *groupParser) consumer() ConsumerGroup {
	policy := strings.ToLower(p.broker.string("group.consumer.migration.policy"))
	known, _ := p.broker.assignors("consumer")
	return ConsumerGroup{
		Membership: p.membership("consumer"),
		Assignors:  known,
		Upgrade:    policy == "upgrade" || policy == "bidirectional",
		Downgrade:  policy == "downgrade" || policy == "bidirectional",
	}
}

func (p *groupParser) share() ShareGroup {
	reset, duration, _ := strings.Cut(p.group.string("share.auto.offset.reset"), ":")
	age, _ := timeparse.ISODuration(duration) // 0 without a duration, and the longest if it does not fit
	return ShareGroup{
		Membership:    p.membership("share"),
		LockDuration:  millis(p.clampedToBounds("share.record.lock.duration.ms")),
		DeliveryLimit: int(p.clampedToBounds("share.delivery.count.limit")),
		MaxLocks:      int(p.clampedToBounds("share.partition.max.record.locks")),
		Renew:         p.group.bool("share.renew.acknowledge.enable"),
		ReadCommitted: p.group.string("share.isolation.level") == "read_committed",
		OffsetReset:   reset,
		ResetDuration: age,
		Backoff:       p.group.duration(ShareRetryBackoffKey),
		MaxBackoff:    p.group.duration(ShareMaxRetryBackoffKey),
		Delay:         p.group.duration(ShareDeliveryDelayKey),
		DeadLetters: DeadLetters{
			Topic:      p.group.string(DeadLetterTopicKey),
			CopyRecord: p.group.bool("errors.deadletterqueue.copy.record.enable"),
			Prefix:     p.broker.string("errors.deadletterqueue.topic.name.prefix"),
			AutoCreate: p.broker.bool("errors.deadletterqueue.auto.create.topics.enable"),
		},
	}
}

func (p *groupParser) streams() StreamsGroup {
	return StreamsGroup{
		Membership:   p.membership("streams"),
		InitialDelay: p.group.duration("streams.initial.rebalance.delay.ms"),
		Standbys:     int(p.clampedToBounds("streams.num.standby.replicas")),
		RackTags:     p.group.list("streams.rack.aware.assignment.tags"),
	}
}

// assignorClasses are the Java classes by which Kafka's settings may name its built-in assignors.
var assignorClasses = map[string]string{
	"org.apache.kafka.coordinator.group.assignor.UniformAssignor":            "uniform",
	"org.apache.kafka.coordinator.group.assignor.RangeAssignor":              "range",
	"org.apache.kafka.coordinator.group.assignor.SimpleAssignor":             "simple",
	"org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor": "sticky",
}

// assignors splits the list group.KIND.assignors into built-in assignors and plug-ins. If the list
// names no built-in assignor, all built-in ones are offered.
func (p *parser) assignors(kind string) (known, plugins []string) {
	option := "group." + kind + ".assignors"
	builtIn := SplitList(p.option(option).Default)
	for _, name := range p.list(option) {
		if short, ok := assignorClasses[name]; ok {
			name = short
		}
		if slices.Contains(builtIn, name) {
			known = append(known, name)
		} else {
			plugins = append(plugins, name)
		}
	}
	if len(known) == 0 {
		known = builtIn
	}
	return known, plugins
}

// warnOfGroupDefaults reports group.* options that cannot work as written. They are only warnings,
// because a file that an earlier release accepted must still start the broker.
func (p *brokerParser) warnOfGroupDefaults() {
	for _, kind := range []string{"consumer", "share", "streams"} {
		prefix := "group." + kind
		if known, plugins := p.assignors(kind); len(plugins) > 0 {
			p.warn("cannot load "+strings.Join(plugins, ", ")+"; groups will use the "+
				strings.Join(known, " or ")+" assignor", prefix+".assignors")
		}
		if session, heartbeat := prefix+".session.timeout.ms", prefix+".heartbeat.interval.ms"; p.int64(session) <= p.int64(heartbeat) {
			p.warn("members will time out between heartbeats; set the session timeout higher than the heartbeat interval",
				session, heartbeat)
		}
	}
}

func (p *brokerParser) share() Share {
	const codec = "share.coordinator.state.topic.compression.codec"
	number := p.int32(codec)
	if number < 0 || number > 4 {
		p.warn("invalid codec id: expected a number from 0 to 4; the share state topic will not be compressed", codec)
		number = 0
	}
	return Share{
		MaxSessions:       int(p.int32("group.share.max.share.sessions")),
		Partitions:        p.int32("share.coordinator.state.topic.num.partitions"),
		ReplicationFactor: int16(p.int32("share.coordinator.state.topic.replication.factor")),
		MinISR:            int16(p.int32("share.coordinator.state.topic.min.isr")),
		SegmentBytes:      max(p.int32("share.coordinator.state.topic.segment.bytes"), minSegmentBytes),
		Codec:             int8(number),
		LoadBufferBytes:   int(p.int32("share.coordinator.load.buffer.size")),
		WriteTimeout:      p.duration("share.coordinator.write.timeout.ms"),
	}
}
