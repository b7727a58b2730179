package chaos

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/check"
)

// committed reads all partitions of a topic at read_committed, once no transaction holds them back.
func (l *load) committed(topic string) map[check.Partition][]check.Entry {
	l.t.Helper()
	ends := l.stableEnds(topic)
	out := map[check.Partition][]check.Entry{}
	cl := l.client(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	defer cl.Close()
	ctx, cancel := context.WithTimeout(l.t.Context(), 2*time.Minute)
	defer cancel()
	at := map[int32]int64{}
	for behind := true; behind; {
		fs := cl.PollFetches(ctx)
		if ctx.Err() != nil {
			l.t.Fatalf("reading ends at %v of %v", at, ends)
		}
		fs.EachRecord(func(r *kgo.Record) {
			at[r.Partition] = r.Offset + 1
			if r.Attrs.IsControl() {
				return
			}
			v, err := check.Value(r.Value)
			if err != nil {
				l.t.Error(err)
			}
			p := check.Partition{Topic: topic, Index: r.Partition}
			out[p] = append(out[p], check.Entry{Offset: r.Offset, Value: v, Epoch: r.LeaderEpoch})
		})
		behind = false
		for p, end := range ends {
			behind = behind || at[p] < end
		}
	}
	return out
}

// stableEnds waits until every partition of a topic is stable up to its end, and returns the ends.
func (l *load) stableEnds(topic string) map[int32]int64 {
	l.t.Helper()
	cl := l.client()
	defer cl.Close()
	adm := kadm.NewClient(cl)
	var stable, all kadm.ListedOffsets
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		var err, err2 error
		ctx, cancel := context.WithTimeout(l.t.Context(), 10*time.Second) // one answer that does not come is no end
		stable, err = adm.ListCommittedOffsets(ctx, topic)
		all, err2 = adm.ListEndOffsets(ctx, topic)
		cancel()
		if err != nil || err2 != nil {
			continue
		}
		ends, same := map[int32]int64{}, true
		all.Each(func(o kadm.ListedOffset) {
			s, ok := stable.Lookup(topic, o.Partition)
			same = same && ok && s.Err == nil && o.Err == nil && s.Offset == o.Offset
			ends[o.Partition] = o.Offset
		})
		if same && len(ends) == int(l.partitions) {
			return ends
		}
	}
	l.t.Fatalf("transactions hold readers back: stable %v, ends %v", stable, all)
	return nil
}
