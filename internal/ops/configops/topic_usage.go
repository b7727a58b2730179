package configops

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// TopicUsageAndProducers returns the usage of topics with the names of their groups, and their
// producers.
func TopicUsageAndProducers(ctx context.Context, c ops.Client, topics []kmsg.MetadataResponseTopic,
) (map[string]*ops.TopicUsage, ops.TopicProducers) {
	var brokers []int32
	var names []string
	for _, t := range topics {
		names = append(names, *t.Topic)
		for _, p := range t.Partitions {
			brokers = append(brokers, p.Replicas...)
		}
	}
	var writers ops.TopicProducers
	var asking sync.WaitGroup
	asking.Go(func() { writers = c.TopicProducers(ctx, brokers, names...) })
	usage := groupops.TopicUsage(ctx, c, topics, true)
	asking.Wait()
	return usage, writers
}

// usageLines describes the producers and the groups of a topic. An unused topic gets a single line,
// so that the used ones stand out in a long preview.
func usageLines(topic string, u *ops.TopicUsage, writers ops.TopicProducers, now time.Time) []string {
	var producers, groups []string
	for _, w := range writers.ByTopic[topic] {
		producers = append(producers, producerText(w))
	}
	for _, g := range u.Groups {
		groups = append(groups, ops.GroupText(g))
	}
	written := topic + " was last written " + u.LastWriteText(now)
	if u.LastWriteMissing != "" {
		written = "the last write to " + topic + " is unknown (" + u.LastWriteMissing + ")"
	} else if u.LastWrite.IsZero() {
		written = topic + " has no records"
	}
	written += "; recent producers: " + listText(producers, writers.Missing, "none since the brokers started")
	consumed := listText(groups, u.GroupsMissing, "none")
	if len(producers)+len(groups) == 0 {
		return []string{written + "; groups: " + consumed}
	}
	return []string{written, "groups of " + topic + ": " + consumed}
}

func producerText(w kctlmsg.ProducerStats) string {
	if w.WroteAgoMs < 0 {
		return ops.ClientText(w.Client) + " (all writes rejected)"
	}
	return ops.ClientText(w.Client) + " (" + ops.FormatAge(time.Duration(w.WroteAgoMs)*time.Millisecond) + ")"
}

// listText joins the first items of a list. missing has the reasons why it may be incomplete, and
// none is the text for a list that is known to be empty.
func listText(items, missing []string, none string) string {
	text, why := strings.Join(items[:min(len(items), maxLines)], ", "), strings.Join(missing, "; ")
	if more := len(items) - maxLines; more > 0 {
		text += " and " + humanize.Number(int64(more)) + " more"
	}
	switch {
	case text == "" && why == "":
		return none
	case text == "":
		return "unknown (" + why + ")"
	case why != "":
		return text + ", and possibly others (" + why + ")"
	}
	return text
}
