//go:build virtualclock

package scenario

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// minute is a time of the workday. The incidents of that day overlap, and the wall clock is never
// shifted.
type minute float64

const endOfDay minute = 70

type workday struct {
	*scenario
	startedAt time.Time
	steps     []step
	ca        *certstest.KeyPair
	keyStore  string
}

type step struct {
	at time.Time
	do func()
}

// With the default delays, the alert for each incident fires once, and resolves once after the fix.
// Routine work causes no alert.
func TestDayOfIncidentsSendsExpectedAlerts(t *testing.T) {
	testcluster.RunOnVirtualClock(t, func(t *testing.T) {
		d := &workday{ca: certstest.NewCA("ca")}
		d.keyStore = certstest.WriteTempFile(t, d.certificate(30*day))
		d.scenario = startScenario(t, 3, nearlyFullDisk, d.addSecureListeners)
		d.startedAt = time.Now()
		for _, plan := range []func(){
			d.traffic, d.ordinaryGroups, d.failingGroups, d.openTransaction, d.routineRejections, d.wrongPasswords,
			d.rejectedProducers, d.fencing, d.certificates, d.planBrokerEvents,
		} {
			plan()
		}
		d.at(endOfDay, d.load.Stop)
		slices.SortStableFunc(d.steps, func(a, b step) int { return a.at.Compare(b.at) })
		for _, s := range d.steps {
			time.Sleep(time.Until(s.at))
			s.do()
		}
		d.checkWebhook()
	})
}

func (d *workday) time(m minute) time.Time {
	return d.startedAt.Add(time.Duration(float64(m) * float64(time.Minute)))
}

// at plans a step of the operator.
func (d *workday) at(m minute, do func()) { d.steps = append(d.steps, step{d.time(m), do}) }

// run makes a client repeat some work between two times, with the given interval after each round.
func (d *workday) run(from, to minute, interval time.Duration, work func(context.Context, *kgo.Client), opts ...kgo.Opt) {
	d.load.Go(func(ctx context.Context) {
		ctx, cancel := context.WithDeadline(ctx, d.time(to))
		defer cancel()
		timeutil.Sleep(ctx.Done(), time.Until(d.time(from)))
		cl := d.load.Client(opts...)
		defer cl.Close()
		for ; ctx.Err() == nil; timeutil.Sleep(ctx.Done(), interval) {
			work(ctx, cl)
		}
	})
}

// expect adds an incident that must be reported within five minutes.
func (d *workday) expect(name string, from, to minute, matches func(alertstate.Finding) bool) *incident {
	in := &incident{name: name, matches: matches, from: d.time(from), to: d.time(to), firesWithin: 5 * time.Minute}
	d.incidents = append(d.incidents, in)
	return in
}

// allow adds an incident that may be reported once.
func (d *workday) allow(name string, from, to minute, matches func(alertstate.Finding) bool) {
	d.expect(name, from, to, matches).firesWithin = 0
}

// planBrokerEvents plans the restarts and failures of brokers. It begins with a rolling restart,
// which gives the stalled groups new coordinators.
func (d *workday) planBrokerEvents() {
	for i, b := range d.Brokers {
		d.at(20+minute(i), func() { b.Restart(); d.AwaitInSync() })
	}

	for i := range 7 {
		d.at(38+minute(i)/3, func() {
			d.Kill(d.Brokers[2])
			time.Sleep(2 * time.Second)
			d.Brokers[2].Restart()
		})
	}
	d.expect("a broker keeps crashing", 38, 40, withID("broker-crashing")).extraResolveTime = 10 * time.Minute

	d.at(45, func() { d.Kill(d.Brokers[1]) })
	d.at(50, d.Brokers[1].Restart)
	d.expect("a broker is down", 45, 50, withID("broker-down"))

	for _, b := range d.Brokers[:2] {
		d.at(56, func() { b.Disk.SetCapacity(1) })
		d.at(62, func() { nearlyFullDisk(b) })
	}
	d.expect("two disks are full", 56, 62, withID("dir-full"))
	d.allow("a job whose run has failed", 57, 65, ofGroup("report"))
}
