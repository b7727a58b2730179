package impairment

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

type id = metadata.BrokerID

// testCluster runs the Observers of several brokers and the Detector of broker 1, over a simulated
// network without delay.
type testCluster struct {
	ClusterMetadata
	t         *testing.T
	now       time.Time
	detector  *Detector
	observers map[id]*Observer
	probes    map[subject]int
	faults
	state          State
	nextController id
}

// faults holds the faults to inject. Each may be nil.
type faults struct {
	blocked func(from, to id, large bool) bool
	lossy   func(a, b id) bool // loses every fifth probe
	edit    func(id, *HealthReport)
}

// newTestCluster creates one broker for each character of racks; a dot is a broker without a rack.
func newTestCluster(t *testing.T, racks string) *testCluster {
	r := &testCluster{t: t, now: time.Unix(1e9, 0), detector: NewDetector(), observers: map[id]*Observer{}, probes: map[subject]int{}}
	r.Self = 1
	for i, rack := range racks {
		b := &metadata.Broker{ID: id(i + 1), Rack: strings.Trim(string(rack), ".")}
		r.Brokers, r.Voters, r.observers[b.ID] = append(r.Brokers, b), append(r.Voters, b.ID), &Observer{}
	}
	r.expect(10*time.Second, "")
	return r
}

func (r *testCluster) step() {
	r.now = r.now.Add(TickInterval)
	for _, b := range r.Brokers {
		o := r.observers[b.ID]
		for _, p := range o.Tick(r.now, 0, filter(r.Brokers, func(x *metadata.Broker) bool { return x != b })) {
			to, took := p.To.Broker, time.Millisecond
			if r.blocked != nil && r.blocked(b.ID, to, p.Large) {
				o.RecordProbeResult(p, ProbeResult{}, r.now)
				continue
			}
			r.probes[subject{b.ID, to}]++
			lost := r.lossy != nil && (r.lossy(b.ID, to) || r.lossy(to, b.ID)) && r.probes[subject{b.ID, to}]%5 == 0
			if lost {
				took = 200 * time.Millisecond
			}
			reverseSilent := r.observers[to].RecordIncomingProbe(b.ID, p.Lossy, r.now)
			o.RecordProbeResult(p, ProbeResult{Responded: true, Retransmitted: lost, ReverseSilent: reverseSilent}, r.now.Add(took))
		}
		o.SyncFinished(2 * time.Millisecond)
		report := o.Report()
		if r.edit != nil {
			r.edit(b.ID, &report)
		}
		if b.ID == r.Self || r.blocked == nil || !r.blocked(b.ID, r.Self, false) || !r.blocked(r.Self, b.ID, false) {
			r.detector.RecordReport(memberOf(b), report, r.now)
		}
	}
	r.state, r.nextController = r.detector.Tick(r.ClusterMetadata, r.now)
}

// expect runs for the given time and compares the State with want, omitting the links of impaired
// brokers.
func (r *testCluster) expect(span time.Duration, want string) {
	r.t.Helper()
	for range span / TickInterval {
		r.step()
	}
	var got []string
	for _, b := range r.state.Brokers {
		got = append(got, fmt.Sprintf("%d %s%s", b.ID, b.Cause, map[bool]string{true: " recovering"}[b.Recovering]))
	}
	for _, l := range r.state.Links {
		if !r.state.AvoidsBroker(l.A) && !r.state.AvoidsBroker(l.B) && !l.Recovering {
			got = append(got, fmt.Sprintf("%d-%d %s", l.A, l.B, l.Cause))
		}
	}
	if r.nextController != metadata.NoBroker {
		got = append(got, fmt.Sprintf("heir %d", r.nextController))
	}
	if text := strings.Join(got, ", "); text != want {
		r.t.Fatalf("the verdict is %q, want %q: %s", text, want, r.state.Summary())
	}
}

func closedPort(of id) faults {
	return faults{blocked: func(_, to id, _ bool) bool { return to == of }}
}

func brokenLink(a, b id) faults {
	return faults{blocked: func(from, to id, _ bool) bool { return between(from, to) == between(a, b) }}
}

