package clusterview

import (
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ImpairmentsToMessage combines the impairments that the controller has detected with the metadata.
// It omits the brokers that are simply down, and their links.
func ImpairmentsToMessage(s impairment.State, im *metadata.Image, now time.Time) *kctlmsg.Impairments {
	out := &kctlmsg.Impairments{NamedOnly: s.ReportOnly}
	serves := func(id metadata.BrokerID) bool {
		b, ok := im.Broker(id)
		return ok && !b.Fenced
	}
	causes := map[metadata.BrokerID]impairment.Cause{}
	for _, b := range s.Brokers {
		if serves(b.ID) || b.Cause == impairment.CauseUnreachable && !b.Recovering {
			causes[b.ID] = b.Cause
			out.Brokers = append(out.Brokers, kctlmsg.ImpairedBroker{
				ID: int32(b.ID), Cause: string(b.Cause), Evidence: b.Evidence, Recovering: b.Recovering,
				ForMs: max(0, now.Sub(b.Since).Milliseconds()),
			})
		}
	}
	runs := func(id metadata.BrokerID) bool { return serves(id) || causes[id] != "" }
	for _, l := range s.Links {
		if runs(l.A) && runs(l.B) {
			out.Links = append(out.Links, kctlmsg.ImpairedLink{
				A: int32(l.A), B: int32(l.B), Cause: string(l.Cause), Recovering: l.Recovering,
				Blamed: blamedEnd(l, causes), Blocked: countBlocked(l, im),
			})
		}
	}
	return out
}

// blamedEnd returns the broker whose own impairment best explains an impaired link, or
// kctlmsg.BlamedOnNetwork. A disk problem never explains one.
func blamedEnd(l impairment.Link, causes map[metadata.BrokerID]impairment.Cause) int32 {
	for _, cause := range []impairment.Cause{
		impairment.CauseUnreachable, impairment.CausePacketLoss,
		impairment.CauseMetadataBehind, impairment.CauseCPUStarved,
	} {
		switch cause {
		case causes[l.A]:
			return int32(l.A)
		case causes[l.B]:
			return int32(l.B)
		}
	}
	return kctlmsg.BlamedOnNetwork
}

func countBlocked(l impairment.Link, im *metadata.Image) (n int) {
	if l.Cause != impairment.CauseUnreachable || l.Recovering {
		return 0
	}
	for t := range im.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			n += oneIf(p.Leader == l.A && slices.Contains(p.ISR, l.B) || p.Leader == l.B && slices.Contains(p.ISR, l.A))
		}
	}
	return n
}

var (
	impairedDesc = desc("karst_cluster_broker_impaired",
		"1 while a broker is impaired, by cause: unreachable, behind, packet-loss, slow-disk, slow-network, starved, "+
			"unwritable, metadata-log, clock. Reported only by the controller.", "broker", "cause")
	linksDesc = desc("karst_cluster_links_impaired",
		"Number of a broker's impaired network links to other brokers, by cause: unreachable, packet-loss. Excludes "+
			"link problems that are caused by an impaired broker. Each link is counted at both ends. Reported only "+
			"by the controller.", "broker", "cause")
)

// impairmentGauges exports the impaired brokers and links as gauges.
func impairmentGauges(s impairment.State, im *metadata.Image, gauge func(*prometheus.Desc, float64, ...string)) {
	ofLinks := []impairment.Cause{impairment.CauseUnreachable, impairment.CausePacketLoss}
	ofBrokers := []impairment.Cause{
		impairment.CauseLogDirUnwritable, impairment.CauseMetadataUnwritable, impairment.CauseClockSkew,
		impairment.CauseUnreachable, impairment.CausePacketLoss, impairment.CauseMetadataBehind,
		impairment.CauseSlowDisk, impairment.CauseSlowNetwork, impairment.CauseCPUStarved,
	}
	described := ImpairmentsToMessage(s, im, time.Time{})
	for _, b := range im.Brokers() {
		found, _ := described.Broker(int32(b.ID))
		for _, cause := range ofBrokers {
			gauge(impairedDesc, float64(oneIf(found.Cause == string(cause))), fmt.Sprint(b.ID), string(cause))
		}
		for _, cause := range ofLinks {
			n := 0
			for _, l := range described.Links {
				n += oneIf(l.Blamed == kctlmsg.BlamedOnNetwork && l.Involves(int32(b.ID)) && l.Cause == string(cause))
			}
			gauge(linksDesc, float64(n), fmt.Sprint(b.ID), string(cause))
		}
	}
}
