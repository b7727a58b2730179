package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/internal/humanize"
)

// NotifyDiffers is the id of the finding that only some brokers have an address for notifications.
const NotifyDiffers = "notify-differs"

// brokersByAddress splits the brokers by whether they have one of the addresses. Those that do not
// say so are in neither list.
func (s *Snapshot) brokersByAddress(setting string) (with, without []int32) {
	for _, m := range s.Members() {
		switch n := m.Node.Notify; {
		case n == nil:
		case setting == config.NotifyURL && n.Webhook, setting == config.HeartbeatURL && n.Heartbeat:
			with = append(with, m.ID)
		default:
			without = append(without, m.ID)
		}
	}
	return with, without
}

func notifyDiffers(s *Snapshot) (out []Finding) {
	for _, setting := range []string{config.NotifyURL, config.HeartbeatURL} {
		if with, without := s.brokersByAddress(setting); len(with) > 0 && len(without) > 0 {
			out = append(out, Finding{
				Severity: Warning, Subject: setting,
				Evidence: fmt.Sprintf("it is set on %s, but not on %s; a controller without it sends nothing",
					BrokerList(with), BrokerList(without)),
				Fix: "set it on every broker, and restart one broker at a time",
			})
		}
	}
	return out
}

// noNotifications is only Info, because Prometheus may do the same job. It warns if there is
// nothing to scrape either.
func noNotifications(s *Snapshot) (out []Finding) {
	mayAlert := func(m Member) bool { n := m.Node.Notify; return n == nil || n.Webhook || !n.NoMetrics }
	if members := s.Members(); len(members) > 0 && !slices.ContainsFunc(members, mayAlert) {
		return []Finding{{
			Severity: Warning, Subject: config.NotifyURL,
			Evidence: "it is not set, and no broker has an HTTP port for Prometheus, so nobody is told of trouble",
			Fix:      "set it or karst.http.addr on every broker; docs/monitoring.md has the steps",
		}}
	}
	for _, address := range []struct{ setting, effect string }{
		{config.NotifyURL, "the cluster tells nobody of its findings"},
		{config.HeartbeatURL, "no outside service gets a heartbeat from the cluster"},
	} {
		if with, without := s.brokersByAddress(address.setting); len(with) == 0 && len(without) > 0 {
			out = append(out, Finding{
				Severity: Info, Subject: address.setting, Evidence: "it is not set, so " + address.effect,
				Fix: "unless Prometheus alerts you, set it on every broker; docs/monitoring.md has the steps",
			})
		}
	}
	return out
}

// LostQuorum is the finding no-controller as a broker makes it by itself, without an examination.
// handshake is the TLS error of its connections to another broker, if any.
func LostQuorum(broker int32, reached []int32, lasted time.Duration, handshake string) Finding {
	others := "it reaches no other broker, so it may also be cut off from a cluster that works"
	if len(reached) > 0 {
		others = "it still reaches " + BrokerList(slices.Sorted(slices.Values(reached)))
	}
	fix := startMajority
	if handshake != "" {
		others = "its TLS handshake with another broker is refused: " + handshake
		fix = "repair the certificates: " + repairHandshakes
	}
	return Finding{
		ID: noControllerID, Severity: Critical, Subject: theCluster, For: lasted, Fix: fix,
		Evidence: fmt.Sprintf("broker %d has seen no controller for %s, and without a quorum no leader can be elected; %s",
			broker, humanize.Duration(lasted), others),
	}
}