func on(edit func(*HealthReport), brokers ...id) faults {
	return faults{edit: func(b id, r *HealthReport) {
		if slices.Contains(brokers, b) {
			edit(r)
		}
	}}
}

func slowSyncs(r *HealthReport) { r.SyncLatency = 500 * time.Millisecond }

func far(brokers ...id) faults {
	return faults{edit: func(from id, r *HealthReport) {
		for i, p := range r.Peers {
			if slices.Contains(brokers, from) != slices.Contains(brokers, p.ID) {
				r.Peers[i].RoundTrip = 200 * time.Millisecond
			}
		}
	}}
}

func TestBrokenLinksAreDetectedAndAttributed(t *testing.T) {
	for _, c := range []struct {
		name, racks string
		faults
		want, evidence string
	}{
		{"a closed port", "abc", closedPort(2), "2 unreachable", "does not respond to brokers 1 and 3"},
		{"the controller's port", "abc", closedPort(1), "1 unreachable, heir 2", ""},
		{
			"no way out", "...",
			faults{blocked: func(from, _ id, _ bool) bool { return from == 3 }},
			"3 unreachable", "receives no response",
		},
		{"one link", "abc", brokenLink(2, 3), "2-3 unreachable", ""},
		{"a link of the controller", "abc", brokenLink(1, 2), "1-2 unreachable, heir 3", ""},
		{"two brokers", "ab", closedPort(2), "1-2 unreachable", ""},
		{"a dead broker", "abc", faults{blocked: func(from, to id, _ bool) bool { return from == 3 || to == 3 }}, "", ""},
		{
			"an MTU mismatch", "aaabbbccc",
			faults{blocked: func(from, to id, large bool) bool { return large && (from == 5 || to == 5) }},
			"5 unreachable", "MTU",
		},
		{
			"the ports of a rack", "aabbcc",
			faults{blocked: func(_, to id, _ bool) bool { return to > 4 }},
			"5 unreachable, 6 unreachable", "",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newTestCluster(t, c.racks)
			r.faults = c.faults
			r.expect(2*time.Second, "")
			r.expect(5*time.Second, c.want)
			r.expect(time.Minute, c.want)
			if !strings.Contains(r.state.Summary(), c.evidence) {
				t.Errorf("the evidence is %q", r.state.Summary())
			}
			r.faults = faults{}
			r.expect(15*time.Second, "")
		})
	}
}

func TestFirstReportOfAFaultImpairsNoBroker(t *testing.T) {
	r := newTestCluster(t, "abc")
	later := r.now.Add(time.Second)
	r.blocked = func(from, to id, _ bool) bool { return to == 1 && (from == 2 || r.now.After(later)) }
	for i := 0; i < 30 && r.state.AllHealthy(); i++ {
		r.step()
	}
	r.expect(0, "1 unreachable")
}

// timeToDetection closes the port of broker 1 and restarts broker 3 two seconds later. It returns
// how long it took to detect the first impairment.
func (r *testCluster) timeToDetection() time.Duration {
	began := r.now
	r.faults = closedPort(1)
	r.expect(2*time.Second, "")
	r.Brokers[2].Incarnation[0]++
	for r.state.AllHealthy() && r.now.Sub(began) < time.Minute {
		r.step()
	}
	return r.now.Sub(began)
}

func TestSingleBrokenLinkWaitsForProbesOfRestartedBroker(t *testing.T) {
	r := newTestCluster(t, "abc")
	r.timeToDetection()
	r.expect(0, "1 unreachable")

	r = newTestCluster(t, "aabbcc")
	if took := r.timeToDetection(); took > UnreachableAfter+overdueAfter {
		t.Errorf("the verdict took %s, although four links were evidence enough", took)
	}
	r.expect(0, "1 unreachable")
}

