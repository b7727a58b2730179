package mirror

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/protocol/private"
)

// A mirror copies no settings of brokers, since each cluster has its own operator. Most differences
// are harmless, and a list of them all would hide the few that are not. So the preview names only
// those with which this cluster keeps less than the source, or refuses what the source takes.

// lowerLimits has the settings of brokers that do harm if they are lower here, with that harm.
var lowerLimits = []struct{ name, harm string }{
	{"offsets.retention.minutes", "groups without members lose their offsets sooner"},
	{"offset.metadata.max.bytes", "commits with longer metadata are refused"},
	{"transaction.max.timeout.ms", "producers with a longer transaction timeout cannot start"},
	{"transactional.id.expiration.ms", "idle transactional producers lose their ids sooner"},
	{"producer.id.expiration.ms", "the retries of idle producers are no longer recognised after a shorter time"},
	{"default.replication.factor", "the copies have fewer replicas"},
	{"min.insync.replicas", "records are acknowledged by fewer replicas"},
}

// RiskyBrokerSettings returns a warning for each setting of this cluster's brokers that can lose
// something which the source's value keeps.
func RiskyBrokerSettings(source map[string]SourceSetting, local config.Layers) (notes []private.MirrorNote) {
	warn := func(name, here, there, harm string) {
		notes = append(notes, private.MirrorNote{Kind: private.NoteWarning, Text: fmt.Sprintf(
			"the brokers have %s=%s here and %s at the source, so %s here", name, here, there, harm)})
	}
	for _, s := range lowerLimits {
		there, err := strconv.ParseInt(source[s.name].Value, 10, 64)
		if here := local.BrokerInt(s.name); err == nil && here < there {
			warn(s.name, strconv.FormatInt(here, 10), source[s.name].Value, s.harm)
		}
	}
	const unclean = "unclean.leader.election.enable"
	if source[unclean].Value == "false" && local.BrokerBool(unclean) {
		warn(unclean, "true", "false", "an election can lose acknowledged records")
	}
	for _, s := range []struct{ name, ofTopic, there string }{
		{"log.cleanup.policy", cleanupPolicy, source["log.cleanup.policy"].Value},
		{"log.retention.bytes", retentionBytes, source["log.retention.bytes"].Value},
		{"log.retention.ms", retentionMs, defaultRetention(source)},
	} {
		here, _ := local.TopicValue(s.ofTopic) // the setting exists
		less := retentionLimit(here.Value) < retentionLimit(s.there)
		if s.ofTopic == cleanupPolicy {
			less = !slices.Equal(policies(here.Value), policies(s.there))
		}
		if less && s.there != "" {
			warn(s.name, here.Value, s.there, "topics that are created later can keep fewer records")
		}
	}
	return notes
}

// defaultRetention returns the retention.ms that the source's brokers give a topic, or "" if they
// do not report it.
func defaultRetention(source map[string]SourceSetting) string {
	inMillis := func(name string, unit time.Duration) string {
		n, err := strconv.ParseInt(source[name].Value, 10, 32)
		if err != nil {
			return ""
		}
		return strconv.FormatInt(max(-1, n*unit.Milliseconds()), 10)
	}
	return cmp.Or(source["log.retention.ms"].Value, inMillis("log.retention.minutes", time.Minute),
		inMillis("log.retention.hours", time.Hour))
}
