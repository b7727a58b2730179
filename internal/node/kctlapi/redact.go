package kctlapi

import (
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// caller is the part of broker.Caller that decides what a response may show.
type caller interface {
	HasPermission(acl.Operation, acl.ResourceType, string) bool
	MayDescribe(acl.ResourceType, string) bool
	IsExplicitlyDenied(acl.Operation, acl.ResourceType, string) bool
}

// visibleTopics returns the named topics that exist and that the caller may describe, by id.
func visibleTopics(im *metadata.Image, names []string, who caller) map[uuid.UUID]string {
	visible := map[uuid.UUID]string{}
	for _, name := range names {
		if t, ok := im.Topic(name); ok && who.MayDescribe(acl.Topic, name) {
			visible[t.ID] = name
		}
	}
	return visible
}

// hideLogs removes the names and details that the caller's ACLs hide. The entries stay, because a
// health check must not report a cluster as healthy only because its user cannot see the problem.
func hideLogs(a *kctlmsg.DescribeLogsResponse, who caller) {
	const reason = "in a topic that you are not authorized to describe"
	for i, l := range a.Logs {
		if !who.MayDescribe(acl.Topic, l.Topic) {
			a.Logs[i] = kctlmsg.LogProblem{Topic: kctlmsg.HiddenName, Kind: l.Kind, Reason: reason}
		}
	}
	for i, s := range a.Strays {
		if !who.MayDescribe(acl.Topic, s.Topic) {
			a.Strays[i] = kctlmsg.StrayLogSummary{Topic: kctlmsg.HiddenName, Bytes: s.Bytes}
		}
	}
	for i, l := range a.Losses {
		if !who.MayDescribe(acl.Topic, l.Topic) {
			a.Losses[i] = kctlmsg.LostRecords{Topic: kctlmsg.HiddenName}
		}
	}
	a.Raised = slices.DeleteFunc(a.Raised, func(r kctlmsg.LimitRaisedByRestore) bool {
		return !who.HasPermission(acl.DescribeConfigs, acl.Topic, r.Topic) || !who.MayDescribe(acl.Topic, r.Topic)
	})
	a.UnknownPolicy = slices.Clone(a.UnknownPolicy)
	for i, p := range a.UnknownPolicy {
		if !who.MayDescribe(acl.Topic, p.Topic) {
			a.UnknownPolicy[i].Topic = kctlmsg.HiddenName
		}
	}
	// DescribeProducers needs Read. Monitoring should find a hanging transaction without the
	// permission to read records, so here only an explicit Deny of Read hides one.
	for i, t := range a.Hanging {
		if !who.MayDescribe(acl.Topic, t.Topic) || who.IsExplicitlyDenied(acl.Read, acl.Topic, t.Topic) {
			a.Hanging[i] = kctlmsg.OpenTxn{Topic: kctlmsg.HiddenName}
		}
	}
	if !who.HasPermission(acl.DescribeConfigs, acl.Cluster, acl.ClusterResourceName) {
		a.Security = nil
		hideValues(a.Expiry)
		if a.Ephemeral != "" {
			a.Ephemeral = "the broker's data will be lost when its container is removed"
		}
	}
	for i, s := range a.Settings {
		kind, name := acl.Cluster, acl.ClusterResourceName
		if topic, ok := strings.CutPrefix(s.Resource, "topic "); ok {
			kind, name = acl.Topic, topic
		}
		if !who.HasPermission(acl.DescribeConfigs, kind, name) || !who.MayDescribe(kind, name) {
			a.Settings[i] = kctlmsg.IncompatibleStoredSetting{
				Resource: "a setting", Name: kctlmsg.HiddenName, Reason: "in settings that you are not authorized to describe",
				Fix: "ask a user who has the DescribeConfigs permission",
			}
		}
	}
}

func hideValues(a *kctlmsg.ExpiryStatus) {
	for i := 0; a != nil && i < len(a.Mismatches); i++ {
		a.Mismatches[i] = kctlmsg.DefaultSettingMismatch{Names: a.Mismatches[i].Names, ForMs: a.Mismatches[i].ForMs}
	}
}

// hideWaitingTopics removes the topics that the caller may not see from the list of topics that
// wait for a fenced broker. The count of waiting partitions stays.
func hideWaitingTopics(c *kctlmsg.Cluster, who caller) {
	for i := range c.Brokers {
		b := &c.Brokers[i]
		b.LeaderlessTopics = slices.DeleteFunc(b.LeaderlessTopics, func(topic string) bool { return !who.MayDescribe(acl.Topic, topic) })
	}
}

// hideTopicsOf removes from a group the topics that the caller may not describe, as OffsetFetch
// does. topics also has the topics that the group subscribes to.
func hideTopicsOf(g *kctlmsg.Group, topics []string, who caller) {
	all, hidden := len(g.Partitions), func(topic string) bool { return !who.MayDescribe(acl.Topic, topic) }
	g.Partitions = slices.DeleteFunc(g.Partitions, func(p kctlmsg.GroupLag) bool { return hidden(p.Topic) })
	if len(g.Partitions) < all || slices.ContainsFunc(topics, hidden) {
		for i := range g.Rebalances {
			g.Rebalances[i].Reason = "" // clients name topics in it
		}
	}
}

// hideArchive removes the names and error texts that the caller may not see. The numbers stay, as
// in hideLogs.
func hideArchive(a *kctlmsg.ArchiveStatus, who caller) {
	for i, t := range a.Topics {
		if !who.MayDescribe(acl.Topic, t.Name) {
			a.Topics[i].Name, a.Topics[i].Partitions = kctlmsg.HiddenName, nil
			if t.Error != "" {
				a.Topics[i].Error = hiddenNote
			}
		}
	}
	if a.Backups != nil {
		a.Backups.Failed = hideNotes(a.Backups.Failed, who)
		for i, l := range a.Backups.Lost {
			if l.Topic != "" && !who.MayDescribe(acl.Topic, l.Topic) {
				a.Backups.Lost[i] = kctlmsg.ArchiveLoss{Topic: kctlmsg.HiddenName, Text: hiddenNote, Backup: l.Backup}
			}
		}
	}
	if a.Restore != nil {
		r := *a.Restore
		r.Errors, r.Notes = hideNotes(r.Errors, who), hideNotes(r.Notes, who)
		r.Lost = slices.Clone(r.Lost)
		for i, l := range r.Lost {
			if !who.MayDescribe(acl.Topic, l.Topic) {
				r.Lost[i] = kctlmsg.LostOffsets{Topic: kctlmsg.HiddenName, Cause: hiddenNote}
			}
		}
		if r.Topic != "" && !who.MayDescribe(acl.Topic, r.Topic) {
			r.Topic = kctlmsg.HiddenName
		}
		a.Restore = &r
	}
}

const hiddenNote = "details are hidden because you are not authorized to describe the topic"

// hideNotes hides the notes about topics that the caller may not see. It returns a copy, since the
// notes may be those that a service keeps.
func hideNotes(notes []kctlmsg.Note, who caller) []kctlmsg.Note {
	notes = slices.Clone(notes)
	for i, n := range notes {
		if n.Topic != "" && !who.MayDescribe(acl.Topic, n.Topic) {
			notes[i] = kctlmsg.Note{Text: hiddenNote}
		}
	}
	return notes
}
