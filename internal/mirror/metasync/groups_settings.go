package metasync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This file copies the settings of groups. A missing permission is reported, but blocks nothing.
//
// Two sites that mirror each other would send an old value back and forth. In that setup, a group
// belongs to the site whose topics it consumes, and its settings are not copied if it consumes
// topics of both sites or of neither.

// readGroupSettings returns the settings that the source shows, by group, and notes on the
// permissions that keep it from showing others.
func readGroupSettings(ctx context.Context, source *kgo.Client, q sourcecluster.GroupQuery, groups sourcecluster.GroupQueryResult,
	local []string,
) (shown []mirror.GroupSettings, missing []kctlmsg.MirrorNote, _ error) {
	read, err := q.ReadSettings(ctx, source, groups, local)
	if read.UnusedHidden {
		missing = append(missing, notef("The settings of groups that have not been used yet might not be copied, "+
			"because the mirror's user cannot list those groups. Grant DescribeConfigs on the source cluster, or "+
			"list all groups in groups.include."))
	}
	var denied []string
	for _, id := range slices.Sorted(maps.Keys(read.ByGroup)) {
		switch values := read.ByGroup[id]; {
		case values.IsPresent():
			shown = append(shown, mirror.GroupSettings{Group: id, Values: values})
		case groups.Group(id).Err != nil: // the group has a note of its own
		case errors.Is(values.Err(), kerr.GroupAuthorizationFailed):
			denied = append(denied, id)
		default:
			err = fmt.Errorf("failed to read the settings of group %.200q from the source: %w", id, values.Err())
		}
	}
	if len(denied) > 0 {
		missing = append(missing, notef("The settings of some groups (%d, including %.200q) cannot be read and are "+
			"not copied. Grant DescribeConfigs on those groups in the source cluster.", len(denied), denied[0]))
	}
	return shown, missing, err
}

func groupsWithSettings(im *metadata.Image) (ids []string) {
	for r := range im.ConfigResources() {
		if r.Type == metadata.ResourceGroup {
			ids = append(ids, r.Name)
		}
	}
	return ids
}

// previewGroups reads the groups that a new mirror of the given topics would copy, with a note for
// each group setting that it could not copy.
func (s *Service) previewGroups(ctx context.Context, source *kgo.Client, q sourcecluster.GroupQuery,
) (groups sourcecluster.GroupQueryResult, report kctlmsg.MirrorMetadata) {
	var shown []mirror.GroupSettings
	var missing []kctlmsg.MirrorNote
	if groups = q.Read(ctx, source); groups.Err == nil {
		shown, missing, groups.Err = readGroupSettings(ctx, source, q, groups, nil)
	}
	report = groupsReport(groups)
	report.MissingPermissions = append(missing, report.MissingPermissions...)
	for _, settings := range shown {
		_, skipped := settings.SyncCommand(s.o.View())
		report.Skipped = append(report.Skipped, groupNotes(settings.Group, skipped)...)
	}
	return groups, report
}

func groupNotes(id string, texts []string) (notes []kctlmsg.MirrorNote) {
	for _, text := range texts {
		notes = append(notes, groupNotef(id, "%s", text))
	}
	return notes
}

// syncSettings brings the settings of the groups up to date with the source.
func (r *groupsRound) syncSettings(ctx context.Context) error {
	q := r.query
	q.Topics = fetchedTopics(r.mirror) // a cutover of some topics leaves the groups of the others in scope
	read, missing, err := readGroupSettings(ctx, r.source, q, r.read, groupsWithSettings(r.o.Image()))
	r.report.MissingPermissions = append(r.report.MissingPermissions, missing...)
	if err != nil || len(read) == 0 {
		return err
	}
	if err := r.loadOrigins(ctx); err != nil {
		return err
	}
	due := r.settingsToCopy(read, q.Topics)
	var skipped []kctlmsg.MirrorNote
	var configured []string
	err = r.alterMirror(ctx, func(v controller.View, m *metadata.Mirror) metadata.AlterMirror {
		change := m.NewAlterCommand()
		skipped, configured = nil, withConfigured(sortedUnion(m.ConfiguredGroups, r.memory.configured), due)
		if m.State.IsFetching() && !slices.Equal(configured, m.ConfiguredGroups) {
			head := m.MirrorHeader
			head.ConfiguredGroups, change.Header = configured, &head
		}
		for _, s := range due {
			set, reasons := s.SyncCommand(v)
			if len(set.Set)+len(set.Delete) > 0 && m.State.IsFetching() {
				change.With = append(change.With, set)
			}
			skipped = append(skipped, groupNotes(s.Group, reasons)...)
		}
		return change
	})
	r.report.Skipped = append(r.report.Skipped, skipped...)
	if err != nil {
		return fmt.Errorf("failed to copy group settings: %w", err)
	}
	r.memory.configured = configured
	return nil
}

// withConfigured returns the sorted list of groups that have copied settings after the settings in
// due have been applied.
func withConfigured(before []string, due []mirror.GroupSettings) []string {
	configured := setOf(before)
	for _, s := range due {
		if len(s.Values.Value()) > 0 {
			configured[s.Group] = true
		} else {
			delete(configured, s.Group)
		}
	}
	return slices.Sorted(maps.Keys(configured))
}

// settingsToCopy returns the settings of the groups that belong to the source, and adds a note for
// each of the others whose settings differ here.
func (r *groupsRound) settingsToCopy(read []mirror.GroupSettings, topics map[string]bool) (due []mirror.GroupSettings) {
	fromHere, adopted := r.origins.RunningTopics(), lastAdoptionMillis(r.mirror) != 0
	for _, s := range read {
		id, g, values := s.Group, r.read.Group(s.Group), s.Values.Value()
		wasCopied := containsSorted(r.mirror.ConfiguredGroups, id) || containsSorted(r.memory.configured, id) ||
			len(r.copiedTopics(id)) > 0 ||
			slices.ContainsFunc(r.local[id].GetTopics(), func(t *wire.PbLocalTopic) bool {
				return r.copiedFromHere(id, t.Name)
			})
		var why string
		switch {
		case len(fromHere) > 0 && (!g.HasOffsetsIn(topics) || g.HasOffsetsIn(fromHere)):
			why = "the clusters mirror each other; in that case, settings are copied only for groups that consume " +
				"the source's original topics and none of the topics mirrored from this cluster"
		case len(values) > 0 || g.HasOffsetsIn(topics) || wasCopied:
			s.UsedHere = r.local[id].GetUsedHere()
			due = append(due, s)
		case adopted:
			why = "the mirror cannot determine whether they were deleted on the source or " +
				"were only ever set in this cluster"
		}
		local := r.o.Image().Configs(metadata.Resource{Type: metadata.ResourceGroup, Name: id})
		if why != "" && !maps.Equal(local, values) {
			r.report.Skipped = append(r.report.Skipped,
				groupNotef(id, "keeps its settings in this cluster, although they differ from the source's, "+
					"because %s", why))
		}
	}
	return due
}
