package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func together(causes ...fault) fault {
	return func(s *Snapshot) {
		for _, cause := range causes {
			cause(s)
		}
	}
}

func withImpairments(change func(*kctlmsg.Impairments)) fault {
	return func(s *Snapshot) {
		for i := range s.Brokers {
			s.Brokers[i].ClusterAddr, s.Brokers[i].Replicas = fmt.Sprintf("k%d:9093", i+1), 1
		}
		change(s.Nodes[s.Controller].Impairments)
	}
}

func impaired3(cause string) fault {
	return withImpairments(func(v *kctlmsg.Impairments) {
		v.Brokers = []kctlmsg.ImpairedBroker{{ID: 3, Cause: cause, Evidence: "measured", ForMs: 5000}}
	})
}

func brokenLink(a, b, blamed int32, blocked int) fault {
	return withImpairments(func(v *kctlmsg.Impairments) {
		v.Links = append(v.Links, kctlmsg.ImpairedLink{A: a, B: b, Cause: "unreachable", Blamed: blamed, Blocked: blocked})
	})
}

var (
	closedPort       = together(impaired3("unreachable"), brokenLink(1, 3, 3, 0), brokenLink(2, 3, 3, 0))
	namedOnly        = withImpairments(func(v *kctlmsg.Impairments) { v.NamedOnly = true })
	recoveringBroker = withImpairments(func(v *kctlmsg.Impairments) { v.Brokers[0].Recovering = true })
	lapsed2          = onBroker2(func(n *kctlmsg.Node) { n.LapsedLeaders = 4 })
)

var impairmentFaults = []faultCase{
	{"broker-impaired", "between k3:9093 and its peers (k1:9093, k2:9093)", true, closedPort},
	{
		"broker-impaired", "The problem is no longer detected. Last observed symptom: measured; wait", false,
		together(closedPort, recoveringBroker),
	},
	{"broker-impaired", "controller can connect to k3:9093", true, impaired3("behind")},
	{"broker-impaired", "impaired for 5s (starved): measured", false, impaired3("starved")},
	{"broker-impaired", "disks that hold the data directory (--data) and /d", false, impaired3("slow-disk")},
	{"broker-impaired", "avoid.enable is false", false, together(impaired3("packet-loss"), namedOnly)},
	{"link-impaired", "between brokers 2 and 3", false, brokenLink(2, 3, networkCauseID, 0)},
	{"leader-cut-off", "at least 2 partitions", true, brokenLink(2, 3, networkCauseID, 2)},
	{"leader-cut-off", "broker 2 rejects requests for 4 partitions", true, lapsed2},
	{"gossip-unreachable", "broker 3: brokers 1 and 2 cannot", false, logs(
		kctlmsg.DescribeLogsResponse{Broker: 1, GossipUnreachable: all[2:]}, kctlmsg.DescribeLogsResponse{Broker: 2, GossipUnreachable: all[2:]},
		kctlmsg.DescribeLogsResponse{Broker: 3, GossipUnreachable: all[:2]})},
	{FindingIDNotChecked, "warning impaired", false, func(s *Snapshot) {
		for id, n := range s.Nodes {
			n.Impairments = nil
			s.Nodes[id] = n
		}
	}},
}

func outline(found []Finding) string {
	var words []string
	for _, f := range found {
		words = append(words, f.ID+"<"+f.Cause)
	}
	return strings.Join(words, " ")
}

// The effects of an impaired broker or a bad link are listed under it, and are not attributed to a
// healthy follower.
func TestEffectsOfImpairmentAreNotAttributedToHealthyBrokers(t *testing.T) {
	for _, c := range []struct {
		want  string
		cause fault
	}{
		{
			"broker-impaired< under-min-isr<broker 3 under-replicated<broker 3",
			together(closedPort, placed(3, all, all[2:])),
		},
		{
			"broker-impaired< broker-down<broker 3 election-waits<broker 3 leaderless<broker 3",
			together(closedPort, deadBroker3, placed(-1, all[2:], nil), func(s *Snapshot) {
				s.Brokers[2].LeaderlessPartitions, s.Live = 1, s.Live[:1]
			}),
		},
		{"link-impaired< under-replicated<the network", together(brokenLink(2, 3, networkCauseID, 0), placed(2, all, all[:2]))},
		{"link-impaired< leader-cut-off<the network", together(brokenLink(2, 3, networkCauseID, 0), lapsed2)},
		{"link-impaired< under-replicated<", together(brokenLink(2, 3, networkCauseID, 0), placed(1, all, all[:2]))},
		{"", impaired3("unwritable")},
	} {
		s := healthySnapshot()
		c.cause(s)
		if got := outline(RunChecks(s, Checks())); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
		for _, checks := range append(slices.Collect(slices.Chunk(Checks(), 1)), Checks()) { // also with --only
			for _, f := range RunChecks(s, checks) {
				if strings.Contains(f.Fix, "start") || strings.Contains(f.Fix, "bring") {
					t.Errorf("%s: %s advises: %s", c.want, f.ID, f.Fix)
				}
			}
		}
	}
}

func TestSlowBrokerAloneDoesNotMakeClusterUnhealthy(t *testing.T) {
	s := healthySnapshot()
	impaired3("slow-disk")(s)
	if got := outline(OutageFindings(s.Cluster)); got != "broker-impaired<" || len(UnhealthyFindings(s.Cluster)) > 0 {
		t.Errorf("outages: %s; reasons: %v", got, UnhealthyFindings(s.Cluster))
	}
	s.Partitions.UnderReplicated = 1
	if got := outline(UnhealthyFindings(s.Cluster)); got != "broker-impaired< under-replicated<broker 3" {
		t.Error(got)
	}
}

func TestLinksAreNamedByRacksOnlyIfAllBetweenThemAreBad(t *testing.T) {
	var c Cluster
	for id, rack := range "aabc" {
		c.Brokers = append(c.Brokers, kctlmsg.Broker{ID: int32(id), Rack: string(rack)})
	}
	got := c.linksText([]kctlmsg.ImpairedLink{{A: 0, B: 2}, {A: 0, B: 3}, {A: 1, B: 2}})
	if got != "between racks a and b, and between brokers 0 and 3" {
		t.Error(got)
	}
}
