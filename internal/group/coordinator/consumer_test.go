package coordinator

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/consumer"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/protocol/batch"
)

func consumerJoin(member, topic string) group.Request {
	return &group.MembershipRequest{Type: group.TypeConsumer, Create: true, Body: &consumer.HeartbeatRequest{
		MemberID: member, RebalanceTimeout: time.Hour, Topics: []string{topic}, Owned: membership.Partitions{},
	}}
}

func TestConsumerHeartbeatResponseWaitsForHighWatermark(t *testing.T) {
	r := newFixture(t, fixtureOptions{durable: true})
	r.waitActive()
	first, again := r.begin("g", consumerJoin("m", "t")), r.begin("g", consumerJoin("m", "t"))
	r.wantPending("a join", first)
	r.wantPending("its repetition", again)
	r.sync()
	if err := errors.Join(r.wait(first).err, r.wait(again).err); err != nil {
		t.Fatal(err)
	}
}

func TestRejectedWritesKeepMemoryConsistentWithLog(t *testing.T) {
	r := newFixture(t, fixtureOptions{configs: map[string]string{"max.message.bytes": "10000"}})
	r.waitActive()
	huge := consumerJoin("huge", strings.Repeat("x", 20_000))
	if err := r.callWhenLoaded("g", huge).err; !errors.As(err, new(*batch.TooLargeError)) {
		t.Fatal(err)
	}
	// Hold the queue, so that a second join builds on the one that will be rejected.
	s := (*r.shards.Load())[0]
	hold := func(on bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.mu.flushing = on
	}
	hold(true)
	r.begin("g", huge)
	bystander := r.begin("g", consumerJoin("bystander", "t"))
	hold(false)
	s.flush()
	if err := r.wait(bystander).err; !errors.Is(err, ErrNotAvailable) {
		t.Fatalf("a member is told of another's fault: %v", err)
	}
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() { <-r.begin("g", huge) })
		wg.Go(func() {
			for (<-r.begin("g", consumerJoin(fmt.Sprint(i), "t"))).err != nil {
				continue
			}
		})
	}
	wg.Wait()
	_, before := r.state("g")
	r.register()
	r.waitActive()
	if _, after := r.state("g"); before != 20 || after != 20 {
		t.Errorf("%d members in memory and %d in the log, want 20", before, after)
	}
}
