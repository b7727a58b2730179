package fetcher

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
)

// sourceLog implements mirror.SourceLog for one partition, with requests outside the fetch session.
// They count against the rate limit, and name the leader epoch that was checked.
type sourceLog struct {
	ctx      context.Context // of the one call for which the value is made
	session  *session
	entry    entry
	maxBytes int32
}

func (s *session) sourceLog(ctx context.Context, e *entry) *sourceLog {
	return &sourceLog{ctx: ctx, session: s, entry: *e, maxBytes: s.source.set.fetchBytes(false)}
}

func (l *sourceLog) Read(from int64, committed bool) (mirror.LogPage, error) {
	s, e := l.session, &l.entry
	if err := s.source.set.throttle.Wait(l.ctx, 0); err != nil {
		return mirror.LogPage{}, err
	}
	e.request.From = from
	req := fetchRequest([]*entry{e}, l.maxBytes)
	if committed {
		req.IsolationLevel = readCommitted
	}
	resp, size, conclusive, err := s.fetchSingle(l.ctx, e, req)
	if err != nil {
		return mirror.LogPage{}, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 { // as in a throttled response
		return mirror.LogPage{}, mirror.ErrNotReadableYet
	}
	p := &resp.Topics[0].Partitions[0]
	if err = kerr.ErrorForCode(p.ErrorCode); errors.Is(err, kerr.OffsetOutOfRange) {
		return l.trimmedPage()
	} else if err != nil {
		return mirror.LogPage{}, fmt.Errorf("failed to read offset %d from source broker %d: %w", from, s.sessionKey.broker, err)
	}
	page := mirror.LogPage{Start: p.LogStartOffset, HighWatermark: p.HighWatermark, Records: p.RecordBatches}
	for _, t := range p.AbortedTransactions {
		page.Aborted.Add(t.ProducerID, t.FirstOffset)
	}
	if size == 0 && conclusive {
		page.EmptyTo = readableEnd(req, p)
	}
	return page, nil
}

// trimmedPage returns a page that has only the source's log start offset, which an
// OFFSET_OUT_OF_RANGE response does not include.
func (l *sourceLog) trimmedPage() (mirror.LogPage, error) {
	result := &checkResult{}
	err := listOffsets(l.ctx, l.session.broker(), []*entry{&l.entry}, checkResults{l.entry.key: result},
		func(key) int64 { return earliest }, func(a *checkResult, n int64) { a.Start = n })
	return mirror.LogPage{Start: result.Start}, errors.Join(err, result.err)
}

func (l *sourceLog) OpenTxns() (open []mirror.OpenTxn) {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: l.entry.key.topic, Partitions: []int32{l.entry.key.index}}}
	resp, err := req.RequestWith(l.ctx, l.session.broker())
	if err != nil || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil // Kafka has this request from 2.8 on
	}
	for _, p := range resp.Topics[0].Partitions[0].ActiveProducers {
		if p.CurrentTxnStartOffset >= 0 {
			open = append(open, mirror.OpenTxn{ProducerID: p.ProducerID, First: p.CurrentTxnStartOffset})
		}
	}
	return open
}

// refreshCleanup reads the settings that determine what the source's log cleaner removes, and
// passes them to the followers of the given partitions. A topic for which the source rejects the
// request gets the zero value.
func (s *session) refreshCleanup(ctx context.Context, due []*entry) error {
	var topics []string
	for same := range byTopic(due) {
		topics = append(topics, same[0].key.topic)
	}
	askedAt := time.Now()
	cleanup, err := readCleanup(ctx, s.broker(), topics)
	if err != nil {
		return fmt.Errorf("failed to read topic settings from source broker %d: %w", s.sessionKey.broker, err)
	}
	for _, e := range due {
		e.cleanupAt = askedAt
		e.withFollower(func(f *mirror.Follower) { f.SetSourceCleanup(cleanup[e.key.topic]) })
	}
	return nil
}

func readCleanup(ctx context.Context, from kmsg.Requestor, topics []string) (map[string]mirror.SourceCleanupConfig, error) {
	read, err := sourcecluster.Settings(ctx, from, kmsg.ConfigResourceTypeTopic, topics, mirror.CleanupSettingNames()...)
	cleanup := make(map[string]mirror.SourceCleanupConfig, len(read))
	for topic, settings := range read {
		values := map[string]string{}
		for name, setting := range settings.Value() {
			values[name] = setting.Value
		}
		cleanup[topic] = mirror.ParseCleanupConfig(values)
	}
	return cleanup, err
}
