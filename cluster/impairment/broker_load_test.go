package impairment

import (
	"testing"
	"time"
)

// writes is a load on broker 2. All values are in MB, or in MB a second.
type writes struct {
	bulk, arrives, disk int64
	steady              int64 // on every broker
	backlog             bool  // the bulk writes are a replica catching up
}

// feed simulates the writes going to the page cache of broker 2. Its syncs are slow while it has
// unsynced data.
func (r *testCluster) feed(w writes) {
	totals, unsynced := map[id]BrokerLoad{}, int64(0)
	r.edit = func(b id, report *HealthReport) {
		if b == 2 && unsynced > 0 {
			slowSyncs(report)
		}
		if r.now.Nanosecond() != 0 {
			return
		}
		o, total := r.observers[b], totals[b]
		o.RecordLoad(total, o.IsWriteHeavy() && b == 2 && unsynced > 0, r.now)
		total.Written += w.steady * 1e6
		if b == 2 {
			n := min(w.bulk, w.arrives)
			w.bulk, unsynced = w.bulk-n, max(0, unsynced+n+w.steady-w.disk)
			total.Written += n * 1e6
			if w.backlog {
				total.Backlog += n * 1e6
			}
		}
		totals[b] = total
	}
}

func TestBusyDiskIsNotReportedAsSlow(t *testing.T) {
	for name, w := range map[string]writes{
		"a backlog":                  {bulk: 1800, arrives: 60, disk: 20, backlog: true},
		"a burst":                    {bulk: 1800, arrives: 900, disk: 20},
		"a large page cache":         {bulk: 20_000, arrives: 1000, disk: 60},
		"a backlog beside busy ones": {bulk: 3000, arrives: 40, disk: 125, steady: 100, backlog: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTestCluster(t, "abc")
			r.feed(w)
			for range 400 {
				r.expect(time.Second, "")
			}
			r.faults = on(slowSyncs, 2)
			r.expect(12*time.Second, "2 slow-disk")
		})
	}
}

func TestSlowDiskIsDetectedDespiteUnsyncedRecords(t *testing.T) {
	for within, w := range map[time.Duration]writes{
		15 * time.Second: {steady: 50, disk: 20},
		time.Minute:      {bulk: 300, arrives: 100, disk: 1, backlog: true},
	} {
		r := newTestCluster(t, "abc")
		r.feed(w)
		r.expect(within, "2 slow-disk")
		r.feed(writes{bulk: 9000, arrives: 100, disk: 1, backlog: true})
		r.expect(time.Minute, "2 slow-disk")
	}
}

func TestCatchUpAfterDisconnectionIsNotReportedAsSlowDisk(t *testing.T) {
	r := newTestCluster(t, "abc")
	r.faults = closedPort(2)
	r.expect(10*time.Second, "2 unreachable")
	r.faults = faults{}
	r.expect(3*time.Second, "2 unreachable recovering")
	r.faults = on(func(r *HealthReport) { slowSyncs(r); r.Load = BrokerLoad{Written: 60e6, Backlog: 60e6} }, 2)
	r.expect(15*time.Second, "")
}
