package storage

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSyncIsOverdueOnlyAfterTheTopicsFlushInterval(t *testing.T) {
	for _, c := range []struct{ broker, topic, want time.Duration }{
		{time.Second, 0, 59 * time.Second},
		{time.Second, 20 * time.Second, 40 * time.Second},
		{time.Second, time.Hour, 0},
		{0, 0, 0},
		{0, 20 * time.Second, 40 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTestHost(t, 1)
			r.o.FlushInterval = c.broker
			d := r.start() // without background work, so nothing syncs
			l, settings := r.log(d, orders, 1), small()
			settings.FlushInterval = c.topic
			d.SetLogConfig(orders, settings)
			r.fill(l, 1)
			after(time.Minute)
			if got := d.SyncsOverdue()[d.dirs[0].path]; got != c.want {
				t.Errorf("%v: overdue by %s after a minute", c, got)
			}
			if err := l.Sync(); err != nil || d.dirs[0].syncOverdue() != 0 {
				t.Errorf("%v: overdue after a sync with the error %v", c, err)
			}
			r.close(d)
		})
	}
}
