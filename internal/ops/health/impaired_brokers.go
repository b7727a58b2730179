package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Impairments returns the controller's list of impaired brokers and links. It comes from the
// controller itself, or else from a broker that is still in contact with the controller. known is
// false if no such broker has responded.
func (c Cluster) Impairments() (impairments kctlmsg.Impairments, known bool) {
	best := c.Nodes[c.Controller].Impairments
	for i := 0; best == nil && i < len(c.Brokers); i++ {
		best = c.Nodes[c.Brokers[i].ID].Impairments
	}
	if best == nil {
		return impairments, false
	}
	return *best, true
}

// impairment returns a broker's impairment, and whether the finding broker-impaired reports it.
// Disks that reject writes have findings of their own.
func (c Cluster) impairment(id int32) (kctlmsg.ImpairedBroker, bool) {
	impairments, _ := c.Impairments()
	b, ok := impairments.Broker(id)
	return b, ok && !impairment.Cause(b.Cause).BlocksWrites()
}

// isUnreachableOrBehind distinguishes a broker that cannot work, because it is unreachable or its
// metadata is out of date, from one that is only slow.
func isUnreachableOrBehind(b kctlmsg.ImpairedBroker) bool {
	return b.Cause == string(impairment.CauseUnreachable) || b.Cause == string(impairment.CauseMetadataBehind)
}

const (
	avoidanceDisabledText = "the cluster does not route around the problem, because " + metadata.AvoidImpairedSetting + " is false"
	recoveringAdvice      = "wait: the cluster resumes normal operation 10 s after the problem ends, or later if the problem " +
		"is intermittent. If the problem returns, "
	checkMTUAdvice = "Also check that the MTU is consistent along the path, because small packets may pass while large " +
		"ones are dropped"
)

// impairmentsUnknown reports whether there is a controller, but no responding broker has its list
// of impairments.
func (s *Snapshot) impairmentsUnknown() bool {
	_, known := s.Impairments()
	return !known && s.Controller >= 0 && len(s.Nodes) > 0 // Apache Kafka has no Nodes
}

func impairmentRecheckDelay(s *Snapshot) time.Duration { return recheckIf(s.impairmentsUnknown()) }

func brokersImpaired(s *Snapshot) (out []Finding) {
	if s.impairmentsUnknown() { // the controller may be new
		s = s.latest()
	}
	impairments, _ := s.Impairments()
	for _, m := range s.RegisteredBrokers() {
		b, ok := s.impairment(m.ID)
		if !ok {
			continue
		}
		f := Finding{
			Severity: Warning, Subject: FindingSubjectForBroker(m.ID), brokers: []int32{m.ID}, root: true,
			Evidence: fmt.Sprintf("broker %d has been impaired for %s (%s): %s; %s", m.ID, millisText(b.ForMs), b.Cause,
				b.Evidence, mitigationText(m, impairments.NamedOnly)),
			Fix: s.adviceForImpaired(m, impairment.Cause(b.Cause)),
		}
		if b.Recovering {
			f.Evidence = fmt.Sprintf("broker %d is still marked as impaired after %s (%s); %s. The problem is no "+
				"longer detected. Last observed symptom: %s",
				m.ID, millisText(b.ForMs), b.Cause, mitigationText(m, impairments.NamedOnly), b.Evidence)
			f.Fix = recoveringAdvice + f.Fix
		} else {
			f.Fix += ". Once the cause is fixed, the broker returns to service automatically. If the broker cannot " +
				"be repaired, replace it; see docs/operations.md#replace-a-broker"
		}
		if isUnreachableOrBehind(b) && !b.Recovering {
			f.Severity, f.unhealthy = Critical, true
		}
		out = append(out, f)
	}
	gap := MissingInput{What: "impaired brokers and links", Why: "none of the responding brokers has received the " +
		"controller's list of impaired brokers and links"}
	if !s.impairmentsUnknown() {
		return out
	}
	return append(out, gap.Finding())
}

