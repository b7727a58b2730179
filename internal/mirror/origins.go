package mirror

import (
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The source's state alone does not show why it is missing a topic, a group or a rule that this
// cluster has: the item may never have been copied there, or it may have been removed while that
// site was active. Nor does it show which of the source's items are only copies of this cluster's.
// Each cluster therefore records what it has copied from each other cluster, and keeps that record
// after the mirror is deleted. The record is called its origins. A mirror asks its source what the
// source has copied from this cluster. Whatever the source does not report is unknown, and is never
// removed.

// Origins lists the topics, groups and rules that one cluster has copied from another.
type Origins struct {
	// Known is false if the cluster did not report its origins, because it is Apache Kafka, or
	// because the mirror's user does not have Describe on it.
	Known   bool
	Topics  []kctlmsg.MirrorOriginTopic // sorted by name
	Rules   []OriginRule
	Version uint64 // rises with each change of a running mirror
	// These are as in kctlmsg.MirrorOriginsResponse.
	Restored bool
	Filters  []map[string]string
}

// OriginRule is an ACL or a quota that was copied. It may have been removed since.
type OriginRule struct {
	metadata.SecurityRecord
	Running bool // the copy of the rule still follows its source
}

// OriginsOf returns what the cluster's mirrors, deleted ones included, have copied from a source.
func OriginsOf(im *metadata.Image, sourceID string) Origins {
	o, topics := Origins{Known: true}, map[string]kctlmsg.MirrorOriginTopic{}
	past := metadata.MirrorsOf(im).History(sourceID)
	addTopic := func(t *metadata.MirrorTopic) {
		_, exists := im.TopicByID(t.ID)
		if !topics[t.Name].Running {
			topics[t.Name] = kctlmsg.MirrorOriginTopic{
				Name: t.Name, ID: t.ID.String(), SourceID: t.SourceID.String(), Running: !t.State.MirroringEnded(),
				Deleted: !exists, Groups: t.Groups, Ends: copiedTo(t), Settings: endedSettings(im, past, t),
			}
		}
	}
	for i := range past.Topics {
		addTopic(&past.Topics[i])
	}
	for _, r := range past.Managed {
		o.Rules = append(o.Rules, OriginRule{SecurityRecord: r})
	}
	for m := range metadata.MirrorsOf(im).All() {
		if m.SourceID != sourceID {
			continue
		}
		for t := range m.Topics() {
			addTopic(t)
		}
		for _, r := range m.Managed {
			a, _ := r.(metadata.ACL) // a quota is never cut over
			o.Rules = append(o.Rules, OriginRule{r, !m.State.MirroringEnded() && !isCutOver(m, acl.Binding(a))})
		}
		if !m.State.MirroringEnded() {
			o.Version = max(o.Version, m.Version)
		}
	}
	o.Topics = slices.SortedFunc(maps.Values(topics), func(a, b kctlmsg.MirrorOriginTopic) int {
		return strings.Compare(a.Name, b.Name)
	})
	return o
}

// Topic finds the entry for a topic that was copied.
func (o Origins) Topic(name string) (kctlmsg.MirrorOriginTopic, bool) {
	i, ok := slices.BinarySearchFunc(o.Topics, name, func(t kctlmsg.MirrorOriginTopic, name string) int {
		return strings.Compare(t.Name, name)
	})
	if !ok {
		return kctlmsg.MirrorOriginTopic{}, false
	}
	return o.Topics[i], true
}

// RunningTopics returns the names of the topics that are still being copied.
func (o Origins) RunningTopics() map[string]bool {
	names := map[string]bool{}
	for _, t := range o.Topics {
		if t.Running {
			names[t.Name] = true
		}
	}
	return names
}

// Encode converts the origins to the response of kctlmsg.MirrorOrigins.
func (o Origins) Encode() kctlmsg.MirrorOriginsResponse {
	resp := kctlmsg.MirrorOriginsResponse{Topics: o.Topics, Version: o.Version, Restored: o.Restored, Filters: o.Filters}
	for _, r := range o.Rules {
		resp.Rules = append(resp.Rules, r.Encode())
	}
	return resp
}

// Encode converts the rule to the form that kctl's requests and responses use.
func (r OriginRule) Encode() kctlmsg.MirroredACLOrQuota {
	put := metadata.AlterSecurity{Put: []metadata.SecurityRecord{r.SecurityRecord}}
	return kctlmsg.MirroredACLOrQuota{Rule: metadata.EncodeCommands([]metadata.Command{put}), Running: r.Running}
}

// DecodeOrigins is the inverse of Origins.Encode. It omits anything that this release does not
// recognize as an ACL or a quota, because this cluster cannot have such a rule.
func DecodeOrigins(resp kctlmsg.MirrorOriginsResponse) Origins {
	o := Origins{Known: true, Topics: resp.Topics, Version: resp.Version}
	o.Restored, o.Filters = resp.Restored, resp.Filters
	for _, r := range resp.Rules {
		commands, err := metadata.DecodeCommands(r.Rule)
		if err != nil || len(commands) != 1 {
			continue
		}
		alter, _ := commands[0].(metadata.AlterSecurity)
		for _, record := range alter.Put {
			switch record.(type) {
			case metadata.ACL, metadata.Quota:
				o.Rules = append(o.Rules, OriginRule{record, r.Running})
			}
		}
	}
	return o
}

// pastAfterDeletion returns the record of the source that must be kept after the mirror is deleted.
func (t TopicSelection) pastAfterDeletion() *metadata.MirrorHistory {
	past := metadata.MirrorsOf(t.Image).History(t.Mirror.SourceID)
	own := map[metadata.SecurityRecord]bool{}
	for _, r := range t.Mirror.Managed {
		own[r] = true
	}
	others := slices.DeleteFunc(slices.Clone(past.Managed), func(r metadata.SecurityRecord) bool { return own[r] })
	past.Managed = append(others, t.Mirror.Managed...)
	past.Topics = slices.DeleteFunc(slices.Clone(past.Topics), func(old metadata.MirrorTopic) bool {
		_, newer := t.Mirror.Topic(old.Name)
		return newer
	})
	for mt := range t.Mirror.Topics() {
		if mt.State.MirroringEnded() { // otherwise the topic was abandoned before any client used it
			noted := recordedSettings(metadata.MirrorsOf(t.Image).History(past.SourceID), mt)
			past.Topics = append(past.Topics, pastTopic(mt, noted))
		}
	}
	slices.SortFunc(past.Topics, func(a, b metadata.MirrorTopic) int { return strings.Compare(a.Name, b.Name) })
	return &past
}

func pastTopic(mt *metadata.MirrorTopic, settings []metadata.DelayedMirrorSetting) metadata.MirrorTopic {
	return metadata.MirrorTopic{
		Name: mt.Name, ID: mt.ID, SourceID: mt.SourceID, State: metadata.MirrorStateStopped, Groups: mt.Groups,
		Ends: mt.Ends, Partitions: mt.Partitions, EndedMillis: mt.EndedMillis, Pending: settings,
	}
}
