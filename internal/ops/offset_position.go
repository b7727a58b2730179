package ops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/timeparse"
)

// PositionGrammar lists the forms that ParsePosition reads.
const PositionGrammar = "start, end, OFFSET, -N (N before the end), +N (N after the start), " +
	"a time (-2h, 2026-01-31T14:00Z or @MILLISECONDS), or P:OFFSET,P:OFFSET"

type positionKind int8

const (
	PositionAtStart positionKind = iota
	PositionAtEnd
	PositionAtOffset
	positionBeforeEnd
	PositionAfterStart
	positionAtTime
	PositionPerPartition
)

// Position names an offset in each of a topic's partitions, as a user writes it.
// Client.ResolvePosition finds the offsets.
type Position struct {
	Kind       positionKind
	N          int64           // PositionAtOffset, positionBeforeEnd, PositionAfterStart
	repeated   []int32         // partitions that were given several offsets; the last one counts
	time       string          // for positionAtTime; parsed in ResolvePosition, since it may be relative ("-2h")
	partitions map[int32]int64 // PositionPerPartition; the others are left out
}

// timeForm matches the beginning of an age with a unit, an ISO date or an HTTP date.
var timeForm = lazyregexp.New(`^(@|now$|-[\d.]+ *\pL|\d{4}-\d\d-|[A-Z][a-z]{2}, )`)

// IsTimePosition reports whether a position is written as a time, valid or not. The @ is required
// only before a number of milliseconds, which would otherwise be an offset.
func IsTimePosition(position string) bool { return timeForm().MatchString(position) }

func ParsePosition(s string) (Position, error) {
	bad := operr.Invalidf("invalid position %q: expected %s", s, PositionGrammar)
	switch {
	case s == "start" || s == "beginning" || s == "earliest":
		return Position{Kind: PositionAtStart}, nil
	case s == "end" || s == "latest":
		return Position{Kind: PositionAtEnd}, nil
	case IsTimePosition(s):
		if _, err := timeparse.Time(s, time.Now()); err != nil {
			return Position{}, operr.Invalidf("%s", err)
		}
		return Position{Kind: positionAtTime, time: strings.TrimPrefix(s, "@")}, nil
	case strings.Contains(s, ":"):
		p := Position{Kind: PositionPerPartition, partitions: map[int32]int64{}}
		for pair := range strings.SplitSeq(s, ",") {
			number, offset, _ := strings.Cut(strings.TrimSpace(pair), ":")
			part, err := strconv.ParseInt(number, 10, 32)
			if err != nil || part < 0 {
				return Position{}, bad
			}
			off, err := strconv.ParseInt(offset, 10, 64)
			if err != nil || off < 0 {
				return Position{}, bad
			}
			if earlier, twice := p.partitions[int32(part)]; twice && earlier != off {
				p.repeated = append(p.repeated, int32(part))
			}
			p.partitions[int32(part)] = off
		}
		return p, nil
	}
	n, err := strconv.ParseInt(strings.TrimLeft(s, "+-"), 10, 64)
	if err != nil || n < 0 || len(s)-len(strings.TrimLeft(s, "+-")) > 1 {
		return Position{}, bad
	}
	switch s[0] {
	case '-':
		return Position{Kind: positionBeforeEnd, N: n}, nil
	case '+':
		return Position{Kind: PositionAfterStart, N: n}, nil
	}
	return Position{Kind: PositionAtOffset, N: n}, nil
}

// TimePosition formats a time for ParsePosition. It does not use milliseconds, because a few such
// numbers look like dates and are rejected.
func TimePosition(t time.Time) string { return "@" + humanize.Timestamp(max(0, t.UnixMilli())) }

// LogRange holds a partition's current start and end offsets.
type LogRange struct {
	TopicPartition
	Leader     int32
	Epoch      int32
	ID         [16]byte // the topic id; not set by LogRanges
	Start, End int64    // End depends on the isolation level
}

// FailoverTimeout is how long commands wait for a leader change.
const FailoverTimeout = 10 * time.Second

// LogRanges returns the start and end offsets of the topics' partitions, sorted. It retries during
// leader changes.
func (c Client) LogRanges(ctx context.Context, topics []string,
	isolation kgo.IsolationLevel,
) (out []LogRange, err error) {
	err = retryFailover(ctx, min(c.Timeout, FailoverTimeout), func() error {
		out, err = c.logsNow(ctx, topics, isolation)
		return err
	})
	return out, err
}

