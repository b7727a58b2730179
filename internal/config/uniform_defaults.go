package config

import (
	"math"
	"slices"
	"strings"
)

// Each broker has its own configuration file, so brokers can have different defaults. For a default
// that controls what is deleted, Layers returns the value of the broker that retains the most. A
// line that is missing from one broker's file therefore deletes no data.

// UniformDefault is a default that should be the same on all brokers.
type UniformDefault struct {
	Scope Scope
	Name  string
	// ControlsDeletion is set if the value determines what is deleted, so that the longest
	// retention of all brokers applies. It is also set for the topic policy, of which the strictest
	// values apply. Otherwise the value affects only guarantees, and each broker uses its own.
	ControlsDeletion bool
}

const policyOption = "cleanup.policy"

var compared = []UniformDefault{
	{ScopeTopic, policyOption, true},
	{ScopeTopic, "retention.ms", true},
	{ScopeTopic, "retention.bytes", true},
	{ScopeTopic, "delete.retention.ms", true},
	{ScopeTopic, "min.compaction.lag.ms", true},
	{ScopeTopic, "max.compaction.lag.ms", true},
	{ScopeBroker, "offsets.retention.minutes", true},
	{ScopeBroker, "producer.id.expiration.ms", true},
	{ScopeBroker, "transactional.id.expiration.ms", true},
	{ScopeBroker, "karst.backup.retention.ms", true},
	{ScopeBroker, backupOption, true},
	{ScopeBroker, "log.cleaner.enable", true},
	{ScopeBroker, "karst.mirror.delete.delay.ms", true},
	{ScopeBroker, "karst.delete.grace", true},
	{ScopeBroker, MinReplicationFactorKey, true},
	{ScopeBroker, MaxTopicPartitionsKey, true},
	{ScopeBroker, ProtectedTopicsKey, true},
	{ScopeTopic, "min.insync.replicas", false},
	{ScopeTopic, "unclean.leader.election.enable", false},
	{ScopeTopic, "karst.durability", false},
	{ScopeTopic, "flush.messages", false},
	{ScopeTopic, "flush.ms", false},
	{ScopeTopic, "max.message.bytes", false},
	{ScopeTopic, "message.timestamp.type", false},
	{ScopeTopic, "message.timestamp.after.max.ms", false},
	{ScopeTopic, "message.timestamp.before.max.ms", false},
	{ScopeBroker, "default.replication.factor", false},
	{ScopeBroker, "offsets.topic.replication.factor", false},
	{ScopeBroker, "num.partitions", false},
	{ScopeBroker, "auto.create.topics.enable", false},
	{ScopeBroker, "delete.topic.enable", false},
	{ScopeBroker, "delegation.token.expiry.time.ms", false},
	{ScopeBroker, "delegation.token.max.lifetime.ms", false},
	{ScopeBroker, "transaction.max.timeout.ms", false},
	{ScopeBroker, "group.share.delivery.count.limit", false},
	{ScopeBroker, "karst.group.new.partitions.from.start", false},
	{ScopeBroker, "karst.flush.interval.ms", false},
	{ScopeBroker, "karst.backup.interval.ms", false},
}

// UniformDefaults lists the defaults that should be the same on all brokers.
func UniformDefaults() []UniformDefault { return slices.Clone(compared) }

// BrokerOptionNames returns the names under which a broker can set the default. The first name has
// the unit in which Value returns it.
func (c UniformDefault) BrokerOptionNames() []string {
	if c.Scope == ScopeBroker {
		return []string{c.Name}
	}
	return mustFind(c.Scope, c.Name).Synonyms
}

// Value returns the effective value of the default in l, and the layer that sets it. The value is
// normalized, so that equivalent values compare equal.
func (c UniformDefault) Value(l Layers) (string, Source) {
	o := mustFind(c.Scope, c.Name)
	value, _, source := l.effectiveValue(o)
	switch {
	case o.Type == TypeList:
		value = sortedList(value)
	case c.ControlsDeletion && l.retentionRank(o) == unlimitedRank:
		value = "-1"
	}
	return value, source
}

// UniformDefaultSettings returns the subset of a broker's static settings that other brokers need
// to compare their defaults.
func UniformDefaultSettings(static map[string]string) map[string]string {
	part := map[string]string{}
	for _, c := range compared {
		for _, name := range c.BrokerOptionNames() {
			if value, set := static[name]; set {
				part[name] = value
			}
		}
	}
	return part
}

// PeerSettings holds another broker's own layers: its dynamic per-broker settings and its static
// settings.
type PeerSettings struct{ Broker, Static map[string]string }

// longerRetentionAtPeer returns the effective value of an option if another broker's value retains
// more data than this broker's.
func (l *Layers) longerRetentionAtPeer(o *Option) (value string, src Source, found bool) {
	if l.Peers == nil || !slices.ContainsFunc(compared, func(c UniformDefault) bool { return c.ControlsDeletion && c.Name == o.Name }) {
		return "", 0, false
	}
	if o.Name == ProtectedTopicsKey {
		return l.protectedAtPeers(o)
	}
	best := *l
	best.Peers = nil
	for _, peer := range l.Peers() {
		other := best
		other.Broker, other.Static = peer.Broker, peer.Static
		if o.Name == policyOption {
			own, _, ownSource := best.effectiveValue(o)
			if its, _, source := other.effectiveValue(o); sortedList(its) != sortedList(own) {
				return "", min(source, ownSource), true // each policy deletes records that the other retains
			}
		} else if other.retentionRank(o) > best.retentionRank(o) {
			best, found = other, true
			value, src = UniformDefault{o.Scope, o.Name, true}.Value(other)
		}
	}
	return value, src, found
}

// IsSetOnAllBrokers reports whether every broker sets a compared broker option. If the built-in
// default retains more than any value, it stays in effect as long as one broker leaves the option
// unset.
func (l *Layers) IsSetOnAllBrokers(name string) bool {
	o := mustFind(ScopeBroker, name)
	isDefault := func(p PeerSettings) bool {
		other := Layers{Broker: p.Broker, ClusterDefault: l.ClusterDefault, Static: p.Static}
		_, _, source := other.inheritedValue(o)
		return source == SourceDefault
	}
	return !isDefault(PeerSettings{l.Broker, l.Static}) && (l.Peers == nil || !slices.ContainsFunc(l.Peers(), isDefault))
}

// unlimitedRank is the retentionRank of a setting without a limit.
const unlimitedRank = math.MaxUint64

// retentionRank orders the values of an option: the more data a value retains, the higher its rank.
func (l *Layers) retentionRank(o *Option) uint64 {
	p := parser{layers: l, scope: o.Scope}
	if o.Type == TypeBoolean { // enabled backups and a disabled cleaner retain more
		if p.bool(o.Name) == (o.Name == backupOption) {
			return 1
		}
		return 0
	}
	n := p.int64(o.Name)
	if o.Name == MaxTopicPartitionsKey && n > 0 { // a lower limit is stricter, and 0 is none
		n = math.MaxInt64 - n
	}
	if n < 0 || n == 0 && strings.HasPrefix(o.Name, "retention.") && p.hasLegacyZeros() {
		return unlimitedRank
	}
	return uint64(n)
}

func sortedList(list string) string {
	return strings.Join(slices.Compact(slices.Sorted(strings.SplitSeq(strings.ReplaceAll(list, " ", ""), ","))), ",")
}
