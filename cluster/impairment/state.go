package impairment

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// Cause identifies what is wrong with a broker or a link. The values appear in JSON and in metrics.
type Cause string

// The causes of an impairment. A link can only have CauseUnreachable or CausePacketLoss.
const (
	CauseUnreachable        Cause = "unreachable"  // probes get no response: a closed port, a network partition, a wrong MTU
	CauseMetadataBehind     Cause = "behind"       // the broker has stopped applying the metadata log
	CauseMetadataUnwritable Cause = "metadata-log" // it cannot write its copy of the metadata log
	CauseLogDirUnwritable   Cause = "unwritable"   // a log directory is full or stalled
	CausePacketLoss         Cause = "packet-loss"
	CauseSlowDisk           Cause = "slow-disk"
	CauseSlowNetwork        Cause = "slow-network" // it responds much later than the other brokers of its rack
	CauseCPUStarved         Cause = "starved"      // its process gets too little CPU time
	CauseClockSkew          Cause = "clock"        // by its clock, records with correct timestamps are out of bounds
)

// Broker is an impaired broker. It may also be fenced, if its heartbeats do not reach the
// controller.
type Broker struct {
	ID    metadata.BrokerID
	Cause Cause
	// Evidence is a clause that states what was measured, such as "its disk syncs take 500ms,
	// compared with 2ms on the other brokers".
	Evidence string
	Since    time.Time
	// Recovering is set from when the evidence ends until the broker counts as healthy again.
	Recovering bool
}

// Link is a bad connection between the brokers A and B, where A < B.
type Link struct {
	A, B       metadata.BrokerID
	Cause      Cause
	Recovering bool
}

// State lists the brokers and links that the controller's Detector considers impaired. It is
// immutable. The zero value means that all are healthy.
type State struct {
	Controller metadata.BrokerID
	Brokers    []Broker // sorted by id
	Links      []Link   // sorted; includes the links of impaired brokers
	// ReportOnly is set while karst.impaired.avoid.enable is false. The cluster then avoids only
	// full and stalled disks, and merely reports other impairments.
	ReportOnly bool
}

// AllHealthy reports whether no broker or link is impaired.
func (s *State) AllHealthy() bool { return len(s.Brokers)+len(s.Links) == 0 }

// SameImpairments reports whether two states list the same impairments, ignoring their evidence.
func (s *State) SameImpairments(o *State) bool {
	same := func(a, b Broker) bool { return a.ID == b.ID && a.Cause == b.Cause && a.Recovering == b.Recovering }
	return s.ReportOnly == o.ReportOnly && slices.Equal(s.Links, o.Links) && slices.EqualFunc(s.Brokers, o.Brokers, same)
}

// Broker returns the impairment of a broker.
func (s *State) Broker(id metadata.BrokerID) (Broker, bool) {
	if i := slices.IndexFunc(s.Brokers, func(b Broker) bool { return b.ID == id }); i >= 0 {
		return s.Brokers[i], true
	}
	return Broker{}, false
}

// Link returns the impairment of the link between two brokers.
func (s *State) Link(a, b metadata.BrokerID) (Link, bool) {
	i, ok := slices.BinarySearchFunc(s.Links, between(a, b), func(l Link, x subject) int {
		return between(l.A, l.B).compare(x)
	})
	if !ok {
		return Link{}, false
	}
	return s.Links[i], true
}

// Disconnected reports whether two brokers cannot reach each other now.
func (s *State) Disconnected(a, b metadata.BrokerID) bool {
	l, _ := s.Link(a, b)
	return l.Cause == CauseUnreachable && !l.Recovering
}

// Summary returns the evidence in one line.
func (s *State) Summary() string {
	var parts []string
	for _, b := range s.Brokers {
		parts = append(parts, fmt.Sprintf("broker %d: %s", b.ID, b.Evidence))
	}
	for _, l := range s.Links {
		parts = append(parts, fmt.Sprintf("link %d-%d: %s", l.A, l.B, l.Cause))
	}
	return strings.Join(parts, "; ")
}

// subject is the link between the brokers a < b, or a broker if a == b.
type subject struct{ a, b metadata.BrokerID }

func between(a, b metadata.BrokerID) subject { return subject{min(a, b), max(a, b)} }

func (x subject) isLink() bool { return x.a != x.b }

func (x subject) compare(o subject) int { return cmp.Or(cmp.Compare(x.a, o.a), cmp.Compare(x.b, o.b)) }