// retryFailover retries until the timeout while a leader is being elected, has just been elected (KIP-207) or is unreachable.
func retryFailover(ctx context.Context, timeout time.Duration, ask func() error) error {
	changing := func(err error) bool {
		return errors.Is(err, kerr.LeaderNotAvailable) || errors.Is(err, kerr.NotLeaderForPartition) ||
			errors.Is(err, kerr.OffsetNotAvailable) || IsBrokerUnreachable(err)
	}
	return Retry{Retriable: changing, Backoff: 20 * time.Millisecond, maxBackoff: 250 * time.Millisecond, Timeout: timeout}.Do(ctx, ask)
}

// IsBrokerUnreachable reports whether a request failed because its broker is unreachable. The
// metadata still lists a killed broker for a moment.
func IsBrokerUnreachable(err error) bool {
	if errors.As(err, new(*net.DNSError)) {
		return false // a wrong advertised name, which waiting does not fix
	}
	unanswered := errors.As(err, new(*kadm.ShardErrors)) && !errors.As(err, new(*kerr.Error))
	return unanswered || errors.As(err, new(*net.OpError)) || errors.Is(err, io.EOF)
}

// RetryIfBrokerUnreachable repeats a request that goes to several brokers until a dead broker has
// left the metadata. It leaves half of --timeout for the rest of the command.
func RetryIfBrokerUnreachable[T any](ctx context.Context, c Client, ask func() (T, error)) (result T, err error) {
	failover := Retry{Retriable: IsBrokerUnreachable, Backoff: 100 * time.Millisecond, Timeout: min(c.Timeout/2, FailoverTimeout)}
	err = failover.Do(ctx, func() error {
		result, err = ask()
		return err
	})
	return result, err
}

func (c Client) logsNow(ctx context.Context, topics []string, isolation kgo.IsolationLevel) ([]LogRange, error) {
	meta, err := c.Topics(ctx, topics, true)
	if err != nil {
		return nil, err
	}
	starts, err := RequestInChunks(ctx, c.Admin.ListStartOffsets, topics)
	if err != nil {
		return nil, err
	}
	list := c.Admin.ListEndOffsets
	if isolation == kgo.ReadCommitted() {
		list = c.Admin.ListCommittedOffsets
	}
	ends, err := RequestInChunks(ctx, list, topics)
	if err != nil {
		return nil, err
	}
	var out []LogRange
	for _, t := range meta {
		for _, p := range t.Partitions {
			g := LogRange{TopicPartition: TopicPartition{*t.Topic, p.Partition}, Leader: p.Leader, Epoch: p.LeaderEpoch}
			if p.Leader < 0 {
				return nil, operr.Wrap(g.String(), kerr.LeaderNotAvailable)
			}
			for _, side := range []struct {
				from kadm.ListedOffsets
				to   *int64
			}{{starts, &g.Start}, {ends, &g.End}} {
				o, ok := side.from.Lookup(g.Topic, g.Partition)
				if !ok {
					return nil, operr.Wrap(g.String(), kerr.LeaderNotAvailable)
				}
				if o.Err != nil {
					return nil, operr.Wrap(g.String(), o.Err)
				}
				*side.to = o.Offset
			}
			out = append(out, g)
		}
	}
	return out, nil
}

// ResolvePosition returns an offset for each partition that the position covers. The offset may be
// outside the log.
func (c Client) ResolvePosition(ctx context.Context, p Position, logs []LogRange) (map[TopicPartition]int64, error) {
	for _, partition := range p.repeated {
		c.Warn("you specified partition %d more than once; only the last value is used", partition)
	}
	out := map[TopicPartition]int64{}
	if p.Kind == positionAtTime {
		return c.offsetsAt(ctx, p.time, logs)
	}
	for _, g := range logs {
		switch p.Kind {
		case PositionAtStart:
			out[g.TopicPartition] = g.Start
		case PositionAtEnd:
			out[g.TopicPartition] = g.End
		case PositionAtOffset:
			out[g.TopicPartition] = p.N
		case positionBeforeEnd:
			out[g.TopicPartition] = max(g.Start, g.End-p.N)
		case PositionAfterStart:
			out[g.TopicPartition] = ShiftOffset(g.Start, p.N)
		case PositionPerPartition:
			if n, ok := p.partitions[g.Partition]; ok {
				out[g.TopicPartition] = n
			}
		}
	}
	for n := range p.partitions {
		if !slices.ContainsFunc(logs, func(g LogRange) bool { return g.Partition == n }) {
			return nil, &operr.Error{Kind: operr.KindNotFound, Text: fmt.Sprintf("there is no partition %d", n)}
		}
	}
	return out, nil
}

