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

// The targets.
const (
	zoneTarget      = 5 * time.Second  // for the stall when a zone is lost
	linkTarget      = 10 * time.Second // for the stall when a link or a port fails
	restartTarget   = 3 * time.Second  // from a broker's startup until it serves clients
	detectionTarget = 30 * time.Second
)

const (
	// stallThreshold is the longest time between two successes that does not count as a stall.
	stallThreshold = 2 * time.Second
	// An impaired broker is reinstated this long after the evidence has ceased, unless it was
	// impaired repeatedly.
	cutProbation, slowProbation = 10 * time.Second, 30 * time.Second
	// stablePeriod is longer than a probation, so that it reveals a broker that is reinstated
	// despite its fault.
	stablePeriod = cutProbation + 2*time.Second
	// rejoinTime allows for the evidence to cease, for replicas to catch up, and for leaderships to
	// return.
	rejoinTime = 20 * time.Second
	// samplePeriod is how long a median is measured.
	samplePeriod = 6 * time.Second
)

// trial applies a fault to a broker, checks the cluster's reaction, and passes its measurements to
// note.
type trial func(s *zonedCluster, id int, note func(table, measurement string))

// outageTrial tests a fault that stalls clients until the cluster has failed over.
func outageTrial(target time.Duration, f fault) trial {
	return func(s *zonedCluster, id int, note func(table, measurement string)) {
		expected := f(s, id)
		began := time.Now()
		until(began.Add(maxWait), func() bool {
			return time.Since(s.load.lastLeaderChange(began)) > stablePeriod &&
				s.load.longestStall(time.Now().Add(-stablePeriod)).length < stallThreshold
		})
		note(stallTable, marked(s.expectStalls(began, target)))
		moved := s.load.lastLeaderChange(began).Sub(began)
		s.expect(moved < target+stallThreshold, "leaders still move %s s after the fault", seconds(moved))
		s.expectDiagnosis(expected, began.Add(detectionTarget))
		s.expectRecovery(cutProbation, target)
		for _, healthy := range s.allBut(expected.brokers...) {
			lines := s.logged(began, fmt.Sprintf(`broker%s","broker":%d,`, logImpaired, healthy))
			s.expect(lines == "", "a healthy broker was blamed:\n%s", lines)
		}
	}
}

func (s *zonedCluster) expectStalls(since time.Time, target time.Duration) (measurement string, missed bool) {
	s.t.Helper()
	s.logf("stalls: %s, %s, %s", s.load.of(writes).longestStall(since), s.load.of(commits).longestStall(since),
		s.load.of(transactions).longestStall(since))
	longest := s.load.longestStall(since)
	s.expect(longest.length <= target, "a stall of %s, where the aim is %s", longest, target)
	measurement = longest.measurement()
	if alone := s.load.of(writes).longestStall(since); alone.length+stallThreshold < longest.length {
		measurement += " (" + alone.measurement() + ")"
	}
	return measurement, s.karst != nil && longest.length > target
}

// expectRecovery ends the faults, and waits until the cluster has automatically reinstated all
// brokers.
func (s *zonedCluster) expectRecovery(probation, stallTarget time.Duration) time.Duration {
	s.t.Helper()
	s.logf("the fault ends")
	s.heal()
	healed := time.Now()
	s.awaitFullyRecovered()
	took := time.Since(healed)
	s.logf("whole after %s s", seconds(took))
	s.expect(took < probation+rejoinTime, "the cluster is whole only after %s s", seconds(took))
	s.expectHealthy(healed.Add(probation + rejoinTime))
	s.awaitProgress()
	s.expectStalls(healed, stallTarget)
	return took
}

