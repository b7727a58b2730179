package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Cluster is the state that the brokers report at one moment.
type Cluster struct {
	kctlmsg.Cluster
	Nodes map[int32]kctlmsg.Node // of the brokers that responded
	Split ClusterIDMismatch      // nil unless brokers of other clusters responded too
	// Source is the address at which the broker RespondingBroker was queried, if it is known.
	Source string `json:"-"`
	// Relayed indicates that a broker has queried the others through their cluster ports, not as a
	// client.
	Relayed bool `json:"-"`
}

// RegisteredBroker is a registered broker.
type RegisteredBroker struct {
	kctlmsg.Broker
	// State is the broker's state in the metadata. It is "no answer" if the broker does not
	// respond, and "dead" if the broker is also fenced.
	State        string
	Node         kctlmsg.Node
	Responded    bool
	ClusterLevel int32 // in effect
	// Stale indicates that the cluster has no controller, so the counts are the last recorded ones.
	Stale bool
	// Impaired has an empty Cause if the broker is healthy. It is nil if the broker's condition is
	// unknown.
	Impaired *kctlmsg.ImpairedBroker
}

// RegisteredBrokers lists the registered brokers.
func (c Cluster) RegisteredBrokers() (out []RegisteredBroker) {
	level := c.Level()
	impairments, known := c.Impairments()
	for _, b := range c.Brokers {
		m := RegisteredBroker{Broker: b, State: b.State, ClusterLevel: level, Stale: c.Controller < 0}
		if m.Node, m.Responded = c.Nodes[b.ID]; !m.Responded && b.State == "fenced" {
			m.State = "dead"
		} else if !m.Responded {
			m.State = "no answer"
		}
		if found, ok := impairments.Broker(b.ID); ok || known && b.State != "fenced" {
			m.Impaired = &found
		}
		out = append(out, m)
	}
	return out
}

// CountBrokersInState returns the number of members whose State is state.
func (c Cluster) CountBrokersInState(state string) int {
	return len(slices.DeleteFunc(c.RegisteredBrokers(), func(m RegisteredBroker) bool { return m.State != state }))
}

// stateOf returns the State of a member, or "" if the cluster has no such broker.
func (c Cluster) stateOf(id int32) string {
	for _, m := range c.RegisteredBrokers() {
		if m.ID == id {
			return m.State
		}
	}
	return ""
}

// IsRegistered reports whether a broker with the given id is registered in the cluster.
func (c Cluster) IsRegistered(id int32) bool {
	return slices.ContainsFunc(c.Brokers, func(b kctlmsg.Broker) bool { return b.ID == id })
}

// Voters are the servers that vote in the metadata log.
func (c Cluster) Voters() []kctlmsg.RaftServer {
	return slices.DeleteFunc(slices.Clone(c.Servers), func(s kctlmsg.RaftServer) bool { return !s.Voter })
}

// LiveVoters counts the voters that responded.
func (c Cluster) LiveVoters() (n int) {
	for _, v := range c.Voters() {
		if _, ok := c.Nodes[v.Broker]; ok {
			n++
		}
	}
	return n
}

// BrokerWithNewestRelease returns the broker that supports the highest cluster level, and therefore
// runs the newest release.
func (c Cluster) BrokerWithNewestRelease() (best kctlmsg.Node) {
	for _, n := range c.Nodes {
		if n.SupportedLevel > best.SupportedLevel {
			best = n
		}
	}
	return best
}

// Level returns the cluster level that all responding brokers have reached, or metadata.MinLevel if
// none has responded.
func (c Cluster) Level() int32 {
	var levels []int32
	for _, n := range c.Nodes {
		levels = append(levels, n.ClusterLevel)
	}
	if len(levels) == 0 {
		return int32(metadata.MinLevel)
	}
	return slices.Min(levels)
}

// DescribeUpgradeBlockers names the brokers that do not support the cluster level that other
// brokers support. It is empty if none is known.
func (c Cluster) DescribeUpgradeBlockers() string {
	highest := c.BrokerWithNewestRelease().SupportedLevel
	var names []string
	for _, r := range c.RegisteredBrokers() {
		if r.Responded && r.Node.SupportedLevel < highest {
			names = append(names, fmt.Sprintf("broker %d (older version)", r.ID))
		}
	}
	if highest <= c.Level() || len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("the upgrade to cluster level %d is held back by %s", highest, strings.Join(names, ", "))
}