// offsetsAt returns each partition's first offset at or after a time, or its end offset if it has
// no such record.
func (c Client) offsetsAt(ctx context.Context, text string, logs []LogRange) (map[TopicPartition]int64, error) {
	at, err := timeparse.Time(text, c.Now())
	if err != nil {
		return nil, operr.Invalidf("%s", err)
	}
	ms := max(0, at.UnixMilli()) // negative timestamps request special offsets, such as the end
	if timeparse.MayBeSecondsOrYear(text) {
		c.Warn(timeparse.WrongUnitWarning, "@"+text)
	}
	var topics []string
	for _, g := range logs {
		topics = append(topics, g.Topic)
	}
	topics = slices.Compact(topics)
	listed, err := RetryIfBrokerUnreachable(ctx, c, func() (kadm.ListedOffsets, error) {
		return c.OffsetsAfterTimestamp(ctx, ms, topics)
	})
	if err != nil {
		return nil, err
	}
	out := map[TopicPartition]int64{}
	for _, g := range logs {
		o, ok := listed.Lookup(g.Topic, g.Partition)
		if !ok {
			return nil, operr.Wrap(g.String(), kerr.LeaderNotAvailable)
		}
		if o.Err != nil {
			return nil, operr.Wrap(g.String(), o.Err)
		}
		out[g.TopicPartition] = min(o.Offset, g.End)
		if o.Offset < 0 {
			out[g.TopicPartition] = g.End
		}
	}
	return out, nil
}

// OffsetsAfterTimestamp is kadm's ListOffsetsAfterMilli for any number of topics.
func (c Client) OffsetsAfterTimestamp(ctx context.Context, ms int64, topics []string) (kadm.ListedOffsets, error) {
	return RequestInChunks(ctx, func(ctx context.Context, some ...string) (kadm.ListedOffsets, error) {
		return c.Admin.ListOffsetsAfterMilli(ctx, ms, some...)
	}, topics)
}

// SelectPartitions returns the logs of the wanted partitions, or all logs if wanted is nil. It
// fails if a wanted partition exists in none of the topics.
func SelectPartitions(logs []LogRange, wanted []int32) ([]LogRange, error) {
	if wanted == nil {
		return logs, nil
	}
	kept := slices.DeleteFunc(slices.Clone(logs), func(g LogRange) bool { return !slices.Contains(wanted, g.Partition) })
	for _, w := range wanted {
		if !slices.ContainsFunc(kept, func(g LogRange) bool { return g.Partition == w }) {
			return nil, &operr.Error{Kind: operr.KindNotFound, Text: fmt.Sprintf("there is no partition %d", w)}
		}
	}
	return kept, nil
}

// MaxTimestamps returns the largest timestamp of each partition (KIP-734). Partitions whose broker
// does not respond are missing from the result.
func (c Client) MaxTimestamps(ctx context.Context, topics ...string) map[TopicPartition]int64 {
	out := map[TopicPartition]int64{}
	listed, err := RequestInChunks(ctx, c.Admin.ListMaxTimestampOffsets, topics)
	if err != nil {
		return out
	}
	listed.Each(func(o kadm.ListedOffset) {
		if o.Err == nil && o.Timestamp >= 0 && o.Offset >= 0 {
			out[TopicPartition{o.Topic, o.Partition}] = o.Timestamp
		}
	})
	return out
}

// EligibleLeaders returns the eligible leader replicas (KIP-966), or nil if they are unavailable.
func (c Client) EligibleLeaders(ctx context.Context, topics []string) map[TopicPartition][]int32 {
	out := map[TopicPartition][]int32{}
	for _, some := range SplitIntoChunks(topics, NameWireSize) {
		if c.addEligibleLeaders(ctx, out, some) != nil {
			return nil
		}
	}
	return out
}

func (c Client) addEligibleLeaders(ctx context.Context, out map[TopicPartition][]int32, topics []string) error {
	req := kmsg.NewPtrDescribeTopicPartitionsRequest()
	for _, t := range topics {
		r := kmsg.NewDescribeTopicPartitionsRequestTopic()
		r.Topic = t
		req.Topics = append(req.Topics, r)
	}
	req.ResponsePartitionLimit = 2000
	for {
		resp, err := req.RequestWith(ctx, c.Kafka)
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if t.Topic != nil {
					out[TopicPartition{*t.Topic, p.Partition}] = p.EligibleLeaderReplicas
				}
			}
		}
		if resp.NextCursor == nil {
			return nil
		}
		req.Cursor = &kmsg.DescribeTopicPartitionsRequestCursor{Topic: resp.NextCursor.Topic, Partition: resp.NextCursor.Partition}
	}
}

// ShiftOffset adds to an offset, saturating at the largest int64.
func ShiftOffset(offset, by int64) int64 {
	if by > 0 && offset > math.MaxInt64-by {
		return math.MaxInt64
	}
	return offset + by
}
