package consumer

import (
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// MemberTopicPermissions holds a member's permissions, which determine the topics that its regular
// expression may match.
type MemberTopicPermissions struct {
	CacheKey    string                  // equal for members with equal permissions
	MayDescribe func(topic string) bool // called outside the lock; nil until this coordinator has had a heartbeat
}

// pattern is a regular expression that members subscribe to.
type pattern struct {
	users  int
	stored []string // the matching topics in the pattern's stored record

	// The index of the metadata image against which the pattern was last matched for all its
	// members, and the time of that match.
	index      uint64
	topicCount int
	resolved   time.Duration
}

// stale reports whether the pattern must be matched against all topics again. It limits how often
// that happens, since most new images change neither topics nor permissions.
func (p *pattern) stale(now group.ClockReading, im *metadata.Image) bool {
	interval := 10 * time.Second
	if im.TopicCount() != p.topicCount {
		interval = time.Second
	}
	return p.index == 0 || p.index != im.Index() && now.Mono-p.resolved >= interval
}

func compile(regex string) (*regexp.Regexp, error) {
	re, err := lazyregexp.CompileBounded(regex)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", group.ErrInvalidRegex, err)
	}
	re.Longest()
	return re, nil
}

// matchingTopics lists the topics whose whole name matches, sorted. An imported expression that
// does not compile matches none.
func matchingTopics(regex string, im *metadata.Image) (names []string) {
	re, err := compile(regex)
	if err != nil {
		return nil
	}
	for t := range im.Topics() {
		if re.FindString(t.Name) == t.Name {
			names = append(names, t.Name)
		}
	}
	return sortedUnique(names)
}

func filter(names []string, keep func(string) bool) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !keep(name) })
}

// resolveRegex matches the member's regular expression against the topics again, outside the lock,
// and then calls the continuation then. Each member gets only the topics that it may describe.
func (g *Group) resolveRegex(s *group.MembershipStep, m *member, then func(*group.MembershipStep) error) error {
	regex, im := m.Data.regex, g.cluster.Image()
	p := g.patterns[regex]
	if p == nil || m.Data.resolved && !p.stale(s.Now, im) {
		return then(s)
	}
	permissions := map[string]MemberTopicPermissions{m.Data.permissions.CacheKey: m.Data.permissions}
	users := func() []*member {
		return slices.DeleteFunc(g.Members(), func(u *member) bool {
			return u.Data.regex != regex || u.Data.permissions.MayDescribe == nil
		})
	}
	everyone := p.stale(s.Now, im)
	if everyone {
		p.index, p.topicCount, p.resolved = im.Index(), im.TopicCount(), s.Now.Mono
		for _, u := range users() {
			permissions[u.Data.permissions.CacheKey] = u.Data.permissions
		}
	}
	var all []string
	visible, resume := map[string][]string{}, g.ContinueIfLatestRequest(m, then)
	s.RunOutsideLock(func() {
		all = matchingTopics(regex, im)
		for cacheKey, r := range permissions {
			visible[cacheKey] = filter(all, r.MayDescribe)
		}
	}, func(s *group.MembershipStep) error {
		if g.patterns[regex] != p || p.index > im.Index() {
			return resume(s)
		}
		changed := false
		for _, u := range users() {
			if names, ok := visible[u.Data.permissions.CacheKey]; ok && (everyone || u == m) {
				same := slices.Equal(u.Data.matched, names)
				u.Data.matched, u.Data.resolved = names, true
				changed = !same && g.topics.subscribe(u) || changed
			}
		}
		if used := filter(all, g.Subscribed); !slices.Equal(used, p.stored) {
			p.stored = used
			s.PutRecord(typeRegex, regex, codec.NewValueWriter().Strings(used).Int64(int64(im.Index())).Int64(s.Now.Wall).TaggedFields())
		}
		if changed {
			g.BumpGroupEpoch(s)
		}
		return resume(s)
	})
	return nil
}
