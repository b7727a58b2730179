//go:build zones && linux

package zones

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/network"
)

// The aims.
const (
	zoneAim   = 5 * time.Second  // for the stall when a zone is lost
	linkAim   = 10 * time.Second // for the stall when a link or a port fails
	returnAim = 3 * time.Second  // from a broker's start until it serves
	namingAim = 30 * time.Second
)

const (
	// hiccup is the longest time between two successes that does not count as a stall.
	hiccup = 2 * time.Second
	// A broker is taken back this long after the evidence has ceased, unless it has relapsed.
	cutProbation, slowProbation = 10 * time.Second, 30 * time.Second
	// calm outlasts a probation, so that it shows a broker which is taken back despite its fault.
	calm = cutProbation + 2*time.Second
	// homecoming is for the evidence to cease, for replicas to catch up, and for leaders to return.
	homecoming = 20 * time.Second
	// sample is how long a median is measured.
	sample = 6 * time.Second
)

// trial does something to a broker, judges the cluster, and gives its figures to the page.
type trial func(s *site, id int, note func(table, figure string))

// outage is a fault that stops clients until the cluster has worked round it.
func outage(aim time.Duration, f fault) trial {
	return func(s *site, id int, note func(table, figure string)) {
		blamed := f(s, id)
		began := time.Now()
		until(began.Add(bound), func() bool {
			return time.Since(s.load.lastMove(began)) > calm && s.load.longestStall(time.Now().Add(-calm)).length < hiccup
		})
		note(stallTable, marked(s.expectStalls(began, aim)))
		moved := s.load.lastMove(began).Sub(began)
		s.expect(moved < aim+hiccup, "leaders still move %s s after the fault", seconds(moved))
		s.expectNamed(blamed, began.Add(namingAim))
		s.expectRecovery(cutProbation, aim)
		for _, healthy := range s.allBut(blamed.brokers...) {
			lines := s.logged(began, fmt.Sprintf(`broker%s","broker":%d,`, logImpaired, healthy))
			s.expect(lines == "", "a healthy broker was blamed:\n%s", lines)
		}
	}
}

func (s *site) expectStalls(since time.Time, aim time.Duration) (figure string, missed bool) {
	s.t.Helper()
	s.say("stalls: %s, %s, %s", s.load.of(writes).longestStall(since), s.load.of(commits).longestStall(since),
		s.load.of(transactions).longestStall(since))
	longest := s.load.longestStall(since)
	s.expect(longest.length <= aim, "a stall of %s, where the aim is %s", longest, aim)
	figure = longest.figure()
	if alone := s.load.of(writes).longestStall(since); alone.length+hiccup < longest.length {
		figure += " (" + alone.figure() + ")"
	}
	return figure, s.karst != nil && longest.length > aim
}

// expectRecovery ends the faults, and waits until the cluster has taken all brokers back by itself.
func (s *site) expectRecovery(probation, stallAim time.Duration) time.Duration {
	s.t.Helper()
	s.say("the fault ends")
	s.heal()
	healed := time.Now()
	s.awaitWhole()
	took := time.Since(healed)
	s.say("whole after %s s", seconds(took))
	s.expect(took < probation+homecoming, "the cluster is whole only after %s s", seconds(took))
	s.expectHealthy(healed.Add(probation + homecoming))
	s.awaitFlow()
	s.expectStalls(healed, stallAim)
	return took
}

