package mirror

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// FreezeRejections maps each topic that the source does not allow to be frozen to the reason.
type FreezeRejections map[string]string

// NeedsAlterConfigs is the only reason in FreezeRejections that can be fixed by granting a
// permission.
const NeedsAlterConfigs = "the mirror's user needs AlterConfigs"

// FirstTopic returns the topic that represents all rejected topics in a message. r must not be
// empty.
func (r FreezeRejections) FirstTopic() string { return slices.Min(slices.Collect(maps.Keys(r))) }

// DescribeTopics describes the rejected topics for a message.
func (r FreezeRejections) DescribeTopics() string {
	if len(r) == 1 {
		return "topic " + r.FirstTopic()
	}
	return fmt.Sprintf("topic %s and %d more", r.FirstTopic(), len(r)-1)
}

// Explain returns a message that explains why a cutover cannot freeze the topics that were tried,
// and what to do instead.
func (r FreezeRejections) Explain(m *metadata.Mirror, tried []string) string {
	text := fmt.Sprintf("%s cannot be frozen: %s; ", r.DescribeTopics(), r[r.FirstTopic()])
	if r[r.FirstTopic()] == NeedsAlterConfigs {
		text = fmt.Sprintf("%s on %s in the source cluster; grant the permission, or ", NeedsAlterConfigs, r.DescribeTopics())
	}
	others := slices.DeleteFunc(slices.Sorted(slices.Values(tried)), func(name string) bool { return r[name] != "" })
	if len(others) == 0 {
		return text + "stop the producers yourself and cut over without --freeze"
	}
	avoided := slices.Collect(maps.Keys(r))
	for mt := range m.Topics() {
		if _, found := slices.BinarySearch(others, mt.Name); !found {
			avoided = append(avoided, mt.Name)
		}
	}
	patterns := humanize.ShellQuote(strings.Join(patternsFor(others, avoided), ","))
	return text + "first run " + humanize.Command("`kctl mirror cutover %s --freeze --topics "+patterns+"`", m.Name) +
		", and then cut over the remaining topics without --freeze"
}

// patternsFor returns patterns that match some sorted names, and none of the avoided ones. It
// shortens a long list to prefixes.
func patternsFor(names, avoided []string) (patterns []string) {
	const longList = 10
	slices.Sort(avoided)
	for _, name := range names {
		p := regexp.QuoteMeta(name)
		for n := 1; n <= len(name) && len(names) > longList; n++ {
			if i, _ := slices.BinarySearch(avoided, name[:n]); i == len(avoided) || !strings.HasPrefix(avoided[i], name[:n]) {
				p = regexp.QuoteMeta(name[:n]) + ".*"
				break
			}
		}
		patterns = append(patterns, p)
	}
	return slices.Compact(patterns)
}

// CheckFrozen rejects a freeze of topics whose mirroring has ended without one, because only a
// running cutover can freeze a topic. lifted lists the topics that the source reports as no longer
// frozen.
func (t TopicSelection) CheckFrozen(lifted []string) error {
	for _, mt := range t.topicsInState(metadata.MirrorStateStopped) {
		if !t.isDeletedLocally(mt) && (!mt.Frozen || slices.Contains(lifted, mt.Name)) {
			return rejected("topic %s is not frozen on the source, and cannot be frozen because its mirroring has "+
				"already ended; exclude it with --topics. To block writes manually, set %s=%s on the source topic",
				mt.Name, MaxMessageBytes, FrozenMaxMessageBytes)
		}
	}
	return nil
}

// overwrittenLimits reports the topics that were frozen before this mirror could copy their
// max.message.bytes.
func (o ObservedResources) overwrittenLimits() []kctlmsg.UnmirroredItem {
	names := slices.DeleteFunc(slices.Clone(o.Topics), func(name string) bool {
		mt, known := o.Mirror.Topic(name)
		return !o.Frozen[name] || known && (mt.Freeze || mt.Frozen) ||
			o.View.Image.Configs(topicResource(name))[MaxMessageBytes] != ""
	})
	if len(names) == 0 {
		return nil
	}
	return []kctlmsg.UnmirroredItem{{
		Kind: kctlmsg.UnmirroredSettings, Topics: names, Unknown: true,
		Text: "the original " + MaxMessageBytes + " of " + listNames("topic", names) + " is unknown, because a " +
			"previous mirror overwrote it on the source to block writes (--freeze), so this cluster uses its default",
		Advice: "restore the original value on the source, or set it in this cluster after the cutover; " +
			"`kctl mirror delete` printed the value when the previous mirror was deleted",
	}}
}
