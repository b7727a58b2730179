package mirror

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A primary cluster that was restored from a backup has a new cluster id, for which its standby has
// no origins. But it keeps its topic ids through any number of restores, so the standby recognises
// it by those, and nothing more needs to be stored. Only a restored cluster may identify itself in
// this way, because every mirror topic has the id of its source topic too.
//
// A backup is older than what the standby has copied. A rule that only the standby has was granted
// after the backup, and is copied. A rule that only the backup has was revoked after it, at either
// site, and is removed if the standby's mirror would have copied it.

func wasRestored(im *metadata.Image) bool {
	r := metadata.RestoreOf(im)
	return r != nil && r.GroupsMillis != 0
}

// OriginsRequest returns the request with which this cluster asks a source for its origins.
func OriginsRequest(im *metadata.Image) kctlmsg.MirrorOriginsRequest {
	q := kctlmsg.MirrorOriginsRequest{ClusterID: im.ClusterID().String()}
	if wasRestored(im) {
		for t := range im.Topics() {
			if _, mt, mirrored := metadata.MirrorsOf(im).ForTopic(t); !mirrored || mt.Adopted.Millis != 0 {
				q.RestoredTopics = append(q.RestoredTopics, t.ID.String())
			}
		}
	}
	return q
}

// OriginsForRequest returns the origins that another cluster has requested. Until topics are
// mirrored from a restored cluster itself, that cluster gets the origins of the ended mirrors of
// the clusters that it replaces.
func OriginsForRequest(im *metadata.Image, q kctlmsg.MirrorOriginsRequest) Origins {
	o := OriginsOf(im, q.ClusterID)
	if len(o.Topics) > 0 || len(q.RestoredTopics) == 0 {
		return o
	}
	ids := sortedNames(q.RestoredTopics)
	isRestored := func(id string) bool { _, found := slices.BinarySearch(ids, id); return found }
	replaced := replacedClusters(im, isRestored)
	for _, id := range replaced {
		earlier := OriginsOf(im, id)
		o.Rules = append(o.Rules, slices.DeleteFunc(earlier.Rules, func(r OriginRule) bool { return r.Running })...)
		o.Topics = append(o.Topics, slices.DeleteFunc(earlier.Topics, func(t kctlmsg.MirrorOriginTopic) bool {
			_, hasNewer := o.Topic(t.Name)
			return hasNewer || t.Running || !isRestored(t.SourceID)
		})...)
		slices.SortFunc(o.Topics, func(a, b kctlmsg.MirrorOriginTopic) int { return cmp.Compare(a.Name, b.Name) })
	}
	for m := range metadata.MirrorsOf(im).All() {
		if m.State.MirroringEnded() && slices.Contains(replaced, m.SourceID) {
			filters := maps.Clone(m.Settings)
			maps.DeleteFunc(filters, func(name, _ string) bool { _, is := filterDefaults[name]; return !is })
			o.Filters = append(o.Filters, filters)
		}
	}
	o.Restored = len(replaced) > 0
	return o
}

// replacedClusters returns the ids of the clusters from which the restored topics were formerly
// mirrored, most recently ended first.
func replacedClusters(im *metadata.Image, isRestored func(topicID string) bool) []string {
	ended := map[string]int64{}
	add := func(source string, t *metadata.MirrorTopic) {
		if t.State.MirroringEnded() && isRestored(t.SourceID.String()) {
			ended[source] = max(ended[source], t.EndedMillis)
		}
	}
	for past := range metadata.MirrorsOf(im).Histories() {
		for i := range past.Topics {
			add(past.SourceID, &past.Topics[i])
		}
	}
	for m := range metadata.MirrorsOf(im).All() {
		for t := range m.Topics() {
			add(m.SourceID, t)
		}
	}
	return slices.SortedFunc(maps.Keys(ended), func(a, b string) int {
		return cmp.Or(cmp.Compare(ended[b], ended[a]), cmp.Compare(a, b))
	})
}

// restoredRules returns this cluster's rules of one kind that the source's mirrors would have
// copied from the cluster that this one replaces. If those mirrors copied no rule of that kind,
// they may not have had the permission, and nothing is returned. A Deny is omitted, because
// removing one by mistake would grant access.
func (p *accessPlanner) restoredRules(k ruleKind) (rules []metadata.SecurityRecord) {
	o := p.source.Origins
	if !slices.ContainsFunc(o.Rules, func(r OriginRule) bool { return k.matches(r.SecurityRecord) }) {
		return nil
	}
	var scope AccessScope
	for _, t := range o.Topics {
		scope.Groups = append(scope.Groups, t.Groups...)
	}
	for _, filters := range o.Filters {
		if _, err := ParseSettings(filters); err != nil {
			continue // the filters are from a later release
		}
		filter := newRuleFilter(&metadata.Mirror{Settings: filters}, scope)
		for _, r := range localRules(p.here, kctlmsg.CompareMirrorRequest{ACLsKnown: true, QuotasKnown: filter.allQuotas}) {
			if a, ok := r.(metadata.ACL); !ok || !isDeny(a) && filter.inScope(acl.Binding(a)) {
				rules = append(rules, r)
			}
		}
	}
	return rules
}

// warnOfRestoredTopics warns of the topics that the source has no record of when a restored cluster
// fails back. A standby keeps no record of a topic that both sites deleted before the failover.
func (d *differ) warnOfRestoredTopics() {
	knowsThisCluster := len(d.Origins.Topics) > 0 && !d.Origins.Restored
	if len(d.Adopted) == 0 || !wasRestored(d.View.Image) || knowsThisCluster {
		return
	}
	for t := range d.View.Image.Topics() {
		_, listed := FindTopic(d.Source, t.Name)
		_, copied := d.mirrorTopicAtSource(t)
		if !listed && !copied && d.Settings.SelectsTopic(t.Name) && !metadata.IngestOf(t).SourceOwnsLog() {
			text := fmt.Sprintf("topic %s exists in this restored cluster, but not on the source; if it was deleted "+
				"after the backup, run `kctl topic delete %[1]s` against this cluster", humanize.ShellQuote(t.Name))
			d.Skipped = append(d.Skipped, kctlmsg.MirrorNote{Kind: kctlmsg.MirrorNoteWarning, Topic: t.Name, Text: text})
		}
	}
}
