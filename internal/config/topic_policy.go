package config

import (
	"regexp"
	"regexp/syntax"
	"slices"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// The settings of the topic policy, which package controller enforces. Any broker accepts admin
// requests, so if the brokers' files differ, all brokers use the strictest combination of them.
const (
	MinReplicationFactorKey = "karst.topic.min.replication.factor"
	MaxTopicPartitionsKey   = "karst.topic.max.partitions"
	ProtectedTopicsKey      = "karst.topic.protected"
)

// IsTopicPolicy reports whether a broker setting belongs to the topic policy.
func IsTopicPolicy(name string) bool {
	return name == MinReplicationFactorKey || name == MaxTopicPartitionsKey || name == ProtectedTopicsKey
}

// TopicPatterns are regular expressions for whole topic names.
type TopicPatterns []*regexp.Regexp

// Match reports whether one of the patterns matches the whole name.
func (p TopicPatterns) Match(topic string) bool {
	return slices.ContainsFunc(p, func(re *regexp.Regexp) bool { return re.FindString(topic) == topic })
}

// ProtectedTopics returns the effective patterns. It skips an invalid pattern, which a release that
// did not know the setting may have stored.
func (l *Layers) ProtectedTopics() (patterns TopicPatterns) {
	list, _, _ := l.effectiveValue(mustFind(ScopeBroker, ProtectedTopicsKey))
	for _, expr := range SplitList(list) {
		if re, err := lazyregexp.CompileBounded(expr); err == nil {
			re.Longest()
			patterns = append(patterns, re)
		}
	}
	return patterns
}

// protectedAtPeers returns the patterns of all brokers, if another broker has an additional one.
func (l *Layers) protectedAtPeers(o *Option) (list string, src Source, found bool) {
	list, _, src = l.inheritedValue(o)
	for _, peer := range l.Peers() {
		other := Layers{Broker: peer.Broker, ClusterDefault: l.ClusterDefault, Static: peer.Static}
		theirs, _, source := other.inheritedValue(o)
		if both := AppendList(list, theirs); both != list {
			list, src, found = both, source, true
		}
	}
	return list, src, found
}

// checkTopicPatterns also rejects valid expressions that would protect less than their author
// expects: shell wildcards, unexpanded variables, and text that no topic name contains.
func checkTopicPatterns(list string) string {
	for _, expr := range SplitList(list) {
		tree, err := syntax.Parse(expr, syntax.Perl)
		if err == nil {
			_, err = lazyregexp.CompileBounded(expr)
		}
		if err != nil || hasMistake(tree) || variable().MatchString(expr) {
			return "Expected comma-separated regular expressions that match whole topic names, such as " +
				`orders,billing\..* (write .* instead of *), but found ` + expr
		}
	}
	return ""
}

var (
	variable  = lazyregexp.New(`\$[\w({]`)
	topicText = lazyregexp.New(`^[\w.-]*$`)
)

// hasMistake finds a character that topic names cannot contain, or a * after a single character.
func hasMistake(re *syntax.Regexp) bool {
	switch {
	case re.Op == syntax.OpLiteral:
		return !topicText().MatchString(string(re.Rune))
	case re.Op == syntax.OpStar && re.Sub[0].Op == syntax.OpLiteral && len(re.Sub[0].Rune) == 1:
		return true
	}
	return slices.ContainsFunc(re.Sub, hasMistake)
}
