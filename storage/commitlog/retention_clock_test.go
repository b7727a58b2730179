package commitlog

import (
	"testing"
	"time"

	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestTombstoneRetentionIgnoresClockSkewAndDowntime(t *testing.T) {
	var ran time.Duration
	l := openTest(t, fixture.NewDisk(1), with(compacting), func(o *Options) {
		o.Wall = func() time.Time { return fixture.BaseTime }
		o.ExpiryCutoff = func(term time.Duration) time.Time { return fixture.BaseTime.Add(ran - term) }
	})
	putAll(t, l, kv("k", "v"), kv("k", ""))
	cleanLogAt(t, l, time.Unix(0, 0)) // the expiry time lags far behind
	compactAfter(t, l, 48)            // the cluster was down
	wantRemovedBelow(t, l, 0)
	ran = time.Hour
	compactAfter(t, l, 49)
	wantRemovedBelow(t, l, 2)
}
