package soak

import (
	"context"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// These applications generate the routine activity that every cluster sees. They must cause no
// webhook message.

const (
	deployedGroup           = "billing"
	deployments, portChecks = "deployments", "port checks"
)

// deploy runs a group of three consumers, and replaces them one by one, twice. That takes longer
// than the notification delay. The next session replaces all of them together.
func (s *session) deploy() {
	const members, between = 3, 12 * time.Second
	var running sync.WaitGroup
	defer running.Wait()
	start := func() (stop func()) {
		ctx, stop := context.WithCancel(s.stopping)
		cl := newClient(s.options(kgo.ConsumerGroup(s.name), kgo.ConsumeTopics(s.topics...),
			kgo.AutoCommitInterval(time.Second)))
		running.Go(func() {
			defer cl.Close()
			for ctx.Err() == nil {
				cl.PollFetches(ctx)
			}
		})
		return stop
	}
	stops := [members]func(){start(), start(), start()}
	for i := 0; i < 2*members && sleep(s.stopping, between); i++ {
		stops[i%members]()
		stops[i%members] = start()
		if i%members == members-1 {
			s.w.tally.add(workHeading, deployments, 1)
		}
	}
}

// runPortChecks opens connections and sends nothing, like a load balancer's health check. Some of
// the connections end with a reset.
func (s *session) runPortChecks() {
	dialer := net.Dialer{Timeout: time.Second}
	for sleep(s.stopping, 2*time.Second) {
		for _, address := range s.ports {
			conn, err := dialer.DialContext(s.stopping, "tcp", address)
			if err != nil {
				continue
			}
			_ = conn.(*net.TCPConn).SetLinger(pick(s.rng, -1, 0))
			_ = conn.Close()
			s.w.tally.add(workHeading, portChecks, 1)
		}
	}
}

func (b *broker) ports() []string {
	return []string{b.Addr, strings.TrimPrefix(b.HTTP, "https://"), b.Cluster, b.Gossip}
}
