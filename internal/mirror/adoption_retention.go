package mirror

import (
	"fmt"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// An adopted topic keeps its own settings, and those may be the very mistake from which the standby
// has saved the records. Equal end offsets do not reveal that. A cutover therefore reports each
// topic that retains less than its source, and requires the user's confirmation if records may
// already have been lost.

// CheckAdoptedRetention returns a note for each adopted topic that retains fewer records than the
// source. It also returns an error if the user's choice does not confirm a possible loss.
func (t TopicSelection) CheckAdoptedRetention(choice kctlmsg.PendingDeletionPolicy, progress ProgressMap,
) (notes []kctlmsg.MirrorNote, _ error) {
	var unconfirmed []string
	for _, mt := range t.topicsNotEnded() {
		if t.isDeletedLocally(mt) {
			continue
		}
		local := t.layersOf(mt)
		policy, _ := local.TopicValue(cleanupPolicy)
		theirs, noted := findSetting(mt.Adopted.Declined, cleanupPolicy)
		compacted := indicatesCompaction(theirs) || noted && !compacts(theirs.Value) && compacts(policy.Value)
		var text string
		var loses bool
		switch kept, flags := stricterSettings(mt.Adopted.Declined, local); {
		case len(kept) > 0:
			text = fmt.Sprintf("topic %s still has %s, so it deletes records that the source retains; to retain "+
				"them, run `kctl topic alter %[1]s %[3]s` against this cluster before the cutover",
				humanize.ShellQuote(mt.Name), strings.Join(kept, " and "), strings.Join(flags, " "))
			if compacted {
				text += "; compaction in this cluster may already have removed some records"
			}
			loses = compacted || hasRetention(policy.Value) && t.hasExpiredMore(mt, progress)
		case compacted:
			text = fmt.Sprintf("compaction in this cluster may have removed records of topic %s that the source "+
				"still has. Check with `kctl mirror verify %s --topics %[1]s`. If records are missing, the topic "+
				"must be copied again before the cutover: save any records that exist only in this cluster, then "+
				"run `kctl topic delete %[1]s` against this cluster",
				humanize.ShellQuote(mt.Name), humanize.ShellQuote(t.Mirror.Name))
			loses = choice != kctlmsg.PendingDeletionDiscard // no setting can fix this, and --yes excludes --keep-records
		default:
			continue
		}
		notes = append(notes, kctlmsg.MirrorNote{Topic: mt.Name, Text: text})
		if loses && choice != kctlmsg.PendingDeletionApply {
			unconfirmed = append(unconfirmed, text)
		}
	}
	if len(unconfirmed) == 0 {
		return notes, nil
	}
	return notes, rejected("%s. Use --dry-run to list all affected topics, or use --yes without --keep-records to "+
		"cut over anyway", unconfirmed[0])
}

// layersOf returns the settings that apply to a local topic.
func (t TopicSelection) layersOf(mt *metadata.MirrorTopic) (local config.Layers) {
	if t.Defaults != nil {
		local = *t.Defaults
	}
	local.Topic = storedSettings(t.Image, mt.Name)
	return local
}

// stricterSettings returns the local settings that delete records which the source's declined
// values would retain, and the flags of `kctl topic alter` that set the declined values.
func stricterSettings(declined []metadata.DelayedMirrorSetting, local config.Layers) (kept, flags []string) {
	policy, _ := local.TopicValue(cleanupPolicy)
	for _, s := range declined { // cleanup.policy sorts before retention.*
		have, _ := local.TopicValue(s.Name)
		value, stricter := config.ParseStoredValue(s.Value).Value, false
		switch s.Name {
		case cleanupPolicy:
			stricter = compacts(have.Value) && !compacts(value) || hasRetention(have.Value) && !hasRetention(value)
		case retentionMs, retentionBytes:
			stricter = (hasRetention(policy.Value) || len(kept) > 0) && keepsMore(s.Name, value, have.Value)
		}
		if stricter {
			kept, flags = append(kept, s.Name+"="+have.Value), append(flags, "-c "+s.Name+"="+humanize.ShellQuote(value))
		}
	}
	return kept, flags
}

// hasExpiredMore reports whether the local retention has deleted offsets that the source still has.
func (t TopicSelection) hasExpiredMore(mt *metadata.MirrorTopic, progress ProgressMap) bool {
	local, exists := t.Image.TopicByID(mt.ID)
	for i := 0; exists && i < len(local.Partitions); i++ {
		p := progress[TopicPartition{mt.Name, int32(i)}]
		if p.Known && p.Verified && p.Start > p.SourceStart && p.MissingOldest == 0 {
			return true
		}
	}
	return false
}
