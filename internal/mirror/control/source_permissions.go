package control

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A missing permission at the source must be discovered before the clients are stopped, but the
// source returns an authorization error only for a topic that is requested by name. Each topic that
// the filter lists literally is therefore requested, and each pattern is probed with a name that it
// would match. The probe misses an ACL that hides only some of the matching names, so the names in
// the source's ACLs are requested too.

const probeSuffix = "karst-mirror-probe"

// deniedTopics returns those of the names that the mirror's user may not describe.
func (s *source) deniedTopics(ctx context.Context, names []string) ([]string, error) {
	topics, err := sourcecluster.Topics(ctx, s.client, names)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(topics)), func(name string) bool {
		return !errors.Is(topics[name].Err(), kerr.TopicAuthorizationFailed)
	}), err
}

// unlistedTopics requests the topics that are missing from the listing although the mirror copies
// them or topics.include lists them literally. It omits only those that are confirmed absent. A
// topic whose state is unknown gets a Problem, so that it is not mistaken for a deleted one.
func (s *source) unlistedTopics(ctx context.Context, m *metadata.Mirror, l sourceListing,
) (topics []mirror.SourceTopic, _ error) {
	var asked []string
	for _, p := range mirror.SplitPatterns(m.Settings[mirror.TopicsInclude]) {
		name := mirror.UnescapePattern(p)
		if _, listed := l.topic(name); !listed && metadata.CheckTopicName(name) == nil &&
			len(mirror.UnmatchedPatterns([]string{p}, topicNames(l.topics))) > 0 { // a dot may mean any character
			asked = append(asked, name)
		}
	}
	for mt := range m.Topics() {
		if _, listed := l.topic(mt.Name); !listed && !mt.State.MirroringEnded() {
			asked = append(asked, mt.Name)
		}
	}
	slices.Sort(asked)
	asked = slices.DeleteFunc(slices.Compact(asked), func(name string) bool { return !s.settings.SelectsTopic(name) })
	read, err := sourcecluster.Topics(ctx, s.client, asked)
	for _, name := range asked {
		switch t := read[name]; {
		case t.IsPresent():
			topics = append(topics, t.Value())
		case errors.Is(t.Err(), kerr.TopicAuthorizationFailed):
			topics = append(topics, mirror.SourceTopic{Name: name, Problem: needsDescribe})
		case !t.IsAbsent():
			topics = append(topics, mirror.SourceTopic{Name: name, Problem: t.Err().Error()})
		}
	}
	return topics, err
}

// hiddenTopicWarnings warns of each pattern in topics.include that may match topics which the
// source hides.
func (s *source) hiddenTopicWarnings(ctx context.Context, include string) (notes []kctlmsg.MirrorNote) {
	for _, p := range mirror.SplitPatterns(include) {
		prefix, isPattern := fixedPrefix(p)
		if !isPattern {
			continue
		}
		switch denied, err := s.deniedTopics(ctx, []string{prefix + probeSuffix}); {
		case err != nil:
			return append(notes, warningf("cannot determine whether some source topics are hidden from the mirror's "+
				"user: %v", err))
		case len(denied) > 0:
			notes = append(notes, warningf("%q may match more source topics than the mirror's user is authorized to "+
				"describe; check that the topic list is complete", p))
		}
	}
	return notes
}

// fixedPrefix returns the text with which a pattern begins. isPattern is false for a plain name.
func fixedPrefix(p string) (prefix string, isPattern bool) {
	prefix = mirror.UnescapePattern(p)
	end := strings.IndexAny(prefix, `\*+?|([{^$`)
	if end < 0 {
		return prefix, false
	}
	prefix = prefix[:end]
	if strings.Contains(p, ".*") || strings.Contains(p, ".+") {
		prefix = strings.TrimSuffix(prefix, ".")
	}
	return prefix, true
}

var errACLsDenied = errors.New("the mirror's user needs Describe on the source cluster")

// aclWarnings returns the result of hiddenTopics as notes.
func (s *source) aclWarnings(ctx context.Context, m *metadata.Mirror, l sourceListing,
) (notes []kctlmsg.MirrorNote, _ error) {
	hidden, err := s.hiddenTopics(ctx, m, l)
	for _, h := range hidden {
		notes = append(notes, h.MissingEntry().ToMirrorNote(kctlmsg.MirrorNoteWarning))
	}
	return notes, err
}

// hiddenTopics returns the selected names and prefixes in the source's ACLs that the mirror's user
// may not describe. The source logs each denied request, so it is probed again only when its ACLs
// have changed. After an error, the result is that of the previous call.
func (s *source) hiddenTopics(ctx context.Context, m *metadata.Mirror, l sourceListing) ([]mirror.HiddenTopic, error) {
	s.probing.Lock()
	defer s.probing.Unlock()
	patterns := slices.DeleteFunc(mirror.SplitPatterns(cmp.Or(m.Settings[mirror.TopicsInclude], ".*")),
		func(p string) bool { _, isPattern := fixedPrefix(p); return !isPattern })
	if len(patterns) == 0 { // unlistedTopics finds them all
		return nil, nil
	}
	read := sourcecluster.ACLs(ctx, s.client)
	acls, err := mirror.FilterACLs(read.Value()), read.Err()
	switch {
	case errors.Is(err, kerr.SecurityDisabled), errors.Is(err, kerr.UnsupportedVersion):
		return nil, nil
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		return s.hiddenByACLs, errACLsDenied
	case err != nil || slices.Equal(acls, s.probedACLs):
		return s.hiddenByACLs, err
	}
	suspects := map[string]mirror.HiddenTopic{} // by the name to ask for
	for _, b := range acls {
		switch _, listed := l.topic(b.Name); {
		case b.Type != acl.Topic || metadata.CheckTopicName(b.Name) != nil:
		case b.Pattern == acl.Prefixed:
			for _, prefix := range s.selectedPrefixes(patterns, b.Name) {
				suspects[prefix+probeSuffix] = mirror.HiddenTopic{Name: prefix, Prefixed: true}
			}
		case !listed && s.settings.SelectsTopic(b.Name):
			suspects[b.Name] = mirror.HiddenTopic{Name: b.Name}
		}
	}
	denied, err := s.deniedTopics(ctx, slices.Collect(maps.Keys(suspects)))
	if err != nil {
		return s.hiddenByACLs, err
	}
	s.probedACLs, s.hiddenByACLs = acls, nil
	for _, name := range denied {
		s.hiddenByACLs = append(s.hiddenByACLs, suspects[name])
	}
	return s.hiddenByACLs, nil
}

// selectedPrefixes narrows a prefix to the topics that the patterns of topics.include may select.
func (s *source) selectedPrefixes(patterns []string, prefix string) (selected []string) {
	for _, p := range patterns {
		switch fixed, _ := fixedPrefix(p); {
		case strings.Contains(p, "|"), strings.HasPrefix(prefix, fixed):
			selected = append(selected, prefix)
		case strings.HasPrefix(fixed, prefix):
			selected = append(selected, fixed)
		}
	}
	return slices.DeleteFunc(selected, func(p string) bool { return s.settings.Topics.Excludes(p + probeSuffix) })
}

func topicNames(topics []mirror.SourceTopic) (names []string) {
	for _, t := range topics {
		names = append(names, t.Name)
	}
	return names
}
