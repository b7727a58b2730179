package controller

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

func TestHeartbeatTimeoutOfNewBrokerStartsAtRegistration(t *testing.T) {
	for name, before := range map[string]func(*FailureDetector, metadata.Member, time.Time){
		"nothing was heard":  func(*FailureDetector, metadata.Member, time.Time) {},
		"gossip was earlier": func(l *FailureDetector, m metadata.Member, now time.Time) { l.RecordGossip(m, true, now) },
		"its recovery took long": func(l *FailureDetector, m metadata.Member, now time.Time) {
			l.RecordGossip(m, true, now.Add(-8*time.Second))
		},
	} {
		now := time.Unix(1000, 0)
		l := NewFailureDetector(now)
		me, other := metadata.Member{Broker: 1, Incarnation: uuid.UUID{1}}, metadata.Member{Broker: 2, Incarnation: uuid.UUID{2}}
		brokers := []*metadata.Broker{{ID: 1, Incarnation: me.Incarnation}}
		for range 100 { // a long term as controller
			now = now.Add(100 * time.Millisecond)
			l.Tick(now, brokers, me)
		}
		before(l, other, now)
		brokers = append(brokers, &metadata.Broker{ID: 2, Incarnation: other.Incarnation})
		since := now
		for {
			now = now.Add(100 * time.Millisecond)
			if decisions := l.Tick(now, brokers, me); len(decisions) > 0 {
				break
			}
		}
		if waited := now.Sub(since); waited < silenceTimeout {
			t.Errorf("%s: taken for dead after %s", name, waited)
		}
	}
}