// mitigationText describes how the cluster has moved work away from an impaired broker, according
// to the metadata.
func mitigationText(m RegisteredBroker, namedOnly bool) string {
	leads := FindingSubjectForBroker(m.ID) + " leads no partitions"
	if m.Leaders > 0 {
		leads = FindingSubjectForBroker(m.ID) + " still leads " + humanize.Count(m.Leaders, "partition")
	}
	switch {
	case m.Broker.State == "fenced":
		return FindingSubjectForBroker(m.ID) + " is running, but is fenced because the controller does not receive its heartbeats"
	case namedOnly:
		return leads + ", and " + avoidanceDisabledText
	case m.OutOfSync > 0:
		return fmt.Sprintf("%s, and is out of the ISR for %d of the %d partitions that it hosts",
			leads, m.OutOfSync, m.Replicas)
	}
	return leads
}

func (s *Snapshot) adviceForImpaired(m RegisteredBroker, cause impairment.Cause) string {
	switch cause {
	case impairment.CauseUnreachable:
		var peers []int32
		impairments, _ := s.Impairments()
		for _, l := range impairments.Links {
			if l.Involves(m.ID) {
				peers = append(peers, l.A+l.B-m.ID)
			}
		}
		others := "the other brokers"
		if addrs := strings.Join(s.clusterAddrs(peers), ", "); addrs != "" {
			others = "its peers (" + addrs + ")"
		}
		return fmt.Sprintf("check that firewalls and routes allow TCP in both directions between %s and %s. %s",
			m.ClusterAddr, others, checkMTUAdvice)
	case impairment.CauseMetadataBehind:
		return fmt.Sprintf("check that the controller can connect to %s, and that the disk with the broker's data "+
			"directory (--data) responds; if both are healthy, restart the broker", m.ClusterAddr)
	case impairment.CausePacketLoss, impairment.CauseSlowNetwork:
		return fmt.Sprintf("check the network interface, cable and switch port of %s for errors, dropped packets and "+
			"competing traffic", m.ClusterAddr)
	case impairment.CauseSlowDisk:
		paths := []string{"the data directory (--data)"}
		for _, d := range m.Node.Dirs {
			paths = append(paths, d.Path)
		}
		return "check for disk errors, competing workloads and exhausted I/O quotas on the disks that hold " +
			listText(paths)
	case impairment.CauseClockSkew:
		return fixClockAdvice
	case impairment.CauseCPUStarved:
		return "give the broker process more CPU time: increase its container's CPU limit, or stop competing " +
			"workloads and swapping on its machine"
	}
	return "fix the cause; see the broker's log for details" // a cause that only a later release knows
}

func (c Cluster) clusterAddrs(ids []int32) (addrs []string) {
	for _, b := range c.Brokers {
		if slices.Contains(ids, b.ID) {
			addrs = append(addrs, b.ClusterAddr)
		}
	}
	return addrs
}

// listText joins items as in "a, b and c".
func listText(items []string) string {
	if len(items) < 2 {
		return strings.Join(items, "")
	}
	return strings.Join(items[:len(items)-1], ", ") + " and " + items[len(items)-1]
}

// unexplainedLinks lists the bad links that no impaired broker explains.
func (c Cluster) unexplainedLinks() []kctlmsg.ImpairedLink {
	impairments, _ := c.Impairments()
	return slices.DeleteFunc(slices.Clone(impairments.Links), func(l kctlmsg.ImpairedLink) bool {
		return l.Blamed != kctlmsg.BlamedOnNetwork
	})
}

