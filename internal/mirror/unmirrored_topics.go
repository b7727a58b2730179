package mirror

import (
	"fmt"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Some source topics are not mirrored although nothing has failed, and their absence causes harm
// later. One is the schema registry's topic: a record refers to its schema only by id, so a cluster
// with different schemas decodes it with the wrong one, without any error. The others are topics
// that were deleted locally after a failover drill, which would be missing in the next failover.

// defaultSchemasTopic is the topic in which a schema registry stores its state by default.
const defaultSchemasTopic = "_schemas"

func schemasTopic(v controller.View) string {
	layers := v.ConfigLayers()
	topic, _ := layers.BrokerValue("karst.registry.topic") // the setting exists
	return topic.Value
}

// nameTakenError returns the error for a source topic whose name is already used by a different
// local topic.
func nameTakenError(v controller.View, topic string) error {
	if topic != schemasTopic(v) {
		return fmt.Errorf("a different topic with this name exists in this cluster; delete it, or add it to %s", TopicsExclude)
	}
	return fmt.Errorf("a different topic with this name exists in this cluster and holds this cluster's schemas; to "+
		"discard those schemas, run `kctl schema release` and delete the topic. If you add the topic to %s instead, "+
		"mirrored records will be decoded with unrelated local schemas that have the same IDs", TopicsExclude)
}

func deletedAfterFailover(im *metadata.Image, mt *metadata.MirrorTopic) bool {
	_, exists := im.Topic(mt.Name)
	return !exists && mt.State == metadata.MirrorStateStopped && mt.Ends == nil
}

func notMirroredNote(m *metadata.Mirror, topic string) kctlmsg.MirrorNote {
	return kctlmsg.MirrorNote{Kind: kctlmsg.MirrorNoteTopicNotMirrored, Topic: topic, Text: fmt.Sprintf(
		"topic %s is not mirrored, because it was deleted from this cluster after a failover; run `kctl mirror "+
			"resume %s` to copy it again",
		topic, humanize.ShellQuote(m.Name))}
}

// DeletedAfterFailoverNotes returns notes about the selected topics that were deleted here after a
// failover. atSource has the names of the source's topics, and is nil if they are not known yet.
func DeletedAfterFailoverNotes(im *metadata.Image, m *metadata.Mirror, atSource map[string]bool) (notes []kctlmsg.MirrorNote) {
	if m.State.MirroringEnded() {
		return nil
	}
	settings, _ := ParseSettings(m.Settings) // the settings were validated before they were stored
	for mt := range m.Topics() {
		if deletedAfterFailover(im, mt) && settings.SelectsTopic(mt.Name) && (atSource == nil || atSource[mt.Name]) {
			notes = append(notes, notMirroredNote(m, mt.Name))
		}
	}
	return notes
}
