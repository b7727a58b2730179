package extras

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/private"
)

// This file copies the settings of groups. It covers the selected groups that have offsets in the
// mirror's topics at the source, and those without any offsets, because a group is configured
// before it first reads. Each group is asked for by name, so a setting goes here only after the
// source has answered without it. A missing permission is named and holds up nothing.
//
// Two sites that copy from each other would send an old value back and forth. There a group belongs
// to the site whose topics it reads, and its settings are not copied if it reads those of both
// sites or of neither.

// maxDescribedGroups is the most groups in one DescribeConfigs request. The answer has all
// defaults.
const maxDescribedGroups = 500

// settingsRead is the result of reading the settings of the source's groups.
type settingsRead struct {
	values  map[string]map[string]string // by group, for each group that the source has answered for
	missing []private.MirrorNote         // the permissions that the mirror's user lacks
}

// readGroupSettings reads the settings of the groups that belong to the given topics. local are the
// groups that have settings in this cluster.
func readGroupSettings(ctx context.Context, source *kgo.Client, q groupQuery, groups groupsRead, local []string,
) (r settingsRead, _ error) {
	if !groups.offers.groupSettings || q.exclude == ".*" {
		return r, nil
	}
	ids, err := idsOf(groups.groups), error(kerr.UnsupportedVersion)
	if groups.offers.listSettings && !q.namesAllGroups() {
		var listed []string
		if listed, err = listConfiguredGroups(ctx, source); err == nil {
			ids = listed
		}
	}
	switch {
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		r.missing = append(r.missing, notef("The settings of groups that have not been used yet cannot be found: "+
			"grant DescribeConfigs on the cluster at the source, or name all groups in groups.include."))
	case err != nil && !errors.Is(err, kerr.UnsupportedVersion):
		return r, fmt.Errorf("list the groups with settings at the source: %w", err)
	}
	ids = slices.Compact(slices.Sorted(slices.Values(slices.Concat(ids, local))))
	ids = slices.DeleteFunc(ids, func(id string) bool {
		g := groups.group(id)
		return id == "" || !q.filter.Match(id) || g != nil && (g.err != nil || len(g.topics) > 0 && !g.reads(q.topics))
	})
	r.values = map[string]map[string]string{}
	var denied []string
	for some := range slices.Chunk(ids, maxDescribedGroups) {
		refused, err := r.describe(ctx, source, some)
		if err != nil {
			return r, fmt.Errorf("read the settings of groups at the source: %w", err)
		}
		denied = append(denied, refused...)
	}
	if len(denied) > 0 {
		r.missing = append(r.missing, notef("The settings of groups are not copied where they cannot be read (%d, "+
			"such as %.200q): grant DescribeConfigs on those groups at the source.", len(denied), slices.Min(denied)))
	}
	return r, nil
}

// namesAllGroups reports whether groups.include spells out the names of the groups that it selects.
func (q groupQuery) namesAllGroups() bool {
	return q.include != "" && !strings.ContainsAny(q.include, "*+{")
}

func listConfiguredGroups(ctx context.Context, source *kgo.Client) (ids []string, _ error) {
	req := &kmsg.ListConfigResourcesRequest{ResourceTypes: []int8{int8(metadata.ResourceGroup)}}
	resp, err := req.RequestWith(ctx, source)
	if err != nil {
		return nil, err
	}
	for _, r := range resp.ConfigResources {
		ids = append(ids, r.Name)
	}
	return ids, kerr.ErrorForCode(resp.ErrorCode)
}

// describe adds the settings of groups, and returns the groups for which the source refuses that.
func (r *settingsRead) describe(ctx context.Context, source *kgo.Client, ids []string) (denied []string, _ error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, id := range ids {
		req.Resources = append(req.Resources,
			kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: id})
	}
	resp, err := req.RequestWith(ctx, source)
	if err != nil {
		return nil, err
	}
	for _, res := range resp.Resources {
		switch err := kerr.ErrorForCode(res.ErrorCode); {
		case errors.Is(err, kerr.GroupAuthorizationFailed):
			denied = append(denied, res.ResourceName)
		case errors.Is(err, kerr.InvalidRequest): // the source does not know this type of resource
		case err != nil:
			return nil, err
		default:
			own := map[string]string{}
			for _, c := range res.Configs {
				if c.Source == kmsg.ConfigSourceGroupConfig && c.Value != nil {
					own[c.Name] = *c.Value
				}
			}
			r.values[res.ResourceName] = own
		}
	}
	return denied, nil
}

func groupsWithSettings(im *metadata.Image) (ids []string) {
	for r := range im.ConfigResources() {
		if r.Type == metadata.ResourceGroup {
			ids = append(ids, r.Name)
		}
	}
	return ids
}

