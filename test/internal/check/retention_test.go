package check

import (
	"testing"
	"time"
)

func TestRetentionDetectsEarlyLateAndUndoneDeletions(t *testing.T) {
	for _, c := range []struct {
		name      string
		compacted bool
		trim, at  int64
		looks     [][]int64
		want      string
	}{
		{"the backfill has gone too early", false, 0, 109, [][]int64{{1, 2}}, "lost"},
		{"a backfill has its slack", false, 0, 115, [][]int64{{0, 1, 2}}, ""},
		{"too early", false, 0, 109, [][]int64{{0, 2}}, "lost"},
		{"in time", false, 0, 115, [][]int64{{1, 2}, {}}, ""},
		{"too late", false, 0, 116, [][]int64{{2}}, "overdue"},
		{"back again", false, 0, 112, [][]int64{{2}, {1, 2}}, "returned"},
		{"trimmed", false, 2, 101, [][]int64{{2}}, ""},
		{"trimmed in vain", false, 2, 101, [][]int64{{1, 2}}, "returned"},
		{"compacted", true, 0, 101, [][]int64{{0, 1, 2}, {1, 2}}, ""},
		{"a replica that compacts later", true, 0, 101, [][]int64{{1, 2}, {0, 1, 2}}, ""},
		{"never compacted", true, 0, 106, [][]int64{{0, 1, 2}}, "overdue"},
		{"the last value has gone", true, 0, 999, [][]int64{{}}, "lost"},
		{"the tombstone stays", true, 0, 121, [][]int64{{1, 2}}, "overdue"},
		{"the tombstone has gone first", true, 0, 101, [][]int64{{0, 1}}, "returned lost"},
	} {
		r, now := RetentionModel{Compacted: c.compacted, Period: 10 * time.Second, Slack: 5 * time.Second}, time.Unix(100, 0)
		r.AddWrite(now, 0, time.Unix(1, 0), "deleted", false)
		r.AddWrite(now, 1, now, "kept", false)
		r.AddWrite(now, 2, now, "deleted", true)
		r.AddTrim(c.trim)
		var found []Anomaly
		for _, look := range c.looks {
			offsets := map[int64]bool{}
			for _, offset := range look {
				offsets[offset] = true
			}
			found = append(found, r.CheckOffsets(time.Unix(c.at, 0), offsets)...)
		}
		wantKinds(t, c.name, found, c.want)
	}
}

func TestRebuiltReplicaMayCompactLater(t *testing.T) {
	r, now := RetentionModel{Compacted: true, Slack: 5 * time.Second}, time.Unix(100, 0)
	r.AddWrite(now, 0, now, "k", false)
	r.AddWrite(now, 1, now, "k", false)
	r.AddReplicaRebuild(time.Unix(104, 0))
	both := map[int64]bool{0: true, 1: true}
	wantKinds(t, "in time", r.CheckOffsets(time.Unix(110, 0), both), "")
	wantKinds(t, "too late", r.CheckOffsets(time.Unix(111, 0), both), "overdue")
}
