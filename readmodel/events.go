package readmodel

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

const maxEvents = 200

// events describes changes of the metadata.
type events struct {
	shrinks, expands atomic.Int64 // changes of the ISRs of partitions that this broker leads

	mu   sync.Mutex
	list []Event // oldest first
}

// Events returns the last changes of the metadata, newest first.
func (m *Model) Events() []Event {
	m.events.mu.Lock()
	defer m.events.mu.Unlock()
	list := slices.Clone(m.events.list)
	slices.Reverse(list)
	return list
}

func (m *Model) followMetadata(ctx context.Context) {
	sub := m.o.Quorum.Subscribe()
	defer sub.Close()
	var before *metadata.Image
	for {
		im, delta, err := sub.Next(ctx)
		if err != nil {
			return
		}
		if slices.ContainsFunc(delta.Configs, func(r metadata.Resource) bool { return r.Type == metadata.ResourceClientMetrics }) {
			m.o.Telemetry.Configure(im)
		}
		if before != nil {
			m.events.describe(m.o.ID, before, im, delta)
		}
		before = im
	}
}

func (e *events) add(kind, topic, format string, args ...any) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.list) == maxEvents { // the many effects of a broker's death must not displace their cause
		effect := func(old Event) bool { return old.Kind == "election" || old.Kind == "isr" }
		drop := max(0, slices.IndexFunc(e.list[:maxEvents/2], effect))
		e.list = slices.Delete(e.list, drop, drop+1)
	}
	e.list = append(e.list, Event{time.Now(), kind, topic, fmt.Sprintf(format, args...)})
}

// describe turns a metadata change into events. It adds the events of brokers last, so that the
// many resulting elections do not push them out of the list.
func (e *events) describe(self metadata.BrokerID, before, after *metadata.Image, delta metadata.Delta) {
	for _, t := range delta.Topics {
		switch {
		case t.After == nil:
			e.add("topic", t.Name, "topic %s was deleted", t.Name)
		case t.Before == nil:
			e.add("topic", t.Name, "topic %s was created", t.Name)
		default:
			e.describePartitions(self, t)
		}
	}
	for _, r := range delta.Configs {
		_, existed := before.Topic(r.Name)
		if _, exists := after.Topic(r.Name); r.Type == metadata.ResourceTopic && existed && exists {
			e.add("config", r.Name, "the settings of topic %s changed", r.Name)
		} else if r.Type == metadata.ResourceBroker {
			e.add("config", "", "the settings of broker %s changed", cmp.Or(r.Name, "default"))
		}
	}
	for _, principal := range delta.Revoked() {
		e.describeRevocation(principal, metadata.LoginsOf(before), metadata.LoginsOf(after))
	}
	for _, id := range delta.Brokers {
		old, existed := before.Broker(id)
		switch b, exists := after.Broker(id); {
		case !exists:
			e.add("broker", "", "broker %d was removed", id)
		case !existed || old.Incarnation != b.Incarnation:
			e.add("broker", "", "broker %d started", id)
		case old.Fenced != b.Fenced || old.Draining != b.Draining:
			e.add("broker", "", "broker %d is %s", id, joinBroker(b, nil).State)
		}
	}
}

func (e *events) describeRevocation(principal string, before, after metadata.Logins) {
	switch {
	case after.RevokedAt(principal) == 0:
		e.add("user", "", "the revocation of %s was removed", principal)
	case after.DeletedAt(principal) > before.DeletedAt(principal):
		e.add("user", "", "user %s was deleted", strings.TrimPrefix(principal, "User:"))
	default:
		e.add("user", "", "the logins of %s were revoked", principal)
	}
}

func (e *events) describePartitions(self metadata.BrokerID, t metadata.TopicChange) {
	var elected, lost, shrunk, grown int
	total := len(t.After.Partitions)
	for i := range min(len(t.Before.Partitions), total) {
		a, b := &t.Before.Partitions[i], &t.After.Partitions[i]
		elected += oneIf(a.Leader != b.Leader && b.Leader != metadata.NoBroker)
		lost += oneIf(a.Leader != b.Leader && b.Leader == metadata.NoBroker)
		if len(b.ISR) < len(a.ISR) {
			shrunk++
			e.shrinks.Add(int64(oneIf(b.Leader == self)))
		} else if len(b.ISR) > len(a.ISR) {
			grown++
			e.expands.Add(int64(oneIf(b.Leader == self)))
		}
	}
	note := func(n int, kind, what string) {
		if n > 0 {
			e.add(kind, t.Name, "topic %s: %s %d of %d partitions", t.Name, what, n, total)
		}
	}
	note(total-len(t.Before.Partitions), "topic", "added")
	note(elected, "election", "new leader for")
	note(lost, "election", "no leader for")
	note(shrunk, "isr", "the ISR shrank in")
	note(grown, "isr", "the ISR grew in")
}
