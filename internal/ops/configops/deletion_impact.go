package configops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// loss describes the records that a stricter retention, a trim or a deletion removes from one
// topic.
type loss struct {
	tightening
	// A trim or a deletion has no tightening. Instead, action describes it, and it removes either
	// the whole topic or the records before some offsets.
	action string
	whole  bool
	before map[ops.TopicPartition]int64

	topic     string
	ranges    []ops.LogRange // each End is the end of the affected offsets
	records   int64
	size      int64
	unsized   bool
	estimated bool  // records may be an underestimate
	err       error // why the records are unknown
	unread    []string
	// hiddenGroups means that other groups than those in unread may not have consumed the records
	// either.
	hiddenGroups bool
	freed        string // see describeFreed
}

// maxConcurrentQueries is how many topics or groups a plan queries at a time.
const maxConcurrentQueries = 8

// measure counts the records of some losses, and finds the groups that have not consumed them. It
// returns the largest loss first, and omits the retention changes that delete nothing.
func (p *lossPlanner) measure(ctx context.Context, losses []*loss) []*loss {
	if len(losses) == 0 {
		return nil
	}
	sizes := ops.LeaderSizes(ctx, p.Client, p.topics)
	archived := archiveops.TieredBytes(ctx, p.Client)
	tasks.RunParallel(maxConcurrentQueries, len(losses), func(i int) {
		losses[i].err = losses[i].count(ctx, p.Client, sizes, archived[losses[i].topic])
	})
	losses = slices.DeleteFunc(losses, func(l *loss) bool { return l.action == "" && l.err == nil && l.records == 0 })
	if slices.ContainsFunc(losses, func(l *loss) bool { return l.err == nil && l.records > 0 }) {
		p.findUnread(ctx, losses)
	}
	slices.SortStableFunc(losses, func(a, b *loss) int { return cmp.Compare(b.records, a.records) })
	return losses
}

// lines returns Change.Losses for trims or deletions.
func (p *lossPlanner) lines(losses ...*loss) func(context.Context) ([]string, error) {
	return func(ctx context.Context) (lines []string, _ error) {
		ctx, cancel := context.WithTimeout(ctx, min(planTimeout, p.Timeout/2))
		defer cancel()
		var writers ops.TopicProducers
		p.usage, writers = TopicUsageAndProducers(ctx, p.Client, p.topics)
		for _, l := range p.measure(ctx, losses) {
			lines = append(append(lines, l.String()), usageLines(l.topic, p.usage[l.topic], writers, p.Now())...)
		}
		return lines, nil
	}
}

// WarnOfUnconsumedRecords is for Kafka's tools, which delete without a plan. It warns if groups
// have not read the records of some topics: those before the given offsets, or all if before is
// nil.
func WarnOfUnconsumedRecords(ctx context.Context, c ops.Client, topics []string, before map[ops.TopicPartition]int64) {
	ctx, cancel := context.WithTimeout(ctx, min(planTimeout, c.Timeout/4))
	defer cancel()
	p := lossPlanner{Client: c}
	p.topics, _ = c.Topics(ctx, topics, true) // without them the sizes are unknown
	var losses []*loss
	for _, topic := range topics {
		losses = append(losses, &loss{topic: topic, action: "will lose records", whole: before == nil, before: before})
	}
	for _, l := range p.measure(ctx, losses) {
		if len(l.unread) > 0 {
			c.Warn("%s", l)
		}
	}
}

