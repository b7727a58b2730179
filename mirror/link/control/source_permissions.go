package control

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/private"
)

// A permission that is missing at the source must show before the clients are stopped. The source
// reports the permissions on the topics that it lists, but silently leaves out the topics that the
// mirror's user may not describe. It refuses a request for such a topic by name, whether or not the
// topic exists. So a topic that the filter names is asked for, and a pattern is tried with a name
// that it would match.

// lacksPermission reports whether the source says that the mirror's user may not do something with
// a topic. A source that reports permissions at all reports Describe on each topic that it lists.
func lacksPermission(t *kmsg.MetadataResponseTopic, op kmsg.ACLOperation) bool {
	const describe = 1 << kmsg.ACLOperationDescribe
	return t.AuthorizedOperations&(describe|1<<op) == describe
}

// deniedTopics returns those of the names that the mirror's user may not describe.
func (s *source) deniedTopics(ctx context.Context, names []string) (denied []string, _ error) {
	if len(names) == 0 {
		return nil, nil
	}
	req := kmsg.NewPtrMetadataRequest() // it creates no topic
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := s.metadata(ctx, req)
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		if t.Topic != nil && t.ErrorCode == kerr.TopicAuthorizationFailed.Code {
			denied = append(denied, *t.Topic)
		}
	}
	return denied, nil
}

// unescaped returns a pattern without the backslashes that a topic's name needs in it.
var unescaped = strings.NewReplacer(`\.`, ".", `\-`, "-").Replace

// hiddenTopics returns the topics that topics.include names one by one and that the source hides.
func (s *source) hiddenTopics(ctx context.Context, m *metadata.Mirror, l sourceListing,
) (hidden []mirror.SourceTopic, _ error) {
	listed := topicNames(l.topics)
	slices.Sort(listed)
	var absent, asked []string
	for _, p := range mirror.SplitPatterns(m.Settings[mirror.TopicsInclude]) {
		_, found := slices.BinarySearch(listed, unescaped(p))
		if !found && metadata.CheckTopicName(unescaped(p)) == nil && s.settings.Selects(unescaped(p)) {
			absent = append(absent, p)
		}
	}
	for _, p := range mirror.Unmatched(absent, listed) { // a dot may be meant to match any character
		asked = append(asked, unescaped(p))
	}
	denied, err := s.deniedTopics(ctx, asked)
	for _, name := range denied {
		hidden = append(hidden, mirror.SourceTopic{Name: name, Problem: lacksDescribe})
	}
	return hidden, err
}

// hiddenTopicWarnings warns of each pattern in topics.include that may match topics which the
// source hides.
func (s *source) hiddenTopicWarnings(ctx context.Context, include string) (notes []private.MirrorNote) {
	for _, p := range mirror.SplitPatterns(include) {
		prefix := unescaped(p)
		end := strings.IndexAny(prefix, `\*+?|([{^$`)
		if end < 0 {
			continue
		}
		prefix = prefix[:end]
		if strings.Contains(p, ".*") || strings.Contains(p, ".+") {
			prefix = strings.TrimSuffix(prefix, ".")
		}
		switch denied, err := s.deniedTopics(ctx, []string{prefix + "karst-mirror-probe"}); {
		case err != nil:
			return append(notes, warningf("it is unknown whether the source hides topics: %v", err))
		case len(denied) > 0:
			notes = append(notes, warningf("%q may match more topics, which the source hides because the mirror's "+
				"user lacks Describe on them; compare the list with what you expect", p))
		}
	}
	return notes
}

// freezeNote names the permission that a cut-over needs to freeze the given topics, if there are
// any.
func freezeNote(topics []string) []private.MirrorNote {
	if len(topics) == 0 {
		return nil
	}
	text := "for `kctl mirror cutover --freeze`, the mirror's user needs AlterConfigs at the source on the topic " +
		slices.Min(topics)
	if len(topics) > 1 {
		text += fmt.Sprintf(" and %d more", len(topics)-1)
	}
	return []private.MirrorNote{{Topic: slices.Min(topics), Text: text}}
}

func topicNames(topics []mirror.SourceTopic) (names []string) {
	for _, t := range topics {
		names = append(names, t.Name)
	}
	return names
}
