package records

import (
	"context"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestPagingReturnsEveryMatchExactlyOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		logs, c := map[int32][]*Record{}, Cursor{}
		var want, got []int64
		for i := range rapid.Int64Range(1, 200).Draw(t, "records") {
			p := rapid.Int32Range(0, 3).Draw(t, "partition")
			gap := rapid.SampledFrom([]int64{0, 0, 0, 1, 500}).Draw(t, "gap")
			r := &Record{Offset: c[p].To + gap, Timestamp: time.Unix(i, 0)}
			if rapid.Bool().Draw(t, "match") {
				r.Value, want = []byte("x"), append(want, i)
			}
			logs[p], c[p] = append(logs[p], r), OffsetRange{0, r.Offset + 1}
		}
		size := rapid.IntRange(1, 30).Draw(t, "records per fetch")
		s := Scan{
			Backward: rapid.Bool().Draw(t, "backward"), Limit: rapid.IntRange(1, 20).Draw(t, "limit"),
			Bytes: rapid.SampledFrom([]int{1, 7, 1e9}).Draw(t, "bytes"), Deadline: time.Now().Add(time.Hour),
			Fetch: func(_ context.Context, p int32, in OffsetRange) (FetchResult, error) {
				rs := logs[p][slices.IndexFunc(logs[p], func(r *Record) bool { return r.Offset >= in.From }):]
				rs = rs[:min(size, len(rs))]
				unwanted := func(r *Record) bool { return r.Value == nil || r.Offset >= in.To }
				return FetchResult{slices.DeleteFunc(slices.Clone(rs), unwanted), rs[len(rs)-1].Offset + 1, 1}, nil
			},
		}
		if rapid.Bool().Draw(t, "impatient") {
			s.DeadlineAfterMatch = time.Unix(1, 0)
		}
		for len(c) > 0 {
			found, rest, err := s.Run(t.Context(), c)
			if err != nil || len(found) > s.Limit || rest.OffsetCount() >= c.OffsetCount() {
				t.Fatalf("from %v to %v: %d records, %v", c, rest, len(found), err)
			}
			for _, r := range found {
				got = append(got, r.Timestamp.Unix())
			}
			c = rest
		}
		if s.Bytes < 1e9 || !s.DeadlineAfterMatch.IsZero() {
			slices.Sort(got)
		} else if s.Backward {
			slices.Reverse(got)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	})
}
