package mirror

import (
	"fmt"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A cutover leaves the mirror topics in the current state of the source, so it applies the
// deletions that were waiting for the delete delay. Those deletions may be the very mistake that
// the delay protects against, in which case this cluster has the last copy of the records.
// Therefore, the cutover lists the deletions that the topic's retention would not have made, the
// user can choose to keep the records, and a partition is emptied only with the user's
// confirmation.

// IsRepartitionTopic reports whether Kafka Streams uses the topic to repartition records. Kafka
// Streams continuously deletes the records of such a topic, as soon as it has processed them.
func IsRepartitionTopic(name string) bool { return strings.HasSuffix(name, "-repartition") }

// CutoverDeletions lists what a cutover of the target would delete beyond the topics' retention.
// polled has the topic entries that a poll of the source would change now; their pending settings
// take precedence over the stored ones.
func (t TopicSelection) CutoverDeletions(progress ProgressMap, polled []metadata.MirrorTopic) (all []kctlmsg.MirrorDeletion) {
	newer := map[string][]metadata.DelayedMirrorSetting{}
	for _, mt := range polled {
		newer[mt.Name] = mt.Pending
	}
	for _, mt := range t.topicsNotEnded() {
		local, exists := t.Image.TopicByID(mt.ID)
		if !exists {
			continue
		}
		pending, ok := newer[mt.Name]
		if !ok {
			pending = mt.Pending
		}
		for _, p := range pending {
			value := config.ParseStoredValue(p.Value).Value
			all = append(all, kctlmsg.MirrorDeletion{Topic: mt.Name, Setting: p.Name, Value: value, Partition: -1})
		}
		for i := range local.Partitions {
			if p := progress[TopicPartition{mt.Name, int32(i)}]; p.Unexpired > 0 {
				all = append(all, kctlmsg.MirrorDeletion{
					Topic: mt.Name, Partition: int32(i), From: p.Start, To: p.PendingStart, Empties: p.emptiesLog(),
				})
			}
		}
	}
	return all
}

// hasSeenStart reports whether the progress already reflects the given log start offset of the
// source.
func (p Progress) hasSeenStart(start int64) bool {
	return p.SourceStart >= start && !p.Unassessed
}

// LogStartNotes reports the partitions whose log start offsets intentionally differ from the
// source's, and will still differ after a cutover.
func (t TopicSelection) LogStartNotes(progress ProgressMap) (notes []kctlmsg.MirrorNote) {
	for _, mt := range t.topicsNotEnded() {
		local, exists := t.Image.TopicByID(mt.ID)
		for i := 0; exists && i < len(local.Partitions); i++ {
			p, text := progress[TopicPartition{mt.Name, int32(i)}], ""
			switch {
			case !p.Known:
			case p.Start < p.SourceStart && p.PendingStart == 0 && mt.Adopted.Millis != 0:
				text = fmt.Sprintf("retains offsets from %d up to %d, which the source has deleted", p.Start, p.SourceStart)
			case p.Start > p.SourceStart && p.MissingOldest == 0 &&
				(!t.settings.FollowsLogStart() || len(mt.Adopted.Declined) > 0):
				text = fmt.Sprintf("is missing the source's offsets from %d up to %d, because retention in this "+
					"cluster has deleted them",
					p.SourceStart, p.Start)
			}
			if text != "" {
				notes = append(notes, kctlmsg.MirrorNote{Topic: mt.Name, Text: fmt.Sprintf("%s-%d %s", mt.Name, i, text)})
			}
		}
	}
	return notes
}
