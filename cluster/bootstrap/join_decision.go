package bootstrap

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/gossip"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// JoinOptions holds the command-line options and settings that control how a broker finds its
// cluster.
type JoinOptions struct {
	Node      metadata.BrokerID // --id, or else the id in the log directories; NoBroker: any
	Bootstrap bool              // --bootstrap: create a cluster with only this broker
	Expect    int32             // --bootstrap-expect
	Addr      string            // HOST:PORT of this broker's cluster port
	Rack      string            // broker.rack
}

// stepKind is the type of a step.
type stepKind int8

const (
	stepWait           stepKind = iota // wait for more brokers, or for the broker that initiates the cluster
	stepBootstrapAlone                 // create a cluster with only this broker
	stepInitiate                       // ask all founding members to agree to form this cluster and no other
	stepPollInitiator                  // ask the broker that initiated the cluster whether it has formed
	stepJoin                           // join an existing cluster
	stepFail                           // fail with the reason
)

// step is what a broker without a cluster does next, as nextStep returns it.
type step struct {
	kind    stepKind
	members []FoundingBroker // for ask: the founding members, in order
	cluster uuid.UUID        // for stepJoin
	addrs   []string         // for stepJoin and stepPollInitiator: the cluster ports to ask
	reason  string           // why the broker waits or fails
}

// nextStep returns the next step of a broker without a cluster, given its stored state and the
// brokers that gossip has found. The parameter dialled is set once the addresses of --join were
// tried.
func nextStep(r Membership, w JoinOptions, seen []gossip.Member, dialled bool) step {
	if r.Promise != nil && !r.isInitiator() {
		return pollInitiatorStep(r.Promise, seen)
	}
	if cluster, addrs := findExistingCluster(seen); !cluster.IsZero() {
		if w.Bootstrap {
			return step{
				kind: stepFail, reason: fmt.Sprintf("cluster %s already exists at %s; omit --bootstrap to join it, or "+
					"omit --join to create a separate cluster", cluster, addrs[0]),
			}
		}
		return step{kind: stepJoin, cluster: cluster, addrs: addrs}
	}
	switch {
	case r.isInitiator():
		return step{kind: stepInitiate, members: r.Promise.Members}
	case w.Bootstrap || w.Expect == 1:
		if !dialled {
			return step{kind: stepWait, reason: "contacting the --join addresses"}
		}
		return step{kind: stepBootstrapAlone}
	case w.Expect > 1:
		return bootstrapExpectStep(r, w, seen)
	}
	return step{kind: stepWait, reason: "cannot join a cluster through the --join addresses"}
}

// pollInitiatorStep returns the step for a broker that has promised to join a forming cluster: it
// polls the initiator, which alone knows the outcome. The initiator's address may have changed
// since the promise.
func pollInitiatorStep(p *FormationPromise, seen []gossip.Member) step {
	from, _ := p.findMember(p.Initiator)
	s := step{kind: stepPollInitiator, addrs: []string{from.Addr}}
	for _, m := range seen {
		if m.Directory == p.Initiator {
			s.addrs = []string{m.ClusterAddr}
		}
	}
	s.reason = fmt.Sprintf("the broker at %s began to form cluster %s but is not responding. If its data was lost "+
		"or replaced, stop the local broker and run `kctl cluster recover --forget-promise` on the local data "+
		"directory, so that the local broker can join another cluster",
		s.addrs[0], p.ClusterID)
	return s
}

func findExistingCluster(seen []gossip.Member) (cluster uuid.UUID, addrs []string) {
	for _, m := range seen {
		if !m.ClusterID.IsZero() && !m.Leaving && (cluster.IsZero() || m.ClusterID == cluster) {
			cluster, addrs = m.ClusterID, append(addrs, m.ClusterAddr)
		}
	}
	return cluster, addrs
}