func TestOnlyAnOutlierIsSlow(t *testing.T) {
	second := func(a, _ id) bool { return a == 2 }
	for _, c := range []struct {
		name, racks string
		faults
		want string
	}{
		{"a disk", "abc", on(slowSyncs, 2), "2 slow-disk"},
		{"the controller's disk", "abc", on(slowSyncs, 1), "1 slow-disk, heir 2"},
		{"the disks of a rack", "aabbcc", on(slowSyncs, 3, 4), "3 slow-disk, 4 slow-disk"},
		{"disks in two racks", "aaabbbccc", on(slowSyncs, 4, 7), "4 slow-disk"},
		{"two disks in the only rack", "aaaaaa", on(slowSyncs, 2, 3), "2 slow-disk"},
		{"most disks", "abc", on(slowSyncs, 2, 3), ""},
		{"below the floor", "abc", on(func(r *HealthReport) { r.SyncLatency = 40 * time.Millisecond }, 2), ""},
		{"the busiest disk", "abc", on(func(r *HealthReport) { slowSyncs(r); r.Load.Written = 100 << 20 }, 2), ""},
		{"a starved process", "abc", on(func(r *HealthReport) { r.TimerDelay = time.Second }, 2), "2 starved"},
		{"all are starved", "abc", on(func(r *HealthReport) { r.TimerDelay = time.Second }, 1, 2, 3), ""},
		{"lost packets", "abc", faults{lossy: second}, "2 packet-loss"},
		{"on one link", "abc", faults{lossy: func(a, b id) bool { return a == 2 && b == 3 }}, "2-3 packet-loss"},
		{"everywhere", "aabbcc", faults{lossy: func(id, id) bool { return true }}, ""},
		{"a backlog", "abc", faults{lossy: second, edit: on(func(r *HealthReport) { r.Load.Backlog = 1 << 20 }, 2).edit}, ""},
		{"a far zone", "aabbcc", far(3, 4), ""},
		{"a far zone of one", "abc", far(2), ""},
		{"later than its rack", "aabbcc", far(3), "3 slow-network"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newTestCluster(t, c.racks)
			r.faults = c.faults
			r.expect(9*time.Second, "")
			r.expect(21*time.Second, c.want)
			r.expect(time.Minute, c.want)
			r.faults = faults{}
			r.expect(30*time.Second, "")
		})
	}
}

func TestSlowBrokerIsDetectedDespiteIntermittentSilence(t *testing.T) {
	for want, slow := range map[string]faults{
		"2 packet-loss": {lossy: func(a, _ id) bool { return a == 2 }},
		"2 starved":     on(func(r *HealthReport) { r.TimerDelay = time.Second }, 2),
	} {
		r := newTestCluster(t, "abc")
		r.faults = slow
		r.blocked = func(from, to id, _ bool) bool { return (from == 2 || to == 2) && r.now.Unix()%8 < 3 }
		r.expect(45*time.Second, want)
	}
}

func TestFlappingBrokerIsReportedAsPacketLoss(t *testing.T) {
	r := newTestCluster(t, "abc")
	r.blocked = func(from, to id, _ bool) bool { return (from == 2 || to == 2) && r.now.Unix()%4 < 2 }
	r.expect(40*time.Second, "2 packet-loss")
}

func TestSecondFaultDoesNotHideALossyBroker(t *testing.T) {
	for _, racks := range []string{"abc", "....."} {
		r := newTestCluster(t, racks)
		r.lossy = func(a, _ id) bool { return a == 2 }
		r.expect(30*time.Second, "2 packet-loss")
		if racks == "abc" { // no link is left to compare with
			r.blocked = func(from, to id, _ bool) bool { return from == 3 || to == 3 }
			r.expect(time.Minute, "2 packet-loss")
			continue
		}
		r.blocked = closedPort(3).blocked
		r.expect(time.Minute, "3 unreachable")
		if !strings.Contains(r.state.Summary(), "broker 2 also has a fault (packet-loss)") {
			t.Errorf("the evidence is %q", r.state.Summary())
		}
	}
}

func TestEachRelapseDoublesTheRecoveryDelay(t *testing.T) {
	r := newTestCluster(t, "abc")
	for _, hold := range []time.Duration{baseRecoveryDelay, 2 * baseRecoveryDelay, 4 * baseRecoveryDelay} {
		r.faults = closedPort(2)
		r.expect(6*time.Second, "2 unreachable")
		r.faults = faults{}
		r.expect(hold-time.Second, "2 unreachable recovering")
		r.expect(4*time.Second, "")
	}
	r.faults = closedPort(2)
	r.expect(6*time.Second, "2 unreachable")
	r.faults, r.Brokers[1].Incarnation[0] = faults{}, 1
	r.expect(TickInterval, "") // a restart ends the wait
}

