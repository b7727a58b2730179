package mirrorops

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Topic commands add a note when a mirror makes a topic read-only, or will undo their change. The
// note is optional: fetching its data must not make a command fail or wait long, neither on Apache
// Kafka nor without the necessary permission.

// ReadOnlyTopic is a mirror topic that does not accept writes from clients.
type ReadOnlyTopic struct {
	Mirror   string `json:"name"`
	State    string `json:"state"`
	settings mirror.Settings
}

// ReadOnlyTopics returns the read-only mirror topics by name, or none if the cluster does not
// report them.
func ReadOnlyTopics(ctx context.Context, c ops.Client) map[string]ReadOnlyTopic {
	ctx, cancel := context.WithTimeout(ctx, ops.ResponseTimeout)
	defer cancel()
	b, err := c.BrokerSupporting(ctx, kctlmsg.DescribeMirrorsKey, ErrUnsupported)
	if err != nil {
		return nil
	}
	all, _ := kctlmsg.DescribeMirrors.Call(ctx, ops.BestEffortRequestor(b), kctlmsg.DescribeMirrorsRequest{}) // after an error it is empty
	mirrored := map[string]ReadOnlyTopic{}
	for _, m := range all.Mirrors {
		settings, _ := mirror.ParseSettings(m.Settings) // the broker has checked them
		for _, t := range m.Topics {
			if t.State != kctlmsg.MirrorStateStopped && !t.Deleted {
				mirrored[t.Name] = ReadOnlyTopic{m.Name, t.State, settings}
			}
		}
	}
	return mirrored
}

// WarnOfConfigOverwrites warns of the changes to topic settings that a mirror will undo.
func WarnOfConfigOverwrites(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration) {
	var mirrored map[string]ReadOnlyTopic
	asked := false
	for _, a := range changes {
		if a.Resource.Kind != kmsg.ConfigResourceTypeTopic {
			continue
		}
		if !asked {
			mirrored, asked = ReadOnlyTopics(ctx, c), true
		}
		if t, ok := mirrored[a.Resource.Name]; ok && !HasEnded(t.State) && t.settings.OverwritesTopicSetting(a.Key) {
			c.Warn("mirror %s will overwrite %s on topic %s with the source's value; to keep your value, add the "+
				"setting to the mirror's %s",
				t.Mirror, a.Key, a.Resource.Name, mirror.PropertiesExclude)
		}
	}
}

// WarnOfRecreatedTopics warns of the topics that a mirror will recreate after their deletion.
func WarnOfRecreatedTopics(ctx context.Context, c ops.Client, topics []string) {
	mirrored := ReadOnlyTopics(ctx, c)
	for _, name := range topics {
		if t, ok := mirrored[name]; ok && !HasEnded(t.State) && t.settings.SelectsTopic(name) {
			c.Warn("mirror %s will recreate %s as long as the topic exists on the source; to prevent that, add the "+
				"topic to the mirror's %s",
				t.Mirror, name, mirror.TopicsExclude)
		}
	}
}
