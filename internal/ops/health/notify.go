package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
)

// FindingIDNotifyDiffers is the id of the finding that a notification URL is set on only some
// brokers.
const FindingIDNotifyDiffers = "notify-differs"

// brokersByAddress splits the brokers by whether the given URL setting is set on them. Brokers that
// do not report this are in neither list.
func (s *Snapshot) brokersByAddress(setting string) (with, without []int32) {
	for _, m := range s.RegisteredBrokers() {
		switch n := m.Node.Notify; {
		case n == nil:
		case setting == config.NotifyURLKey && n.Webhook, setting == config.HeartbeatURLKey && n.Heartbeat:
			with = append(with, m.ID)
		default:
			without = append(without, m.ID)
		}
	}
	return with, without
}

func notifyDiffers(s *Snapshot) (out []Finding) {
	for _, setting := range []string{config.NotifyURLKey, config.HeartbeatURLKey} {
		if with, without := s.brokersByAddress(setting); len(with) > 0 && len(without) > 0 {
			out = append(out, Finding{
				Severity: Warning, Subject: setting,
				Evidence: fmt.Sprintf("the URL is set on %s, but not on %s; notifications stop whenever a broker "+
					"without the URL becomes the controller",
					FormatBrokerIDs(with), FormatBrokerIDs(without)),
				Fix: "set the URL on every broker, and restart the brokers one at a time",
			})
		}
	}
	return out
}

// noNotifications reports a missing webhook or heartbeat URL. That is only Info, because Prometheus
// may provide the alerts. It is a warning if no broker serves metrics either.
func noNotifications(s *Snapshot) (out []Finding) {
	mayAlert := func(m RegisteredBroker) bool { n := m.Node.Notify; return n == nil || n.Webhook || !n.NoMetrics }
	if members := s.RegisteredBrokers(); len(members) > 0 && !slices.ContainsFunc(members, mayAlert) {
		return []Finding{{
			Severity: Warning, Subject: config.NotifyURLKey,
			Evidence: "no webhook is configured, and no broker has an HTTP port for Prometheus, so problems will not " +
				"trigger any alert",
			Fix: "set the webhook URL or karst.http.addr on every broker; see docs/monitoring.md",
		}}
	}
	for _, address := range []struct{ setting, effect string }{
		{config.NotifyURLKey, "the cluster does not send alerts for its findings"},
		{config.HeartbeatURLKey, "no external service receives a heartbeat from the cluster"},
	} {
		if with, without := s.brokersByAddress(address.setting); len(with) == 0 && len(without) > 0 {
			out = append(out, Finding{
				Severity: Info, Subject: address.setting, Evidence: "the URL is not set, so " + address.effect,
				Fix: "unless you use Prometheus alerts, set the URL on every broker; see docs/monitoring.md",
			})
		}
	}
	return out
}

// LostQuorumFinding returns the finding no-controller as a broker creates it from its own state,
// without running the checks. handshake is the TLS error of its connections to another broker, if
// any.
func LostQuorumFinding(broker int32, reached []int32, lasted time.Duration, handshake string) Finding {
	others := "this broker cannot reach any other broker, so it may be isolated from an otherwise healthy cluster"
	if len(reached) > 0 {
		others = "this broker can still reach " + FormatBrokerIDs(slices.Sorted(slices.Values(reached)))
	}
	fix := startMajorityAdvice
	if handshake != "" {
		others = "this broker's TLS handshake with another broker is rejected: " + handshake
		fix = fixHandshakesAdvice
	}
	return Finding{
		ID: noControllerID, Severity: Critical, Subject: theCluster, For: lasted, Fix: fix,
		Evidence: fmt.Sprintf("broker %d has been unable to reach a controller for %s, and partition leaders cannot "+
			"be elected without one; %s",
			broker, humanize.Duration(lasted), others),
	}
}
