package coordinator

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/group/share"
)

// Place is an offset in a partition: where a group reads next.
type Place struct {
	Topic     string
	Partition int32
	Offset    int64 // noOffset: the log start
}

const noOffset = -1

// Distance is how far a place is from the end of its partition.
type Distance struct {
	Known     bool   // false: nobody could be asked, or the partition does not exist
	End       int64  // the high watermark
	Timestamp int64  // of the record at the place, milliseconds since 1970; -1: there is none, or it does not say
	Start     *int64 // the log start; nil from a broker too old to report it
}

// Records is the number of records between a place and the end. It is never negative: an offset beyond the end is left over
// from a log that was cut or a topic that was made anew.
func (d Distance) Records(p Place) int64 { return max(0, d.End-p.Offset) }

// Behind is the age of the record at the place, 0 when the place is at the end; ok is false when it is not known.
func (d Distance) Behind(p Place, now time.Time) (age time.Duration, ok bool) {
	switch {
	case !d.Known || d.Records(p) > 0 && d.Timestamp < 0:
		return 0, false
	case d.Records(p) == 0:
		return 0, true
	}
	return max(0, now.Sub(time.UnixMilli(d.Timestamp))), true // timestamps of clients may lie ahead
}

// Lag is what a group has yet to read of one partition.
type Lag struct {
	Place
	Distance
	Committed time.Time // when the offset was committed

	// Of share groups only, whose offset is the start offset.
	Complete    int64 // records after it that are done
	LeaderEpoch int32
}

// lagEvery is how long the lag of all groups is shown before it is measured again.
const lagEvery = 5 * time.Second

// Lag measures a group now: a line for each partition it has an offset of, in order. Errors as of View. It may ask other
// brokers for partitions that they lead.
func (c *Coordinator) Lag(ctx context.Context, id string) ([]Lag, error) {
	var out []Lag
	var shared []share.Position
	err := c.View(id, func(g *group.Group) { out, shared = places(g), SharePartitions(g) })
	if len(shared) > 0 {
		out, err = c.ShareLags(ctx, id, shared)
	}
	if err != nil {
		return nil, err
	}
	c.MeasureAll(ctx, out)
	return out, nil
}

func places(g *group.Group) []Lag {
	offsets := g.Offsets()
	out := make([]Lag, len(offsets))
	for i, o := range offsets {
		out[i] = Lag{Place: Place{o.Topic, o.Partition, o.Offset.Offset}, Committed: time.UnixMilli(o.CommitTime)}
	}
	return out
}

// wholeTopics is places with the partitions that have no offset, in each topic that the group has an offset in or
// subscribes to.
func wholeTopics(g *group.Group, im *metadata.Image) []Lag {
	lags, topics := places(g), g.Subscriptions()
	committed := make(map[Place]bool, len(lags))
	for _, l := range lags {
		committed[Place{l.Topic, l.Partition, noOffset}] = true
		topics = append(topics, l.Topic)
	}
	slices.Sort(topics)
	for _, name := range slices.Compact(topics) {
		t, ok := im.Topic(name)
		if !ok {
			continue
		}
		for i := range t.Partitions {
			if p := (Place{name, int32(i), noOffset}); !committed[p] {
				lags = append(lags, Lag{Place: p})
			}
		}
	}
	slices.SortFunc(lags, func(a, b Lag) int { return cmp.Compare(a.Topic, b.Topic) })
	return lags
}

// MeasureAll fills in distances: of partitions led here from their logs, of others by asking their leaders.
func (c *Coordinator) MeasureAll(ctx context.Context, lags []Lag) {
	elsewhere := map[metadata.BrokerID][]int{}
	im := c.set.Image()
	for i := range lags {
		l := &lags[i]
		t, ok := im.Topic(l.Topic)
		if !ok || l.Partition < 0 || int(l.Partition) >= len(t.Partitions) {
			continue
		}
		if leader := t.Partitions[l.Partition].Leader; leader == c.self {
			l.Distance = c.Measure(l.Place)
		} else if leader >= 0 && c.remote != nil {
			elsewhere[leader] = append(elsewhere[leader], i)
		}
	}
	var wg sync.WaitGroup
	for leader, at := range elsewhere {
		wg.Go(func() {
			ask := make([]Place, len(at))
			for j, i := range at {
				ask[j] = lags[i].Place
			}
			for j, d := range c.remote(ctx, leader, ask) {
				if j < len(at) {
					lags[at[j]].Distance = d
				}
			}
		})
	}
	wg.Wait()
}