// comeback starts a broker again when Raft's pauses between attempts have grown long. Its figure
// includes the recovery of the logs, which are small.
func comeback(f fault) trial {
	return func(s *site, id int, note func(table, figure string)) {
		f(s, id)
		lost := time.Now()
		time.Sleep(12 * time.Second)
		s.say("the broker starts")
		began := time.Now()
		s.launch(id)
		s.awaitMetadata(id, func(m *kmsg.MetadataResponse) error {
			listed := slices.ContainsFunc(m.Brokers, func(b kmsg.MetadataResponseBroker) bool { return int(b.NodeID) == id })
			return testkit.Unless(listed && (s.karst == nil || s.karst.Broker(id).Served()), "broker %d does not serve", id)
		})
		took := time.Since(began)
		note(returnTable, marked(seconds(took), s.karst != nil && took > returnAim))
		s.expect(took <= returnAim, "the broker serves only after %s s", seconds(took))
		s.expectRecovery(0, zoneAim)
		time.Sleep(zoneAim + hiccup) // a transaction may be acknowledged before its markers hang
		s.expectStalls(lost, zoneAim)
		lines := s.logged(began, logFenced, logImpaired)
		s.expect(lines == "", "after the return:\n%s", lines)
	}
}

// slowness is a fault that slows down one kind of operation. Of the writes, only those count that
// have a replica on the broker. The zones are 10 ms apart, so that the usual latency is the
// network's, and not the noise of a busy machine.
func slowness(kind string, f fault) trial {
	return func(s *site, id int, note func(table, figure string)) {
		for _, one := range []int{id, s.across(id), s.across(s.across(id))} {
			network.Delay(s.t, s.at(s.zone(one)...), s.at(s.zone(s.across(one))...), 10*time.Millisecond)
		}
		partitions := s.replicas(writes)
		affected := s.load.of(kind).where(func(l *lane) bool {
			return kind != writes || slices.Contains(partitions[int32(l.index)].Replicas, int32(id))
		})
		usual := affected.median(sample)
		s.say("the fault begins")
		blamed := f(s, id)
		began := time.Now()
		until(began.Add(namingAim), func() bool { return s.logged(began, "broker"+logImpaired) != "" })
		if s.expectNamed(blamed, began.Add(namingAim)) {
			took := time.Since(began)
			note(namingTable, marked(seconds(took), took > namingAim))
			s.expect(took <= namingAim, "the broker is named only after %s s", seconds(took))
		} else if s.karst != nil {
			note(namingTable, marked("> 30", true))
		}
		time.Sleep(2 * hiccup) // for the handover
		settled := time.Now()
		now := affected.median(calm)
		s.say("the median of the %s is %s, and was %s", kind, now, usual)
		note(medianTable, marked(fmt.Sprintf("%.1f", float64(now)/float64(usual)), s.karst != nil && now > 2*usual))
		s.expect(now <= 2*usual, "the median is more than twice the usual")
		moved := s.load.lastMove(settled)
		s.expect(moved.Equal(settled), "leaders still move at %s", clock(moved))
		s.expectRecovery(slowProbation, linkAim)
	}
}

// synced runs a trial while writes are acknowledged only after a sync.
func synced(run trial) trial {
	return func(s *site, id int, note func(table, figure string)) {
		name, value := s.syncSetting()
		alter := func(change kadm.AlterConfig) {
			done, err := kadm.NewClient(s.connect()).AlterTopicConfigs(s.t.Context(), []kadm.AlterConfig{change}, writes)
			must(s.t, err)
			must(s.t, done[0].Err)
		}
		alter(kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: &value})
		run(s, id, note)
		alter(kadm.AlterConfig{Op: kadm.DeleteConfig, Name: name})
	}
}

// relapse closes a port three times. The second probation is twice as long, and a restart spares
// the broker the third.
func relapse(s *site, id int, _ func(table, figure string)) {
	impair := func() {
		blamed := dropPort(s, id)
		began := time.Now()
		s.expectNamed(blamed, began.Add(namingAim))
		s.awaitFlow()
		s.expectStalls(began, linkAim)
	}
	for _, probation := range []time.Duration{cutProbation, 2 * cutProbation} {
		impair()
		s.expect(s.expectRecovery(probation, linkAim) >= probation, "the broker is taken back within %s", probation)
	}
	impair()
	s.kill(id)
	s.expectRecovery(0, linkAim)
}
