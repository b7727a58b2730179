//go:build zones && linux

package zones

import (
	"os"
	"testing"

	"github.com/karstlog/karst/test/internal/network"
)

func TestMain(m *testing.M) { os.Exit(network.Main(m, 0)) }

// A fault hits a broker in another zone than the controller's, or the controller.
const otherZone, atController = "away", "controller"

var (
	bothSides      = []string{otherZone, atController}
	onlyOtherZone  = []string{otherZone}
	onlyController = []string{atController}
)

type testCase struct {
	name, row string // for -run, and for the page
	sides     []string
	trial     trial
	needs
}

type needs struct{ named, slowDisks, nineOnly, karstOnly bool }

var cases = []testCase{
	{"zone-killed", "A zone is killed.", bothSides, outageTrial(zoneTarget, killZone), needs{}},
	{"zone-cut", "A zone is cut off from the other zones.", bothSides, outageTrial(zoneTarget, cutZone), needs{}},
	{"zone-silent", "A zone drops all packets.", bothSides, outageTrial(zoneTarget, silenceZone), needs{}},
	{"link-cut", "The link between two zones is cut.", bothSides, outageTrial(linkTarget, cutLink), needs{}},
	{"link-out", "A zone cannot send packets to one other zone.", bothSides, outageTrial(linkTarget, cutLinkOut), needs{}},
	{"link-in", "A zone cannot receive packets from one other zone.", onlyController, outageTrial(linkTarget, cutLinkIn), needs{}},
	{"port-dropped", "A cluster port drops packets.", bothSides, outageTrial(linkTarget, dropPort), needs{}},
	{"port-rejected", "A cluster port rejects packets.", bothSides, outageTrial(linkTarget, rejectPort), needs{}},
	{"outgoing", "A broker's outgoing connections are blocked.", bothSides, outageTrial(linkTarget, blockOutgoing), needs{}},
	{"broker-cut", "A broker can reach only its own zone.", bothSides, outageTrial(linkTarget, cutBroker), needs{nineOnly: true}},
	{
		"neighbour-cut", "Another broker in the controller's zone can reach only that zone.", onlyController,
		outageTrial(linkTarget, cutNeighbour),
		needs{nineOnly: true},
	},
	{"mtu", "A broker loses packets larger than 1,400 bytes.", bothSides, outageTrial(linkTarget, wrongMTU), needs{}},
	{"relapse", "", onlyOtherZone, repeatedFaultTrial, needs{karstOnly: true}},

	{"loss", "A broker loses 10 % of its packets.", bothSides, slowdownTrial(writes, losePackets), needs{}},
	{
		"slow-disk", "Syncs take 500 ms, and writes wait for them.", bothSides,
		withFsync(slowdownTrial(writes, slowSyncs)),
		needs{slowDisks: true},
	},
	{
		"slow-controller", "Syncs take 500 ms, and transactions are measured.", onlyController,
		slowdownTrial(transactions, slowSyncs),
		needs{slowDisks: true},
	},

	{"return", "The broker restarts after 12 s.", bothSides, restartTrial(killBroker), needs{}},
	{
		"same-name", "The broker keeps its host name but has a new IP address.", bothSides,
		restartTrial(replaceMachine),
		needs{named: true},
	},
	{
		"new-address", "The broker has no host name and has a new IP address.", bothSides,
		restartTrial(replaceMachine),
		needs{karstOnly: true},
	},

	{"far", "A zone is 80 ms away.", bothSides, stressTrial(farZone), needs{karstOnly: true}},
	{"move-throttled", "A throttled reassignment is running.", onlyOtherZone, stressTrial(reassignment(true)), needs{karstOnly: true}},
	{"move-free", "A reassignment saturates a broker's network.", bothSides, stressTrial(reassignment(false)), needs{karstOnly: true}},
}

var overloaded = testCase{"overload", "All brokers are overloaded.", onlyOtherZone, stressTrial(overload), needs{}}

var sets = []struct {
	name, column string
	layout
}{
	{"three", "3 brokers", layout{size: 3}},
	{"nine", "9 brokers", layout{size: 9}},
	{"tls", "3 with TLS", layout{size: 3, tls: true}},
}

// victim returns the broker to hit. On the side away from the controller, the next zone has no
// controller either.
func (s *zonedCluster) victim(side string) int {
	controller, voters := s.quorum()
	id := controller
	if side == otherZone {
		id = s.counterpart(controller)
	}
	s.logf("broker %d is hit; the controller is %d, and the voters are %v", id, controller, voters)
	return id
}

func (c testCase) run(s *zonedCluster, column, side string) {
	c.trial(s, s.victim(side), func(table, measurement string) {
		publish(s.t, cell{table, c.row, column, side}, measurement)
	})
}

func TestKarstToleratesZoneFaults(t *testing.T) {
	for _, c := range cases {
		for _, set := range sets {
			if c.nineOnly && set.size < 9 {
				continue
			}
			set.named, set.slowDisks = c.named, c.slowDisks
			for _, side := range c.sides {
				t.Run(set.name+"/"+c.name+"/"+side, func(t *testing.T) {
					t.Parallel()
					s := startKarst(t, set.layout)
					c.run(s, set.column, side)
					s.readBack()
				})
			}
		}
	}
}

// TestOverloadImpairsNoBroker uses the whole machine, so it does not run in parallel with other
// tests.
func TestOverloadImpairsNoBroker(t *testing.T) {
	for _, set := range sets {
		t.Run(set.name, func(t *testing.T) {
			s := startKarst(t, set.layout)
			overloaded.run(s, set.column, otherZone)
			s.readBack()
		})
	}
}
