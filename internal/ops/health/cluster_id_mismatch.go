package health

import (
	"fmt"
	"slices"
	"strings"
)

// Brokers that have each started alone remain separate clusters. Each cluster is healthy on its
// own, while clients spread their records over all of them. Three symptoms reveal this: a broker is
// alone although it expects others, gossip encounters another cluster, or a client's bootstrap
// addresses respond with different cluster ids.

// separateClustersAdvice is the advice of all three findings about separate clusters. The brokers of the
// other clusters must be stopped before an emptied broker starts, which would otherwise join
// whichever cluster it meets first.
const separateClustersAdvice = "separate clusters cannot be merged. To end up with one cluster, choose the cluster to keep, " +
	"and copy the records that you need out of the others. Stop every broker of those other clusters, and only then " +
	"move their data directories away. When you start those brokers again, they join the remaining cluster without " +
	"their old data (see \"Separate clusters\" in docs/install.md). "

// ContactedBroker is an address, and the cluster id of the broker that responded there.
type ContactedBroker struct{ Addr, ClusterID string }

// ClusterIDMismatch lists contacted brokers that belong to more than one cluster. The cluster of
// the first entry is the one that is used and described.
type ClusterIDMismatch []ContactedBroker

// DetectClusterIDMismatch returns the contacts as a ClusterIDMismatch, or nil if they all belong to
// one cluster.
func DetectClusterIDMismatch(contacts []ContactedBroker) ClusterIDMismatch {
	if !slices.ContainsFunc(contacts, func(c ContactedBroker) bool { return c.ClusterID != contacts[0].ClusterID }) {
		return nil
	}
	return contacts
}

// AddrsOf lists the addresses of one cluster.
func (s ClusterIDMismatch) AddrsOf(clusterID string) (addrs []string) {
	for _, c := range s {
		if c.ClusterID == clusterID && !slices.Contains(addrs, c.Addr) {
			addrs = append(addrs, c.Addr)
		}
	}
	return addrs
}

// String names the clusters with their addresses.
func (s ClusterIDMismatch) String() string {
	var clusters []string
	for _, c := range s {
		text := fmt.Sprintf("%s at %s", c.ClusterID, strings.Join(s.AddrsOf(c.ClusterID), ", "))
		if !slices.Contains(clusters, text) {
			clusters = append(clusters, text)
		}
	}
	return fmt.Sprintf("the broker addresses belong to %d clusters, of which only the first is used: %s",
		len(clusters), strings.Join(clusters, "; "))
}

func severalClusters(s *Snapshot) []Finding {
	if len(s.Split) == 0 {
		return nil
	}
	return []Finding{{
		Severity: Critical, Subject: "the addresses", unhealthy: true, Evidence: s.Split.String(),
		Fix: separateClustersAdvice + "If the clusters are meant to be separate, configure each client with the addresses of " +
			"only one cluster",
	}}
}

func brokersAlone(s *Snapshot) (out []Finding) {
	for _, m := range s.RegisteredBrokers() {
		if m.Node.AloneOf > 0 {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(m.ID), unhealthy: true,
				Evidence: fmt.Sprintf("the broker has formed a single-node cluster although karst.bootstrap.expect "+
					"is %d; that setting applies only when the data directory is empty", m.Node.AloneOf),
				Fix: separateClustersAdvice + "If the broker is meant to run alone, remove karst.bootstrap.expect and " +
					"restart the broker",
			})
		}
	}
	return out
}

// foreignCluster reports the brokers of another cluster that a broker has encountered. Only one at
// the broker's own --join addresses makes the cluster unhealthy. Anybody can connect from outside,
// and that must not block a rolling restart.
func foreignCluster(s *Snapshot) (out []Finding) {
	for _, m := range s.RegisteredBrokers() {
		for _, other := range m.Node.Strangers {
			evidence := "the broker is configured to join %s, but that address belongs to a different cluster, %s"
			if other.Visitor {
				evidence = "the broker rejects gossip from the broker at %s, which belongs to a different cluster, %s"
			}
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(m.ID), unhealthy: !other.Visitor,
				Evidence: fmt.Sprintf(evidence, other.Addr, other.ClusterID),
				Fix: separateClustersAdvice + "If the clusters are meant to be separate, make sure that each broker's --join " +
					"lists only brokers of its own cluster, and give each cluster its own --cluster-name",
			})
		}
	}
	return out
}
