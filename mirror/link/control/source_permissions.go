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
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/mirror/link/remote"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// A permission that is missing at the source must show before the clients are stopped, but the
// source refuses only a topic that is asked for by name. So a topic that the filter names is asked
// for, and a pattern is tried with a name that it would match. That misses an ACL which hides only
// some of those names, so the names in the source's ACLs are asked for too.

const probeSuffix = "karst-mirror-probe"

// deniedTopics returns those of the names that the mirror's user may not describe.
func (s *source) deniedTopics(ctx context.Context, names []string) ([]string, error) {
	topics, err := remote.Topics(ctx, s.client, names)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(topics)), func(name string) bool {
		return !errors.Is(topics[name].Err(), kerr.TopicAuthorizationFailed)
	}), err
}

// unlistedTopics asks for the topics that the listing lacks, although the mirror copies them or
// topics.include names them one by one. It leaves out only those that are confirmed absent. An
// unknown one has a Problem, so that nothing takes it for deleted.
func (s *source) unlistedTopics(ctx context.Context, m *metadata.Mirror, l sourceListing,
) (topics []mirror.SourceTopic, _ error) {
	var asked []string
	for _, p := range mirror.SplitPatterns(m.Settings[mirror.TopicsInclude]) {
		name := mirror.Unescaped(p)
		if _, listed := l.topic(name); !listed && metadata.CheckTopicName(name) == nil &&
			len(mirror.Unmatched([]string{p}, topicNames(l.topics))) > 0 { // a dot may mean any character
			asked = append(asked, name)
		}
	}
	for mt := range m.Topics() {
		if _, listed := l.topic(mt.Name); !listed && !mt.State.Ended() {
			asked = append(asked, mt.Name)
		}
	}
	slices.Sort(asked)
	asked = slices.DeleteFunc(slices.Compact(asked), func(name string) bool { return !s.settings.Selects(name) })
	read, err := remote.Topics(ctx, s.client, asked)
	for _, name := range asked {
		switch t := read[name]; {
		case t.IsPresent():
			topics = append(topics, t.Value())
		case errors.Is(t.Err(), kerr.TopicAuthorizationFailed):
			topics = append(topics, mirror.SourceTopic{Name: name, Problem: lacksDescribe})
		case !t.IsAbsent():
			topics = append(topics, mirror.SourceTopic{Name: name, Problem: t.Err().Error()})
		}
	}
	return topics, err
}

// hiddenTopicWarnings warns of each pattern in topics.include that may match topics which the
// source hides.
func (s *source) hiddenTopicWarnings(ctx context.Context, include string) (notes []private.MirrorNote) {
	for _, p := range mirror.SplitPatterns(include) {
		prefix, isPattern := fixedPrefix(p)
		if !isPattern {
			continue
		}
		switch denied, err := s.deniedTopics(ctx, []string{prefix + probeSuffix}); {
		case err != nil:
			return append(notes, warningf("it is unknown whether the source hides topics: %v", err))
		case len(denied) > 0:
			notes = append(notes, warningf("%q may match more topics, which the source hides because the mirror's "+
				"user lacks Describe on them; compare the list with what you expect", p))
		}
	}
	return notes
}

// fixedPrefix returns the text with which a pattern begins. isPattern is false for a plain name.
func fixedPrefix(p string) (prefix string, isPattern bool) {
	prefix = mirror.Unescaped(p)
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

// aclWarnings warns of the selected names and prefixes in the source's ACLs that the mirror's user
// may not describe. The source logs each refusal, so it is asked again only when its ACLs have
// changed. With an error, the warnings are those of the last call.
func (s *source) aclWarnings(ctx context.Context, m *metadata.Mirror, l sourceListing) ([]private.MirrorNote, error) {
	patterns := slices.DeleteFunc(mirror.SplitPatterns(cmp.Or(m.Settings[mirror.TopicsInclude], ".*")),
		func(p string) bool { _, isPattern := fixedPrefix(p); return !isPattern })
	if len(patterns) == 0 { // unlistedTopics finds them all
		return nil, nil
	}
	read := remote.ACLs(ctx, s.client)
	acls, err := mirror.ACLsAmong(read.Value()), read.Err()
	switch {
	case errors.Is(err, kerr.SecurityDisabled), errors.Is(err, kerr.UnsupportedVersion):
		return nil, nil
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		return s.hiddenByACLs, errors.New("that user needs Describe on the cluster at the source")
	case err != nil || slices.Equal(acls, s.probedACLs):
		return s.hiddenByACLs, err
	}
	suspects := map[string]string{} // by the name to ask for
	for _, b := range acls {
		switch _, listed := l.topic(b.Name); {
		case b.Type != acl.Topic || metadata.CheckTopicName(b.Name) != nil:
		case b.Pattern == acl.Prefixed && s.maySelect(patterns, b.Name):
			suspects[b.Name+probeSuffix] = "topics that begin with " + b.Name
		case !listed && s.settings.Selects(b.Name):
			suspects[b.Name] = "a topic " + b.Name
		}
	}
	denied, err := s.deniedTopics(ctx, slices.Collect(maps.Keys(suspects)))
	if err != nil {
		return s.hiddenByACLs, err
	}
	s.probedACLs, s.hiddenByACLs = acls, nil
	for _, name := range denied {
		n := warningf("the source may have %s, which the mirror leaves behind because its user lacks Describe there; "+
			"change the source's ACLs, or %s", suspects[name], mirror.TopicsExclude)
		n.Topic = strings.TrimSuffix(name, probeSuffix)
		s.hiddenByACLs = append(s.hiddenByACLs, n)
	}
	return s.hiddenByACLs, nil
}

// maySelect reports whether the patterns of topics.include may select a topic with a prefix.
func (s *source) maySelect(patterns []string, prefix string) bool {
	return !s.settings.Topics.Excludes(prefix+probeSuffix) && slices.ContainsFunc(patterns, func(p string) bool {
		fixed, _ := fixedPrefix(p)
		return strings.Contains(p, "|") || strings.HasPrefix(fixed, prefix) || strings.HasPrefix(prefix, fixed)
	})
}

func topicNames(topics []mirror.SourceTopic) (names []string) {
	for _, t := range topics {
		names = append(names, t.Name)
	}
	return names
}
