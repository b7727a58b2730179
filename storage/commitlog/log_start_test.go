package commitlog

import (
	"testing"
	"time"

	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestRetentionEstimateHandlesFutureTimestamps(t *testing.T) {
	type hours struct{ written, stamped time.Duration } // from now; the retention is 10
	for name, c := range map[string]struct {
		segments []hours
		retained bool
	}{
		"young":                        {[]hours{{-5, -5}}, true},
		"old":                          {[]hours{{-20, -20}}, false},
		"future, in a young file":      {[]hours{{-5, 50}}, true},
		"future, in an old file":       {[]hours{{-20, 50}}, false},
		"future when its file expired": {[]hours{{-20, -5}}, false},
		"past when its file expired":   {[]hours{{-12, -5}}, true},
		"future, before a young one":   {[]hours{{-20, 50}, {-5, -5}}, true},
	} {
		disk := fixture.NewDisk(1)
		l := openTest(t, disk, func(o *Options) {
			o.Config.Delete, o.Config.RetentionAge, o.Config.RetentionBytes = true, 10*time.Hour, -1
			o.Config.SegmentBytes = 1000
		})
		for _, h := range c.segments {
			mustAppend(t, l, fixture.BatchSpec{Size: 600, Time: fixture.BaseTime.Add(h.stamped * time.Hour).UnixMilli()})
		}
		for i, h := range c.segments {
			if err := disk.SetModTime(l.segments.all()[i].path, fixture.BaseTime.Add(h.written*time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
		if retained, err := l.StartState().RetentionKeepsAny(0, l.End(), l.End()); err != nil || retained != c.retained {
			t.Errorf("%s: %t, %v", name, retained, err)
		}
	}
}