// bootstrapExpectStep returns the step for a broker that was started with --bootstrap-expect. The
// broker waits until gossip shows that many brokers. All of them sort that list in the same way,
// and the first broker in it initiates the cluster.
func bootstrapExpectStep(r Membership, w JoinOptions, seen []gossip.Member) step {
	all := []FoundingBroker{{Directory: r.Directory, Node: w.Node, Addr: w.Addr}}
	for _, m := range seen {
		switch {
		case m.Leaving || m.Expect == 0:
		case slices.ContainsFunc(all, func(c FoundingBroker) bool { return c.Directory == m.Directory }):
			// This is an earlier process of the same broker, which gossip still lists.
		case m.Expect != w.Expect:
			return step{
				kind: stepFail, reason: fmt.Sprintf("the broker at %s was started with --bootstrap-expect %d, but this "+
					"broker was started with --bootstrap-expect %d; the value must be the same on all brokers",
					m.ClusterAddr, m.Expect, w.Expect),
			}
		default:
			all = append(all, FoundingBroker{Directory: m.Directory, Node: metadata.BrokerID(m.Broker), Addr: m.ClusterAddr})
		}
	}
	sortCandidates(all)
	if c, ok := findDuplicateID(all); ok {
		return step{kind: stepFail, reason: c}
	}
	if len(all) < int(w.Expect) {
		return step{kind: stepWait, reason: fmt.Sprintf("found %d of the %d brokers required by --bootstrap-expect",
			len(all), w.Expect)}
	}
	all = all[:w.Expect]
	if all[0].Directory != r.Directory {
		return step{kind: stepWait, reason: "the broker at " + all[0].Addr + " is forming the cluster"}
	}
	return step{kind: stepInitiate, members: assignBrokerIDs(all)}
}

// sortCandidates sorts candidates by their --id, and then by their directory id. Candidates without
// --id come last.
func sortCandidates(cs []FoundingBroker) {
	slices.SortFunc(cs, func(a, b FoundingBroker) int {
		if (a.Node == metadata.NoBroker) != (b.Node == metadata.NoBroker) {
			return cmp.Compare(b.Node, a.Node)
		}
		return cmp.Or(cmp.Compare(a.Node, b.Node), a.Directory.Compare(b.Directory))
	})
}

func findDuplicateID(sorted []FoundingBroker) (string, bool) {
	for i, c := range sorted[1:] {
		if before := sorted[i]; c.Node != metadata.NoBroker && c.Node == before.Node && c.Directory != before.Directory {
			return fmt.Sprintf("the brokers at %s and %s were both started with --id %d; change the id of one of them",
				before.Addr, c.Addr, c.Node), true
		}
	}
	return "", false
}

// assignBrokerIDs gives each candidate that has no broker id the lowest free one.
func assignBrokerIDs(sorted []FoundingBroker) []FoundingBroker {
	out := slices.Clone(sorted)
	next := metadata.BrokerID(1)
	taken := func(id metadata.BrokerID) bool {
		return slices.ContainsFunc(out, func(c FoundingBroker) bool { return c.Node == id })
	}
	for i := range out {
		if out[i].Node != metadata.NoBroker {
			continue
		}
		for taken(next) {
			next++
		}
		out[i].Node = next
	}
	slices.SortFunc(out, func(a, b FoundingBroker) int { return cmp.Compare(a.Node, b.Node) })
	return out
}

// firstVoters chooses the initial voters among the founding members. Only the initiator does so,
// and the others receive the result with the log, so members that run different releases cannot
// disagree. The initiator must be a voter, because no other member has a log with which it could be
// elected. Racks are considered only if every member has one.
func (p *FormationPromise) firstVoters() (voters []metadata.BrokerID) {
	located := !slices.ContainsFunc(p.Members, func(c FoundingBroker) bool { return c.Rack == "" })
	var candidates []controller.VoterCandidate
	for _, c := range p.Members {
		candidate, at := controller.VoterCandidate{Broker: c.Node}, len(candidates)
		if located {
			candidate.Rack = c.Rack
		}
		if c.Directory == p.Initiator {
			at = 0
		}
		candidates = slices.Insert(candidates, at, candidate)
	}
	for _, s := range controller.WantedVoters(candidates, len(candidates)) {
		voters = append(voters, s.Broker)
	}
	return voters
}