func linksImpaired(s *Snapshot) []Finding {
	var evidence, past, fixes []string
	var all []int32
	ceased := true
	for _, kind := range []struct {
		cut                 bool
		evidence, past, fix string
	}{
		{
			true, "network probes go unanswered ", "network probes went unanswered ",
			"check that firewalls and routes allow TCP in both directions between %s. " + checkMTUAdvice,
		},
		{
			false, "packets are being lost ", "packets were being lost ",
			"check the network between %s for errors, dropped packets and congestion",
		},
	} {
		var links []kctlmsg.ImpairedLink
		var ends []int32
		for _, l := range s.unexplainedLinks() {
			if kind.cut == (l.Cause == string(impairment.CauseUnreachable)) {
				links, ends, ceased = append(links, l), append(ends, l.A, l.B), ceased && l.Recovering
			}
		}
		if len(links) > 0 {
			all = append(all, ends...)
			evidence = append(evidence, kind.evidence+s.linksText(links))
			past = append(past, kind.past+s.linksText(links))
			fixes = append(fixes, fmt.Sprintf(kind.fix, listText(s.clusterAddrs(ends))))
		}
	}
	if len(evidence) == 0 {
		return nil
	}
	steps := "while a link is marked as impaired, followers that use it are kept out of the ISR, unless too few " +
		"in-sync replicas would remain"
	if impairments, _ := s.Impairments(); impairments.NamedOnly {
		steps = avoidanceDisabledText
	}
	slices.Sort(all)
	f := Finding{
		Severity: Warning, Subject: "links of " + FormatBrokerIDs(slices.Compact(all)), brokers: []int32{networkCauseID}, root: true,
		Evidence: strings.Join(append(evidence, steps), "; "), Fix: strings.Join(fixes, "; "),
	}
	if ceased {
		f.Evidence = strings.Join(past, "; ") + ", but the problem is no longer detected; " + steps
		f.Fix = recoveringAdvice + f.Fix
	}
	return []Finding{f}
}

// linksText names links by their brokers, or by two racks if all links between those are bad.
func (c Cluster) linksText(links []kctlmsg.ImpairedLink) string {
	rack, size := map[int32]string{}, map[string]int{}
	for _, b := range c.Brokers {
		rack[b.ID] = b.Rack
		if b.Rack != "" && b.State != "fenced" {
			size[b.Rack]++
		}
	}
	racksOf := func(l kctlmsg.ImpairedLink) [2]string {
		return [2]string{min(rack[l.A], rack[l.B]), max(rack[l.A], rack[l.B])}
	}
	bad := map[[2]string]int{}
	for _, l := range links {
		bad[racksOf(l)]++
	}
	var texts []string
	for _, l := range links {
		text := "between " + FormatBrokerIDs([]int32{l.A, l.B})
		if r := racksOf(l); bad[r] > 1 && bad[r] == size[r[0]]*size[r[1]] {
			text = "between racks " + r[0] + " and " + r[1]
		}
		if !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
	}
	return strings.Join(texts, ", and ")
}

// leadersCutOff reports the partitions that look healthy in the metadata, but do not serve clients.
func leadersCutOff(s *Snapshot) (out []Finding) {
	for _, m := range s.RegisteredBrokers() {
		if m.Node.LapsedLeaders == 0 || m.State == "fenced" {
			continue
		}
		f := Finding{
			Severity: Critical, Subject: FindingSubjectForBroker(m.ID), unhealthy: true, brokers: s.isolationCauses(m.ID),
			Evidence: fmt.Sprintf("broker %d rejects requests for %s, because it cannot confirm with a follower "+
				"or the controller that it is still the leader",
				m.ID, humanize.Count(m.Node.LapsedLeaders, "partition")),
			Fix: s.adviceForImpaired(m, impairment.CauseUnreachable),
		}
		if m.Node.LapsedLeaders > m.Leaders {
			f.Evidence = fmt.Sprintf("broker %d rejects requests for %s; leadership of %d of them has moved, but "+
				"the broker's metadata is out of date, so it cannot redirect clients to the new leaders", m.ID,
				humanize.Count(m.Node.LapsedLeaders, "partition"), m.Node.LapsedLeaders-m.Leaders)
		}
		if lost := s.quorumLossCauses(); len(lost) > 0 {
			f.brokers = lost
		}
		out = append(out, f)
	}
	impairments, _ := s.Impairments()
	f := Finding{Severity: Critical, Subject: theCluster, unhealthy: true}
	most := 0 // the sum could count a partition twice
	for _, l := range impairments.Links {
		if l.Blocked > 0 {
			most, f.brokers = max(most, l.Blocked), append(f.brokers, l.Blamed)
		}
	}
	if most == 0 {
		return out
	}
	f.Evidence = "writes with acks=all are blocked in at least " + humanize.Count(most, "partition") + ", because " +
		"the leader cannot reach one of its in-sync followers"
	return append(out, f)
}