// Measure is the distance of a place in a partition that this broker leads; not known otherwise.
func (c *Coordinator) Measure(p Place) Distance {
	part, err := c.set.Get(p.Topic, p.Partition)
	if err != nil {
		return Distance{}
	}
	ends, err := part.ConfirmedEnds(-1)
	if err != nil {
		return Distance{}
	}
	d := Distance{Known: true, End: ends.HighWatermark, Timestamp: -1, Start: &ends.Start}
	if p.Offset == noOffset {
		p.Offset = ends.Start
	}
	if d.Records(p) > 0 {
		d.Timestamp = timestampAt(part, max(p.Offset, ends.Start))
	}
	return d
}

// timestampAt is when the record at an offset was written, -1 when that cannot be read. The batch's header gives it for the
// first and the last record of the batch; in between, records are taken to have come evenly.
func timestampAt(p *replica.Partition, offset int64) int64 {
	b, ok := p.Header(offset)
	if !ok {
		return -1
	}
	first, last := b.BaseTimestamp(), b.MaxTimestamp()
	if b.LogAppendTime() {
		return last
	}
	n := int64(b.LastOffsetDelta())
	if n == 0 || last <= first {
		return first
	}
	return first + int64(float64(last-first)*(float64(min(offset-b.BaseOffset(), n))/float64(n)))
}

// topicLag is a group's lag in one topic, for metrics.
type topicLag struct {
	group, topic string
	records      int64
	behind       time.Duration // the largest of its partitions
	timed        bool          // behind is known
}

// maxLagSeries bounds the groups and topics that metrics show: clients can make any number.
const maxLagSeries = 10_000

// watchLag measures all groups again and again, so that whoever scrapes metrics does not wait for other brokers.
func (c *Coordinator) watchLag(ctx context.Context) {
	for {
		began := time.Now()
		lags := c.allLags(ctx)
		c.lags.Store(&lags)
		// No more than a tenth of the time is spent on it, however many groups there are.
		timer := time.NewTimer(max(lagEvery, 9*time.Since(began)))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return
		}
	}
}

func (c *Coordinator) allLags(ctx context.Context) []topicLag {
	type owner struct {
		id     string
		lags   []Lag
		shared []share.Position
	}
	var groups []owner
	series, im := 0, c.set.Image()
	_ = c.Each(func(g *group.Group) { // what is still loading comes next time
		if series >= maxLagSeries {
			return
		}
		if g.Type() == group.Share {
			shared := SharePartitions(g)
			groups = append(groups, owner{id: g.ID(), shared: shared})
			series += len(slices.CompactFunc(slices.Clone(shared), func(a, b share.Position) bool { return a.Name == b.Name }))
		} else if lags := wholeTopics(g, im); len(lags) > 0 {
			groups = append(groups, owner{id: g.ID(), lags: lags})
			for i := range lags {
				if i == 0 || lags[i].Topic != lags[i-1].Topic {
					series++
				}
			}
		}
	})
	now := c.wall()
	var out []topicLag
	var stateErr error // after one timeout, share groups do not delay the others again
	for _, g := range groups {
		if len(g.shared) > 0 && stateErr == nil {
			g.lags, stateErr = c.ShareLags(ctx, g.id, g.shared)
		}
		c.MeasureAll(ctx, g.lags)
		for i, l := range g.lags {
			if i == 0 || l.Topic != g.lags[i-1].Topic {
				out = append(out, topicLag{group: g.id, topic: l.Topic})
			}
			t := &out[len(out)-1]
			if l.Offset == noOffset && l.Start != nil {
				l.Offset = *l.Start
			}
			if !l.Known || l.Offset == noOffset {
				continue
			}
			t.records += l.Pending()
			if age, ok := l.Behind(l.Place, now); ok {
				t.behind, t.timed = max(t.behind, age), true
			}
		}
	}
	return out
}