// restartTrial restarts a broker once Raft's retry backoff has grown long. The measurement includes
// the recovery of the logs, which are small.
func restartTrial(f fault) trial {
	return func(s *zonedCluster, id int, note func(table, measurement string)) {
		f(s, id)
		lost := time.Now()
		time.Sleep(12 * time.Second)
		s.logf("the broker starts")
		began := time.Now()
		s.launch(id)
		s.awaitMetadata(id, func(m *kmsg.MetadataResponse) error {
			listed := slices.ContainsFunc(m.Brokers, func(b kmsg.MetadataResponseBroker) bool { return int(b.NodeID) == id })
			return testkit.ErrorUnless(listed && (s.karst == nil || s.karst.Broker(id).ReportedReady()), "broker %d does not serve", id)
		})
		took := time.Since(began)
		note(restartTable, marked(seconds(took), s.karst != nil && took > restartTarget))
		s.expect(took <= restartTarget, "the broker serves only after %s s", seconds(took))
		s.expectRecovery(0, zoneTarget)
		time.Sleep(zoneTarget + stallThreshold) // a transaction may be acknowledged before its markers hang
		s.expectStalls(lost, zoneTarget)
		lines := s.logged(began, logFenced, logImpaired)
		s.expect(lines == "", "after the return:\n%s", lines)
	}
}

// slowdownTrial tests a fault that slows down one kind of operation. Writes count only if their
// partition has a replica on the broker. The zones are 10 ms apart, so that the network determines
// the normal latency, rather than the noise of a busy machine.
func slowdownTrial(kind string, f fault) trial {
	return func(s *zonedCluster, id int, note func(table, measurement string)) {
		for _, one := range []int{id, s.counterpart(id), s.counterpart(s.counterpart(id))} {
			network.Delay(s.t, s.hostsOf(s.zone(one)...), s.hostsOf(s.zone(s.counterpart(one))...), 10*time.Millisecond)
		}
		partitions := s.replicas(writes)
		affected := s.load.of(kind).where(func(l *timeline) bool {
			return kind != writes || slices.Contains(partitions[int32(l.index)].Replicas, int32(id))
		})
		usual := affected.median(samplePeriod)
		s.logf("the fault begins")
		expected := f(s, id)
		began := time.Now()
		until(began.Add(detectionTarget), func() bool { return s.logged(began, "broker"+logImpaired) != "" })
		if s.expectDiagnosis(expected, began.Add(detectionTarget)) {
			took := time.Since(began)
			note(detectionTable, marked(seconds(took), took > detectionTarget))
			s.expect(took <= detectionTarget, "the broker is named only after %s s", seconds(took))
		} else if s.karst != nil {
			note(detectionTable, marked("> 30", true))
		}
		time.Sleep(2 * stallThreshold) // for the leadership transfer
		settled := time.Now()
		now := affected.median(stablePeriod)
		s.logf("the median of the %s is %s, and was %s", kind, now, usual)
		note(medianTable, marked(fmt.Sprintf("%.1f", float64(now)/float64(usual)), s.karst != nil && now > 2*usual))
		s.expect(now <= 2*usual, "the median is more than twice the usual")
		moved := s.load.lastLeaderChange(settled)
		s.expect(moved.Equal(settled), "leaders still move at %s", logTime(moved))
		s.expectRecovery(slowProbation, linkTarget)
	}
}

// withFsync runs a trial while writes are acknowledged only after a sync.
func withFsync(run trial) trial {
	return func(s *zonedCluster, id int, note func(table, measurement string)) {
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

// repeatedFaultTrial blocks a port three times. The second probation is twice as long as the first,
// and a restart skips the third.
func repeatedFaultTrial(s *zonedCluster, id int, _ func(table, measurement string)) {
	impair := func() {
		expected := dropPort(s, id)
		began := time.Now()
		s.expectDiagnosis(expected, began.Add(detectionTarget))
		s.awaitProgress()
		s.expectStalls(began, linkTarget)
	}
	for _, probation := range []time.Duration{cutProbation, 2 * cutProbation} {
		impair()
		s.expect(s.expectRecovery(probation, linkTarget) >= probation, "the broker is taken back within %s", probation)
	}
	impair()
	s.kill(id)
	s.expectRecovery(0, linkTarget)
}
