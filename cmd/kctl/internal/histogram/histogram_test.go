package histogram

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestQuantilesAreAccurateWithinBucketWidth(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := &Histogram{}
		values := rapid.SliceOfN(rapid.Int64Range(0, int64(time.Hour)), 1, 200).Draw(t, "values")
		var most int64
		for _, v := range values {
			h.Add(time.Duration(v))
			most = max(most, v)
			if end := bucketEnd(bucketOf(time.Duration(v))); int64(end) < v || float64(end) > float64(v)*1.016+1 {
				t.Fatalf("%d is in a bucket that ends at %d", v, end)
			}
		}
		if got := h.Quantile(1); int64(got) != most {
			t.Fatalf("largest is %d, got %d", most, got)
		}
		var last time.Duration
		for _, q := range []float64{0, 0.1, 0.5, 0.9, 0.999, 1} {
			if now := h.Quantile(q); now < last {
				t.Fatalf("quantile %g is %s, below %s", q, now, last)
			} else {
				last = now
			}
		}
	})
}
