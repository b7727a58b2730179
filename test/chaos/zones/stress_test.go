//go:build zones && linux

package zones

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/test/internal/network"
)

// stressPeriod is the minimum duration of a stress condition. It is longer than the detection of a
// slow broker may take.
const stressPeriod = detectionTarget + 5*time.Second

// stressTrial tests a condition that is not a fault: no broker may become impaired, and the
// controller must not change.
func stressTrial(stress func(s *zonedCluster, id int)) trial {
	return func(s *zonedCluster, id int, note func(table, measurement string)) {
		began := time.Now()
		stress(s, id)
		lines := s.logged(began, logImpaired, logFenced, logController)
		note(stressTable, marked(strconv.Itoa(strings.Count(lines, "\n")), lines != ""))
		s.expect(lines == "", "the cluster has taken a strain for a fault:\n%s", lines)
		s.expect(s.load.lastLeaderChange(began.Add(stallThreshold)).Equal(began.Add(stallThreshold)), "leaders have moved")
	}
}

func farZone(s *zonedCluster, id int) {
	const roundTrip = 80 * time.Millisecond
	network.Delay(s.t, s.hostsOf(s.zone(id)...), s.otherHosts(s.zone(id)...), roundTrip)
	took := s.load.of(writes).median(stressPeriod)
	s.expect(took >= roundTrip, "the zone is not far: a write takes %s", took)
}

// plainProducer is not idempotent, so its batch can be sent many times.
var plainProducer = producer{id: -1, epoch: -1, sequence: -1}

// overload saturates the CPUs with batches that are expensive for the brokers, but cheap for
// clients and disks.
func overload(s *zonedCluster, _ int) {
	const topic = "flood"
	usual := s.load.of(writes).median(samplePeriod)
	s.create(topic, s.size, 3)
	ctx, cancel := context.WithCancel(s.t.Context())
	var flooding sync.WaitGroup
	defer flooding.Wait()
	defer cancel()
	for i := range s.size {
		to := partition{topic, int32(i)}
		req := plainProducer.request(to, true, slices.Repeat([]kmsg.Record{{Value: make([]byte, 8000)}}, 500)...)
		for range 4 * runtime.NumCPU() {
			flooding.Go(func() {
				c := s.newClient()
				defer c.close()
				var err error
				for err == nil {
					_, err = c.call(ctx, to, req)
				}
				s.expect(ctx.Err() != nil, "the flood has ended: %v", err)
			})
		}
	}
	took := s.load.of(writes).median(stressPeriod)
	s.logf("a write takes %s instead of %s", took, usual)
	s.expect(took > 5*usual, "the brokers are not overloaded")
}

// reassignment gives a broker a new replica, which takes stressPeriod at 5 MB/s. Without a
// throttle, the broker's network is limited to that rate instead, so the replication fills the
// network's queue.
func reassignment(throttled bool) func(s *zonedCluster, id int) {
	return func(s *zonedCluster, id int) {
		to := partition{"moved", 0}
		from := fmt.Sprintf("%d,%d", s.counterpart(id), s.counterpart(s.counterpart(id)))
		s.karst.MustKctl("topic", "create", to.Topic, "--assignments", "0:"+from)
		c, req := s.newClient(), plainProducer.request(to, false, kmsg.Record{Value: make([]byte, 500_000)})
		defer c.close()
		for range 10 * int(stressPeriod.Seconds()) {
			_, err := c.call(s.t.Context(), to, req)
			must(s.t, err)
		}
		command := fmt.Sprintf("partition reassign %s -r 3 --to %s,%d --yes --wait --timeout 2m", to.Topic, from, id)
		if throttled {
			command += " --throttle 4900KiB/s"
		} else {
			network.LimitBandwidth(s.t, s.hosts[id-1], 44)
		}
		began := time.Now()
		s.karst.MustKctl(strings.Fields(command)...)
		s.expect(time.Since(began) > detectionTarget, "the move was too short to judge: %s", time.Since(began))
	}
}
