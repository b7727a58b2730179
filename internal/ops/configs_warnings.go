package ops

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
)

const cleanupPolicy = "cleanup.policy"

// topicTraits holds the properties that determine whether a topic's setting has the effect that its
// value suggests. The zero value of a field means unknown.
type topicTraits struct {
	replicas int
	policy   string
}

func setsMinISR(a ConfigAlteration) bool { return a.Key == config.MinInsyncReplicas && a.To != nil }

func limitsRetention(a ConfigAlteration) bool {
	return (a.Key == "retention.ms" || a.Key == "retention.bytes") && a.To != nil && !strings.HasPrefix(*a.To, "-")
}

// WarnOfIneffectiveConfigs warns of topic settings that the brokers accept, but that do not have
// the effect that their values suggest.
func (c Client) WarnOfIneffectiveConfigs(ctx context.Context, changes []ConfigAlteration) {
	var names []string
	for _, a := range changes {
		if a.Resource.Kind == kmsg.ConfigResourceTypeTopic && (setsMinISR(a) || limitsRetention(a)) {
			names = append(names, a.Resource.Name)
		}
	}
	if names = slices.Compact(slices.Sorted(slices.Values(names))); len(names) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(ResponseTimeout, c.Timeout/4))
	defer cancel()
	topics, _ := c.Topics(ctx, names, true) // the change does not depend on the warnings
	policies, _ := c.TopicConfigValues(ctx, cleanupPolicy, names...)
	traits := map[ConfigResource]topicTraits{}
	for _, t := range topics {
		own := topicTraits{policy: policies[*t.Topic]}
		for _, p := range t.Partitions {
			own.replicas = max(own.replicas, len(p.Replicas))
		}
		traits[TopicResource(*t.Topic)] = own
	}
	for _, a := range changes {
		if a.Key == cleanupPolicy { // the brokers may not show it yet
			own := topicTraits{replicas: traits[a.Resource].replicas}
			if a.Op == kmsg.IncrementalAlterConfigOpSet {
				own.policy = *a.To
			}
			traits[a.Resource] = own
		}
	}
	c.warnOfIneffective(changes, traits)
}

func createdTraits(outcomes []TopicOutcome) map[ConfigResource]topicTraits {
	traits := map[ConfigResource]topicTraits{}
	for _, o := range outcomes {
		own := topicTraits{replicas: max(0, int(o.Created.ReplicationFactor))}
		for _, s := range o.Created.Configs {
			if s.Name == cleanupPolicy {
				own.policy = *cmp.Or(s.Value, new(""))
			}
		}
		if o.Err == nil {
			traits[TopicResource(o.Topic)] = own
		}
	}
	return traits
}

func (c Client) warnOfIneffective(changes []ConfigAlteration, traits map[ConfigResource]topicTraits) {
	for _, a := range changes {
		switch t := traits[a.Resource]; {
		case limitsRetention(a) && t.policy != "" && !strings.Contains(t.policy, "delete"):
			c.Warn("%s: %s has no effect until cleanup.policy includes delete", a.Resource, a.Key)
		case setsMinISR(a) && t.replicas > 0:
			if n, _ := strconv.Atoi(*a.To); n > t.replicas { // the brokers have accepted the number
				c.Warn("%s: %s=%d exceeds the replication factor of %d, so writes with acks=all require every "+
					"replica and tolerate no failure", a.Resource, a.Key, n, t.replicas)
			}
		}
	}
}