func TestNewControllerKeepsTheImpairmentState(t *testing.T) {
	r := newTestCluster(t, "abc")
	r.faults = on(slowSyncs, 1)
	r.expect(20*time.Second, "1 slow-disk, heir 2")
	r.Self, r.detector = 2, NewDetector()
	for ago := 10 * time.Second; ago >= 0; ago -= time.Second {
		r.detector.SetControllerState(r.state, r.Brokers, r.now.Add(-ago))
	}
	for range 100 {
		r.expect(TickInterval, "1 slow-disk")
	}
}

func TestFullDiskImpairsBrokerImmediately(t *testing.T) {
	r := newTestCluster(t, "abc")
	r.ReportOnly = true
	r.expect(time.Minute, "")
	r.faults = on(func(r *HealthReport) { r.DiskFault = CauseLogDirUnwritable }, 1, 3)
	r.expect(TickInterval, "1 unwritable, 3 unwritable")
	if r.state.CanAppend(3) {
		t.Error("the setting has turned the steps for full disks off")
	}
	r.faults = faults{}
	r.expect(TickInterval, "")
}

func TestBrokerThatStopsApplyingMetadataIsImpaired(t *testing.T) {
	r := newTestCluster(t, "abc")
	r.edit = func(b id, _ *HealthReport) {
		index := uint64(r.now.Unix())
		r.observers[b].RecordMetadataProgress(map[id]uint64{1: index, 2: index - 100, 3: 7}[b], index, r.now)
	}
	r.expect(9*time.Second, "")
	r.expect(3*time.Second, "3 behind")
}

func TestISRKeepsASlowFollowerThatItNeeds(t *testing.T) {
	slow := State{Controller: 1, Brokers: []Broker{{ID: 2, Cause: CauseSlowDisk}}}
	cut := State{Controller: 3, Links: []Link{{A: 1, B: 2, Cause: CauseUnreachable}}}
	for _, c := range []struct {
		name string
		State
		racks    string // of the ISR, which broker 1 leads
		minISR   int
		excluded bool // broker 2
	}{
		{"three racks", slow, "abc", 2, true},
		{"one rack", slow, "aaa", 2, true},
		{"the only one in another rack", slow, "aba", 2, false},
		{"the only follower", slow, "aa", 1, false},
		{"at the minimum", slow, "abc", 3, false},
		{"the other is cut off", State{Brokers: slow.Brokers, Links: []Link{{1, 3, CauseUnreachable, false}}}, "abc", 2, false},
		{"steps are off", State{Brokers: slow.Brokers, Links: cut.Links, ReportOnly: true}, "abc", 2, false},
		{"a cut", cut, "ab", 1, true},
		{"a cut at the minimum", cut, "ab", 2, false},
		{"the leader is to blame", State{Brokers: []Broker{{ID: 1, Cause: CauseUnreachable}}, Links: cut.Links}, "ab", 1, false},
	} {
		var isr []Replica
		for i, rack := range c.racks {
			isr = append(isr, Replica{ID: id(i + 1), Rack: string(rack)})
		}
		if got := c.ExcludesFromISR(1, isr[1], isr, c.minISR); got != c.excluded {
			t.Errorf("%s: excluded is %v", c.name, got)
		}
		isr[1].Adding = true
		if c.Links == nil && c.ExcludesFromISR(1, isr[1], isr, c.minISR) {
			t.Errorf("%s: a move to the slow broker cannot end", c.name)
		}
	}
}

// The controller's own probes succeed, and the next one will inform it that the reverse direction
// fails.
func TestBrokerDisconnectedFromControllerIsNotImpairedIfAnotherVoterReachesIt(t *testing.T) {
	r := newTestCluster(t, "abc")
	r.blocked = func(from, to id, _ bool) bool { return from == 2 && to == 1 }
	for range 2 * UnreachableAfter / TickInterval {
		r.step()
		if r.state.AvoidsBroker(2) {
			t.Fatal(r.state.Summary())
		}
	}
	r.expect(0, "1-2 unreachable, heir 3")
}
