package configops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/archiveops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/groupops"
)

// loss is what a cut takes from one topic.
type loss struct {
	cut
	topic   string
	ranges  []ops.PartitionLog // each End is that of the offsets at stake
	records int64
	size    int64
	unsized bool
	err     error // why the records are unknown
	unread  []string
	// hiddenGroups says that groups which are not in unread may not have read the records either.
	hiddenGroups bool
}

// measure returns the losses of the topics that have any, the largest first.
func (p *planner) measure(ctx context.Context, cuts map[string]cut) (losses []*loss) {
	maps.DeleteFunc(cuts, func(_ string, c cut) bool { return c == cut{} })
	if len(cuts) == 0 {
		return nil
	}
	sizes, _ := ops.LeaderSizes(ctx, p.Client, p.topics) // a missing size is unknown
	archived := archiveops.TieredBytes(ctx, p.Client)
	for _, topic := range slices.Sorted(maps.Keys(cuts)) {
		l := &loss{cut: cuts[topic], topic: topic}
		if l.err = l.count(ctx, p.Client, sizes, archived[topic]); l.err != nil || l.records > 0 {
			losses = append(losses, l)
		}
	}
	if slices.ContainsFunc(losses, func(l *loss) bool { return l.err == nil }) {
		// Brokers list all groups only to a user who may also see sizes.
		complete := p.findUnread(ctx, losses) && len(sizes) > 0
		for _, l := range losses {
			l.hiddenGroups = !complete
		}
	}
	slices.SortStableFunc(losses, func(a, b *loss) int { return cmp.Compare(b.records, a.records) })
	return losses
}

// count finds the offsets at stake. It takes the records of a partition to be of equal size.
func (l *loss) count(ctx context.Context, c ops.Client, sizes map[ops.TopicPartition]int64, archived int64) error {
	if l.unknown {
		return errors.New("you may not see its settings")
	}
	ctx, cancel := context.WithTimeout(ctx, ops.ResponseTimeout)
	defer cancel()
	logs, err := c.Logs(ctx, []string{l.topic}, kgo.ReadUncommitted())
	var young map[ops.TopicPartition]int64
	if err == nil && l.ms.set {
		at, _ := ops.ParsePosition(ops.TimePosition(time.UnixMilli(max(0, c.Now().UnixMilli()-l.ms.n)))) // valid
		young, err = c.Resolve(ctx, at, logs)
	}
	if err != nil {
		return err
	}
	var all int64
	for _, g := range logs {
		all += g.End - g.Start
	}
	for _, g := range logs {
		held := g.End - g.Start
		size, sized := sizes[g.TopicPartition]
		size = max(size, share(archived, held, all))
		lost := max(0, young[g.TopicPartition]-g.Start)
		switch {
		case l.compacts || l.untiers || lost == held:
			lost = held
		case l.bytes.set && !sized:
			return errors.New("the brokers do not tell you its size")
		case l.bytes.set && size > l.bytes.n:
			lost = max(lost, held-share(held, l.bytes.n, size))
		}
		if lost == 0 {
			continue
		}
		g.End = g.Start + lost
		l.ranges, l.records = append(l.ranges, g), l.records+lost
		l.size, l.unsized = l.size+share(size, lost, held), l.unsized || !sized
	}
	return nil
}

// share returns n*part/whole without an overflow.
func share(n, part, whole int64) int64 {
	return int64(float64(n) * (float64(part) / float64(max(whole, 1))))
}

// findUnread notes the groups that have not read the records. It reports whether it saw all that
// are listed.
func (p *planner) findUnread(ctx context.Context, losses []*loss) (complete bool) {
	listed, err := groupops.ListGroups(ctx, p.Client)
	complete = err == nil
	var topics []string
	for _, l := range losses {
		topics = append(topics, l.topic)
	}
	for _, group := range listed.Groups() {
		committed, err := groupops.ResumeOffsets(ctx, p.Client, group, topics)
		complete = complete && err == nil
		reads := map[string]bool{}
		for tp := range committed {
			reads[tp.Topic] = true
		}
		for _, l := range losses {
			if !reads[l.topic] {
				continue
			}
			var n int64
			for _, g := range l.ranges {
				n += max(0, g.End-max(g.Start, committed[g.TopicPartition]))
			}
			if n > 0 {
				l.unread = append(l.unread, fmt.Sprintf("%s (%d)", group, n))
			}
		}
	}
	return complete
}

func (l *loss) String() string {
	var rules []string
	words := func(key string, l limit) string { return ops.TopicResource("").Explain(key, fmt.Sprint(l.n)).Words }
	if l.ms.set {
		rules = append(rules, "older than "+words(retentionTime, l.ms))
	}
	if l.bytes.set {
		rules = append(rules, "beyond "+words(retentionSize, l.bytes)+" a partition")
	}
	if l.compacts {
		rules = append(rules, "not the last of a key")
	}
	if l.untiers {
		rules = append(rules, "only in the object store")
	}
	text := l.topic + " loses the records that are " + strings.Join(rules, " or ")
	if len(rules) == 0 {
		text = l.topic + " may lose records"
	}
	if l.err != nil {
		return text + "; how many is unknown: " + fault.Text(l.err)
	}
	size := "about " + humanize.Size(l.size)
	if l.unsized {
		size = "size unknown"
	}
	text += fmt.Sprintf(": up to %s, %s", humanize.Count(int(l.records), "record"), size)
	if len(l.unread) > 0 {
		text += "; not yet read by " + strings.Join(l.unread[:min(len(l.unread), mostLines)], ", ")
	}
	if more := len(l.unread) - mostLines; more > 0 {
		text += " and " + humanize.Count(more, "more group")
	}
	if l.hiddenGroups {
		text += "; whether all groups have read them is unknown"
	}
	return text
}
