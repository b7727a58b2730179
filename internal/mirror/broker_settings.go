package mirror

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A mirror does not copy broker settings, because each cluster has its own operator. Most
// differences are harmless, and a list of all of them would hide the few that matter. The preview
// therefore reports only the settings with which this cluster retains less than the source, or
// rejects what the source accepts.

// weakerTopics maps the description of a setting to the mirror topics that, because of it, give
// weaker guarantees than their source topics or have only the nearest valid value. A single default
// can affect thousands of topics, so they share one note.
type weakerTopics map[string][]string

func (w weakerTopics) add(s *SourceTopic, names Filter, local config.Layers) {
	for name, there := range s.Settings {
		here, known := local.TopicValue(name)
		if !known || here.Value == there.Value || !names.Match(name) {
			continue
		}
		if o, _ := config.Lookup(config.ScopeTopic, name); here.Value == nearestValue(o, there.Value) {
			text := fmt.Sprintf("%s=%s in this cluster, the closest valid value to the source's %s",
				name, here.Value, there.Value)
			w[text] = append(w[text], s.Name)
		} else if harm := here.Option.DescribeLostGuarantee(here.Value, there.Value); harm != "" {
			text := weakerText(name, here.Value, there.Value, harm)
			w[text] = append(w[text], s.Name)
		}
	}
}

func (w weakerTopics) notes() (notes []kctlmsg.MirrorNote) {
	for _, text := range slices.Sorted(maps.Keys(w)) {
		first, have := w[text][0], " has "
		if more := len(w[text]) - 1; more > 0 {
			have = fmt.Sprintf(" and %d more have ", more)
		}
		notes = append(notes,
			kctlmsg.MirrorNote{Kind: kctlmsg.MirrorNoteWarning, Topic: first, Text: "topic " + first + have + text})
	}
	return notes
}

func weakerText(name, here, there, harm string) string {
	return fmt.Sprintf("%s=%s in this cluster (%s on the source), so %s", name, here, there, harm)
}

// RiskyBrokerSettings returns a warning for each local broker setting that can lose data which the
// source's value would retain.
func RiskyBrokerSettings(source map[string]SourceSetting, local config.Layers) (notes []kctlmsg.MirrorNote) {
	warn := func(name, here, there, harm string) {
		text := "the brokers have " + weakerText(name, here, there, harm)
		notes = append(notes, kctlmsg.MirrorNote{Kind: kctlmsg.MirrorNoteWarning, Text: text})
	}
	for _, o := range config.Options(config.ScopeBroker) {
		here, _ := local.BrokerValue(o.Name)
		if o.Name == "offsets.retention.minutes" && !local.IsSetOnAllBrokers(o.Name) {
			continue // copied offsets are kept while they are within the log
		}
		if harm := o.DescribeLostGuarantee(here.Value, source[o.Name].Value); harm != "" {
			warn(o.Name, here.Value, source[o.Name].Value, harm)
		}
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
			warn(s.name, here.Value, s.there, "new topics may retain fewer records than on the source")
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