// count finds the affected offsets. It assumes that the records of a partition are of equal size,
// but counts at least those in the segments that would be deleted now.
func (l *loss) count(ctx context.Context, c ops.Client, sizes ops.PartitionSizes, archived int64) error {
	if l.unknown {
		return errors.New("you are not authorized to describe the topic's settings")
	}
	ctx, cancel := context.WithTimeout(ctx, ops.ResponseTimeout)
	defer cancel()
	logs, err := c.LogRanges(ctx, []string{l.topic}, kgo.ReadUncommitted())
	firstRetained := l.before
	if err == nil && l.ms.set {
		at, _ := ops.ParsePosition(ops.TimePosition(time.UnixMilli(max(0, c.Now().UnixMilli()-l.ms.n)))) // valid
		firstRetained, err = c.ResolvePosition(ctx, at, logs)
	}
	if err != nil {
		return err
	}
	segments := sync.OnceValue(func() map[int32]kctlmsg.LogSegments {
		return ops.LeaderSegments(ctx, c, l.topic, func(int32) bool { return true })
	})
	var all int64
	for _, g := range logs {
		all += g.End - g.Start
	}
	for _, g := range logs {
		held := g.End - g.Start
		size, sized := sizes.Bytes[g.TopicPartition]
		size, sized = max(size, fraction(archived, held, all)), sized && !sizes.Partial[l.topic]
		lost := max(0, firstRetained[g.TopicPartition]-g.Start)
		switch {
		case l.whole || l.compacts || l.untiers || lost >= held:
			lost = held
		case l.bytes.set && !sized:
			return errors.New("the brokers did not report the topic's size")
		case l.bytes.set && size > l.bytes.n:
			local, known := segments()[g.Partition]
			lost = max(lost, held-fraction(held, l.bytes.n, size), firstKept(local, l.bytes.n)-g.Start)
			l.estimated = l.estimated || !known || archived > 0
		}
		if lost == 0 {
			continue
		}
		g.End = g.Start + lost
		l.ranges, l.records = append(l.ranges, g), l.records+lost
		l.size, l.unsized = l.size+fraction(size, lost, held), l.unsized || !sized
	}
	l.freed = l.describeFreed(ctx, c, firstRetained)
	return nil
}

// fraction returns n*part/whole without an overflow.
func fraction(n, part, whole int64) int64 {
	return int64(float64(n) * (float64(part) / float64(max(whole, 1))))
}

// findUnread notes the groups that have not read the records. A group without a committed offset
// has read none.
func (p *lossPlanner) findUnread(ctx context.Context, losses []*loss) {
	if p.usage == nil {
		p.usage = groupops.TopicUsage(ctx, p.Client, p.topics, true)
	}
	topicsOf := map[string][]string{}
	for _, l := range losses {
		u, known := p.usage[l.topic]
		l.hiddenGroups = !known || len(u.GroupsMissing) > 0
		if !known || l.records == 0 {
			continue
		}
		for _, g := range u.Groups {
			topicsOf[g.Group] = append(topicsOf[g.Group], l.topic)
		}
	}
	groups := slices.Sorted(maps.Keys(topicsOf))
	offsets, errs := make([]map[ops.TopicPartition]int64, len(groups)), make([]error, len(groups))
	tasks.RunParallel(maxConcurrentQueries, len(groups), func(i int) {
		offsets[i], errs[i] = groupops.ResumeOffsets(ctx, p.Client, groups[i], topicsOf[groups[i]])
	})
	for i, committed := range offsets {
		for _, l := range losses {
			if !slices.Contains(topicsOf[groups[i]], l.topic) {
				continue
			}
			l.hiddenGroups = l.hiddenGroups || errs[i] != nil
			var n int64
			for _, g := range l.ranges {
				n += max(0, g.End-max(g.Start, committed[g.TopicPartition]))
			}
			if n > 0 && committed != nil {
				l.unread = append(l.unread, fmt.Sprintf("%s (%s)", groups[i], humanize.Count(n, "record")))
			}
		}
	}
}

func (l *loss) String() string {
	var rules []string
	words := func(key string, l limit) string { return ops.TopicResource("").Explain(key, fmt.Sprint(l.n)).Display }
	if l.ms.set {
		rules = append(rules, "older than "+words(retentionTime, l.ms))
	}
	if l.bytes.set {
		rules = append(rules, "beyond "+words(retentionSize, l.bytes)+" per partition")
	}
	if l.compacts {
		rules = append(rules, "not the latest for their key")
	}
	if l.untiers {
		rules = append(rules, "only in the object store")
	}
	text := l.topic + " will lose the records that are " + strings.Join(rules, " or ")
	if len(rules) == 0 {
		text = l.topic + " " + cmp.Or(l.action, "may lose records")
	}
	if l.err != nil {
		return text + "; the number of records is unknown: " + operr.Text(l.err)
	}
	if l.records == 0 {
		return text + ": no records are currently affected"
	}
	size := "about " + humanize.Size(l.size)
	if l.unsized {
		size = "size unknown"
	}
	bound := "up to"
	if l.estimated {
		bound = "about"
	}
	text += fmt.Sprintf(": %s %s, %s", bound, humanize.Count(int(l.records), "record"), size)
	if len(l.unread) > 0 {
		text += "; not yet consumed by group " + strings.Join(l.unread[:min(len(l.unread), maxLines)], ", group ")
	}
	if more := len(l.unread) - maxLines; more > 0 {
		text += " and " + humanize.Count(more, "more group")
	}
	if l.hiddenGroups {
		text += "; cannot determine whether all groups have consumed them"
	}
	return text + l.freed
}