// surveyGroups reads the groups that a new mirror of the given topics would copy, with a note for
// each setting of theirs that it could not.
func (s *Service) surveyGroups(ctx context.Context, source *kgo.Client, q groupQuery) groupsRead {
	r := readGroups(ctx, source, q)
	if r.err != nil {
		return r
	}
	settings, err := readGroupSettings(ctx, source, q, r, nil)
	r.err, r.missing = err, settings.missing
	for _, id := range slices.Sorted(maps.Keys(settings.values)) {
		_, skipped := mirror.GroupSettings{Group: id, Values: settings.values[id]}.Change(s.o.View())
		r.skipped = append(r.skipped, groupNotes(id, skipped)...)
	}
	return r
}

func groupNotes(id string, texts []string) (notes []private.MirrorNote) {
	for _, text := range texts {
		notes = append(notes, groupNotef(id, "%s", text))
	}
	return notes
}

// copySettings brings the settings of the groups up to date with the source.
func (r *groupsRound) copySettings(ctx context.Context) error {
	q := r.query
	q.topics = fetchedTopics(r.mirror) // a cut-over of some topics leaves the groups of the others in scope
	read, err := readGroupSettings(ctx, r.source, q, r.read, groupsWithSettings(r.o.Image()))
	r.report.MissingRights = append(r.report.MissingRights, read.missing...)
	if err != nil || len(read.values) == 0 {
		return err
	}
	if err := r.loadOrigins(ctx); err != nil {
		return err
	}
	due := r.settingsToCopy(read, q.topics)
	var skipped []private.MirrorNote
	var configured []string
	err = r.alterMirror(ctx, func(v controller.View, m *metadata.Mirror) metadata.AlterMirror {
		change := m.Alter()
		skipped, configured = nil, withConfigured(sortedUnion(m.ConfiguredGroups, r.memory.configured), due)
		if mirror.KeepsOrigins(v.Image) && m.State.Fetches() && !slices.Equal(configured, m.ConfiguredGroups) {
			head := m.MirrorHead
			head.ConfiguredGroups, change.Head = configured, &head
		}
		for _, s := range due {
			set, reasons := s.Change(v)
			if len(set.Set)+len(set.Delete) > 0 && m.State.Fetches() {
				change.With = append(change.With, set)
			}
			skipped = append(skipped, groupNotes(s.Group, reasons)...)
		}
		return change
	})
	r.report.Skipped = append(r.report.Skipped, skipped...)
	if err != nil {
		return fmt.Errorf("copy the settings of groups: %w", err)
	}
	r.memory.configured = configured
	return nil
}

// withConfigured returns the sorted groups whose settings are copies once those of due are copied.
func withConfigured(before []string, due []mirror.GroupSettings) []string {
	configured := setOf(before)
	for _, s := range due {
		if len(s.Values) > 0 {
			configured[s.Group] = true
		} else {
			delete(configured, s.Group)
		}
	}
	return slices.Sorted(maps.Keys(configured))
}

// settingsToCopy returns the settings of the groups that belong to the source, and adds a note for
// each of the others whose settings differ here.
func (r *groupsRound) settingsToCopy(read settingsRead, topics map[string]bool) (due []mirror.GroupSettings) {
	fromHere, adopted := map[string]bool{}, lastAdoptionMillis(r.mirror) != 0
	for _, t := range r.origins.Topics {
		if t.Running {
			fromHere[t.Name] = true
		}
	}
	for _, id := range slices.Sorted(maps.Keys(read.values)) {
		g, values := cmp.Or(r.read.group(id), &sourceGroup{}), read.values[id]
		wasCopied := containsSorted(r.mirror.ConfiguredGroups, id) || containsSorted(r.memory.configured, id) ||
			len(r.copiedTopics(id)) > 0 ||
			slices.ContainsFunc(r.local[id].GetTopics(), func(t *wire.PbLocalTopic) bool {
				return r.copiedFromHere(id, t.Name)
			})
		var why string
		switch {
		case len(fromHere) > 0 && (!g.reads(topics) || g.reads(fromHere)):
			why = "the sites copy from each other, and it does not read only the source's topics"
		case len(values) > 0 || g.reads(topics) || wasCopied:
			due = append(due, mirror.GroupSettings{Group: id, Values: values, UsedHere: r.local[id].GetUsedHere()})
		case adopted:
			why = "it is unknown whether the source has removed them"
		}
		local := r.o.Image().Configs(metadata.Resource{Type: metadata.ResourceGroup, Name: id})
		if why != "" && !maps.Equal(local, values) {
			r.report.Skipped = append(r.report.Skipped,
				groupNotef(id, "has other settings at the source and keeps its own here, because %s", why))
		}
	}
	return due
}
