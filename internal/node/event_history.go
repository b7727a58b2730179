package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/node/events"
	"github.com/karstlog/karst/internal/node/kctlapi"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// openHistory opens this broker's part of the event history. It records the broker's startup, and
// later its shutdown.
func (n *Node) openHistory(ctx context.Context, parts *components) error {
	n.events = events.Open(events.Options{
		FS: n.o.FS, Dir: n.o.Config.Data, Broker: n.ID(), Wall: n.expiry.Timestamp, Cutoff: n.expiry.ExpiryCutoff,
		Failures: n.failures, NoFindings: !n.checksHealthOnTimer(),
	})
	brokers := func() []*metadata.Broker { return n.quorum.Image().Brokers() }
	n.history = &events.Reader{Log: n.events, Brokers: brokers, Peers: n.newPool()}
	parts.start("history", n.events.Run, nil)
	n.recordStart()
	parts.onStop("history", func() error {
		if errors.Is(context.Cause(ctx), context.Canceled) {
			n.recordBrokerEvent("broker-stopped", health.Info, "stopped on request")
		} else {
			n.recordBrokerEvent("broker-stopped", health.Warning, "stopped because of an error, which its log names")
		}
		return nil
	})
	return nil
}

func (n *Node) serveHistory(kctl *kctlapi.Handlers, parts *components) protocol.API {
	workers := kctlmsg.NewWorkers()
	parts.start("event history requests", workers.Run, nil)
	return kctl.ListEventsAPI(workers, n.history)
}

func (n *Node) recordStart() {
	severity, text, start := health.Info, "started", n.dirs.BrokerRunHistory()
	before, known := n.quorum.Image().Broker(n.id)
	switch {
	case !known:
		text += " for the first time"
	case !slices.Contains(start.KnownRuns, before.Incarnation):
		severity, text = health.Warning, text+" with other log directories than those of its last run"
	case start.Clean:
		text += " after a clean shutdown"
	default:
		severity, text = health.Warning, text+" after an unclean shutdown"
	}
	if n.o.Version != "" {
		text += " (version " + n.o.Version + ")"
	}
	if known && n.events.IsMissingIncarnation(before.Incarnation.String()) { // as with an earlier release, or a full disk
		text += "; its last run has left no history"
	}
	n.recordBrokerEvent(startEvent, severity, text)
}

// startEvent names the event of a broker's startup. It is a warning, except for the first startup
// and after a clean shutdown.
const startEvent = "broker-started"

// recentCrashes returns kctlmsg.Node.CrashesAgoMs.
func (n *Node) recentCrashes() (agesMs []int64) {
	now := n.expiry.Timestamp()
	for _, e := range n.events.Recent(startEvent, now.Add(-time.Hour)) {
		if e.Severity == string(health.Warning) && !e.Time.After(now) {
			agesMs = append(agesMs, now.Sub(e.Time).Milliseconds())
		}
	}
	return agesMs
}

func (n *Node) recordBrokerEvent(name string, severity health.Severity, text string) {
	subject := health.FindingSubjectForBroker(n.ID())
	n.events.Append(kctlmsg.Event{
		Kind: kctlmsg.EventKindBroker, Name: name, Subject: subject, Severity: string(severity), Text: subject + " " + text,
		ID: n.incarnation.String() + "-" + name,
	})
}
