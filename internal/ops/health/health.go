// Package health evaluates a snapshot of a cluster and reports its problems as findings.
//
// Every rule about a cluster's health is defined here, once. Package ops gathers the [Snapshot].
// `kctl doctor`, `kctl cluster health`, the console and the metrics only display the findings, so
// they cannot disagree. This package sends no requests.
//
// # Checks and findings
//
// A [Check] is the rule for the findings with one id, and declares the [SnapshotParts] that it
// needs. A check that must rule out a transient problem asks for a second snapshot; see
// [Snapshot.RecheckDelay]. [RunChecks] runs the checks, reports missing input as a [MissingInput],
// sorts the findings and groups effects under their root causes. [QuickCheck] does the same with
// only the brokers' own descriptions, and [UnhealthyFindings] selects the findings that make the
// cluster unhealthy.
//
// Before findings are displayed, [RedactFinding] hides what the user is not authorized to see, and
// [MergeFindings] merges similar ones. [DiagnoseGroup] explains the lag of a consumer group, both
// for the findings and for the views of a single group.
//
// # Compatibility
//
// A finding's id never changes, because scripts select by it. The exported fields of Finding and
// Snapshot are encoded as JSON without tags, in the stored alert state and in support bundles, so
// they keep their names.
//
// # Commands in fixes
//
// People paste the commands in a finding's fix, and scripts run them. So a command contains every
// value that is known, and has a placeholder in capitals only where the user must choose. A command
// needs no terminal: if it would ask for confirmation, its last flag is --yes, and the fix states
// what is lost by running it. The tests in test/e2e/doctorfixes run the commands as they are printed.
package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Severity indicates how urgent a finding is.
type Severity string

// The severities, the most urgent first.
const (
	Critical Severity = "critical" // data or service is at risk now
	Warning  Severity = "warning"  // data or service will be at risk
	Info     Severity = "info"     // worth knowing
)

// Finding is a current or imminent problem.
type Finding struct {
	ID                     string
	Severity               Severity
	Subject, Evidence, Fix string

	// Topic is the topic that the texts name, if any. Setting indicates that the texts show a
	// setting's value. RedactFinding decides what to hide based on these two fields, Group and
	// Names.
	Topic   string
	Setting bool
	Mirror  string // the mirror that the finding is about, if any
	Group   string // the group that the finding is about, if any
	// Names are the further topics, groups and transactional ids that the texts name.
	Names []Resource
	// Cause names the absent or impaired brokers, or the bad links, that have caused this finding,
	// if any. It may also be the id of the finding that explains this one. See IsListedUnderCause.
	Cause string
	// Kind distinguishes incidents with the same id and subject, such as the rejected requests of
	// two users.
	Kind string
	// Accepted indicates that the operators know about the finding and have silenced it. It is
	// never set for a Critical finding.
	Accepted bool
	// Weakness marks a security finding: the cluster works, but is not protected as a security
	// review would require.
	Weakness bool
	// Loss indicates that a group has lost records, which a summary must mention even if the
	// severity is only Info.
	Loss bool
	// For is how long the problem is known to have lasted, or 0 if that is unknown.
	For time.Duration
	// RecurrenceGap is approximately the longest observed interval between two occurrences of an
	// intermittent problem.
	RecurrenceGap time.Duration `json:"Pause"`

	unhealthy    bool           // see UnhealthyFindings
	brokers      []int32        // the causes, if each has a root finding; may hold pseudo ids such as networkCauseID
	root         bool           // the finding reports what is wrong with brokers[0]
	ownFix       bool           // Fix advises more than starting or repairing the brokers
	needsSpaceOn []int32        // brokers whose full disk explains the finding; see groupUnderFullDisks
	supersededBy []string       // see withoutSuperseded
	errorStreaks []mergedStreak // see groupUnderKnownCauses
	missingParts SnapshotParts  // see IsAboutMissingInput
}

// Check is the rule that produces the findings with one id.
type Check struct {
	ID, Doc string
	Needs   SnapshotParts
	run     func(*Snapshot) []Finding
	// recheckDelay returns the time to wait before the second snapshot, or 0 if the check needs
	// none. It may be nil.
	recheckDelay func(*Snapshot) time.Duration
}

// Checks lists all checks, in the order of their findings.
func Checks() []Check {
	return slices.Concat([]Check{
		{"no-controller", "the cluster has no controller (the metadata log has no leader)", 0, noController, nil},
		{"voters-missing", "brokers are still being added as voters to the metadata quorum", 0, votersMissing, nil},
		{"certificate-refused", "TLS handshakes between brokers are rejected", 0, handshakesRejected, nil},
		{brokerDownID, "brokers that are down, fenced or not responding", SnapshotTopics, brokersDown, nil},
		{"broker-crashing", "brokers that restart repeatedly without a clean shutdown", 0, brokersCrashing, nil},
		{"broker-impaired", "brokers that are partially unreachable or extremely slow", 0, brokersImpaired, impairmentRecheckDelay},
		{"link-impaired", "network links between brokers that are down or losing packets", 0, linksImpaired, nil},
		{
			"leader-cut-off", "partition leaders that cannot serve clients because their followers are unreachable",
			0, leadersCutOff, nil,
		},
		{
			"gossip-unreachable", "brokers whose gossip port is unreachable from other brokers",
			SnapshotLogs, gossipUnreachable, gossipRecheckDelay,
		},
		{FindingIDBrokerSilent, "live brokers that do not report the state of their partition logs", SnapshotLogs, brokersSilent, nil},
		{drainingID, "draining brokers, which do not lead partitions or join ISRs", 0, draining, nil},
		{"election-waits", "unavailable brokers that block leader elections", 0, electionWaits, nil},
		{"dir-offline", "log directories that are offline after an I/O error", 0, dirProblemCheck(kctlmsg.DirProblemOffline), nil},
		{"dir-stalled", "log directories whose disk is not responding", 0, dirProblemCheck(kctlmsg.DirProblemStalled), nil},
		{"dir-full", "log directories that reject writes because the disk is full", 0, dirProblemCheck(kctlmsg.DirProblemFull), nil},
		{"replicas-offline", "brokers with offline replicas", 0, replicasOffline, nil},
		{"metadata-stalled", "brokers that cannot write their metadata log", 0, metadataStalled, nil},
		{"metadata-lag", "brokers whose copy of the cluster metadata is out of date", 0, metadataLag, metadataRecheckDelay},
		{"several-clusters", "the bootstrap addresses belong to different clusters", 0, severalClusters, nil},
		{
			"broker-alone", "a broker has formed a single-node cluster, although it expects other brokers", 0, brokersAlone,
			nil,
		},
		{
			"foreign-cluster", "a --join address belongs to a different cluster, or another cluster sends gossip",
			0, foreignCluster, nil,
		},
		{
			"cluster-level", "brokers that block an upgrade of the cluster level (like Kafka's metadata.version)",
			0, levelHeldBack, nil,
		},
		{"settings-differ", "retention or durability defaults that differ between brokers", SnapshotLogs, settingsDiffer, nil},
		{"clock-skew", "brokers whose clocks differ from the majority by more than 5 s", SnapshotLogs, clockSkew, nil},
		{"notify-differs", "webhook or heartbeat URLs that are set on only some brokers", 0, notifyDiffers, nil},
		{"certificate-expired", "ports whose certificate or CA has expired", 0, eachCertificate(certificateExpired), nil},
		{"certificate-invalid", "ports whose certificate fails verification", 0, eachCertificate(certificateInvalid), nil},
		{
			"certificate-renewal-rejected", "ports whose new certificate files were rejected",
			0, eachCertificate(renewalRejected), nil,
		},
		{"certificate-expiring", "ports whose certificate or CA expires soon", 0, eachCertificate(certificateExpiring), nil},
		{"certificate-issuer-unknown", "certificates that clients may not trust", 0, eachCertificate(issuerUnknown), nil},
		{"certificate-weak", "certificates with a weak key or signature", 0, eachCertificate(certificateWeak), nil},
		{"certificate-client-expiring", "client certificates that expire soon", 0, clientsExpiring, nil},
		{
			"certificate-client-untrusted", "connected clients whose CA was removed from the trust store",
			0, clientsUntrusted, nil,
		},
		{"crl-outdated", "listeners whose certificate revocation lists are invalid or out of date", 0, crlOutdated, nil},
		{
			"listener-unusable", "an advertised host is empty, a wildcard address or not a valid host name",
			SnapshotTopics, unusableListeners, nil,
		},
		{"disk-filling", "log directories that are nearly full or filling up quickly", SnapshotDisks, disksFilling, diskRecheckDelay},
		{"sync-overdue", "disks that do not flush records within the configured flush interval", 0, syncsOverdue, nil},
		{"disk-size-unknown", "file systems that do not report their size", 0, diskSizeUnknown, nil},
		{recordsLostID, "data loss reports that have not been dismissed", SnapshotLogs, recordsLost, nil},
		{"stray-logs", "stray logs (partition logs no longer in use) that still occupy disk space", SnapshotLogs, strayLogs, nil},
		{"log-damaged", "replicas with corrupt logs", SnapshotLogs | SnapshotTopics, logsCorrupt, nil},
		{"readers-stuck", "consumers that are stuck at lost or corrupt records", SnapshotLogs, consumersStuck, nil},
		{"log-unopened", "replicas whose logs cannot be opened", SnapshotLogs, logsFailedToOpen, nil},
		{"replicas-differ", "replicas whose records differ from the leader's", SnapshotLogs | SnapshotTopics, replicasDiffer, nil},
		{
			"replica-ahead", "committed records that exist on an in-sync follower but are missing on the leader",
			SnapshotLogs, replicasAhead, nil,
		},
		{
			"leader-behind-archive", "partition leaders that must first download missing records from the object store",
			SnapshotLogs, leadersBehindArchive, nil,
		},
		{"background-failing", "coordinators and background tasks that are failing", SnapshotLogs, backgroundFailures, nil},
		{"memory-over-limit", "brokers whose memory usage stays above their limit", SnapshotLogs, memoryOverLimit, nil},
		{"dropped-early", "transactional ids and producer state that exceed their memory budget", SnapshotLogs, evictedEarly, nil},
		{"registry-full", "the schema registry has used at least 75% of its capacity", SnapshotLogs, registryFull, nil},
		{"retention-held", "logs whose retention or compaction is blocked", SnapshotLogs | SnapshotTopics, cleanupBlocked, nil},
		{"hanging-transaction", "open transactions that no coordinator will complete", SnapshotTransactions, hangingTxns, hangingRecheckDelay},
		{"policy-unknown", "imported or mirrored topics whose cleanup policy is unknown", SnapshotLogs, unknownPolicies, nil},
		{
			"retention-raised", "topics whose retention was extended by a restore and has not been reset",
			SnapshotLogs, raisedRetention, nil,
		},
		{"data-outside-volume", "data that will be lost when the broker's container is removed", SnapshotLogs, outsideVolume, nil},
		{
			"setting-outdated", "settings that still behave as they did in an older version of Karst",
			SnapshotLogs, settingsOutdated, nil,
		},
		{"leaderless", "partitions without a leader", SnapshotTopics, leaderless, nil},
		{
			"under-min-isr", "partitions below min.insync.replicas, which reject writes with acks=all", SnapshotTopics, underMinISR,
			nil,
		},
		{"under-replicated", "replicas that stay out of sync", SnapshotTopics, underReplicated, isrRecheckDelay},
		{
			"requests-failing", "requests that have been failing for at least a minute because of a cluster problem",
			0, requestsFailing, nil,
		},
		{
			"clients-refused", "requests that have been rejected for at least a minute due to a client error or a limit",
			0, clientsRejected, nil,
		},
		{
			"connections-refused", "connections or authentication attempts that have been rejected for at least a minute",
			0, connectionsRejected, nil,
		},
		{requestsDeniedID, "authorization failures of authenticated users in the last hour", 0, requestsDenied, nil},
		{"unbalanced", "brokers that hold much less than their share of the data or replicas", SnapshotBalance, unbalanced, nil},
		{"balance-paused", "automatic balancing (karst.balance=auto) is needed but paused", SnapshotBalance, balancePaused, nil},
		{"single-replica", "topics with a single replica, which one disk failure would destroy", SnapshotTopics, singleReplica, nil},
		{"two-replicas", "topics with only two replicas", SnapshotTopics, twoReplicas, nil},
		{
			lowMinISRID, "topics with min.insync.replicas=1, where an acks=all write may reach only one replica",
			SnapshotTopics, lowMinISR, nil,
		},
		{"rack-shared", "partitions with too many replicas in one rack", SnapshotTopics, rackShared, nil},
		{"rack-holds-quorum", "a rack whose failure would leave the cluster without a controller", 0, rackHoldsQuorum, nil},
		{"too-few-brokers", "topics with more replicas than there are brokers", SnapshotTopics, tooFewBrokers, nil},
		{"no-slack", "topics where one broker failure blocks writes with acks=all", SnapshotTopics, minISRAtReplicaCount, nil},
		{
			"unclean-elections", "topics that allow unclean leader election, which can lose acknowledged records",
			SnapshotTopics, uncleanElections, nil,
		},
		{"group-trouble", "groups that are blocked, stalled, falling behind or losing records", SnapshotGroups, groupProblems, nil},
		{
			groupStoppedID, "groups whose consumers have stopped while new records arrive",
			SnapshotGroups, groupsWithDiagnosis(groupStoppedID), nil,
		},
		{
			groupLostID, "groups that missed records because the records were deleted before being consumed",
			SnapshotGroups, groupsWithDiagnosis(groupLostID), nil,
		},
		{
			offsetsExpiringID, "groups that still have records to consume, but whose committed offsets expire soon",
			SnapshotGroups, groupsWithDiagnosis(offsetsExpiringID), nil,
		},
		{
			recordsDiscardedID, "records discarded by a share group without being written to a dead-letter topic",
			SnapshotGroups, groupsWithDiagnosis(recordsDiscardedID), nil,
		},
		{
			deadLettersUnusableID, "share groups whose dead-letter topic is unusable", SnapshotGroups,
			groupsWithDiagnosis(deadLettersUnusableID), nil,
		},
		{
			recordsFailingID, "share groups that send all their records to the dead-letter topic", SnapshotGroups,
			groupsWithDiagnosis(recordsFailingID), nil,
		},
		{
			"groups-left-out", "groups whose lag is not monitored because the cluster has too many groups",
			SnapshotGroups, groupsLeftOut, nil,
		},
	}, MirrorChecks(), ArchiveChecks(), securityChecks(), []Check{
		{"not-checked", "checks that could not be completed, and why", 0, func(*Snapshot) []Finding { return nil }, nil},
	})
}

// RunChecks runs the checks and returns their findings, the most urgent first. If a check needs a
// part that is missing from the snapshot, a finding with the id FindingIDNotChecked reports that.
func RunChecks(s *Snapshot, checks []Check) []Finding {
	found, _ := s.runChecks(checks, s.ungatheredGaps(checks))
	return found
}

// QuickCheck returns the findings that the brokers' own descriptions show, without any optional
// part of a Snapshot. Most checks need more input, so an empty result does not mean that the
// cluster is healthy.
func QuickCheck(c Cluster, now time.Time) []Finding {
	found, _ := (&Snapshot{Cluster: c, Taken: now}).runChecks(Checks(), nil)
	return found
}

// runChecks implements RunChecks. It also returns the ids of the checks whose input a failure has
// left incomplete.
func (s *Snapshot) runChecks(checks []Check, more []MissingInput) (found []Finding, unchecked map[string]bool) {
	gaps, unchecked := slices.Concat(s.Gaps, more), map[string]bool{}
	for _, c := range checks {
		unchecked[c.ID] = s.hasIncompleteInput(gaps, c)
		for _, f := range c.run(s) {
			f.ID = cmp.Or(f.ID, c.ID) // the finding about a gap has its own id
			if f.ID == FindingIDNotChecked && f.Severity != Info {
				unchecked[c.ID] = true
			}
			if f.Topic == kctlmsg.HiddenName {
				f = c.forHiddenTopic(f)
			}
			found = append(found, f)
		}
	}
	s.addNamesOfGroups(found)
	found = append(withoutSuperseded(found), s.gapFindings(gaps)...)
	s.attributeToCertificates(found)
	SortFindings(found)
	found = groupUnderKnownCauses(groupUnderFullDisks(s.groupUnderCauses(found)))
	s.MarkAcceptedFindings(found)
	return found, unchecked
}

// forHiddenTopic rewrites a finding about a topic that the user may not describe. For such a topic,
// the broker reports only the kind of problem. The check's own texts would show zeros for the
// partition and the offsets, and advise commands for a topic without a name.
func (c Check) forHiddenTopic(f Finding) Finding {
	what, permissions := "describe", "Describe"
	if c.Needs&SnapshotTransactions != 0 { // a Deny ACL for Read also hides transactions
		what, permissions = "describe or read", "Describe and Read"
	}
	f.Topic, f.Subject = "", theCluster
	f.Evidence = c.summary() + ", in a topic that you are not authorized to " + what
	f.Fix = "ask a user with " + permissions + " permission on all topics to run `kctl doctor`"
	return f
}

// SortFindings puts a missing controller first, then faulty brokers and links with their effects,
// and then the other findings by severity. The sort is stable.
func SortFindings(found []Finding) {
	order := []Severity{Critical, Warning, Info}
	worst := map[string]int{} // by id
	for _, f := range found {
		if i, ok := worst[f.ID]; f.ID != "" && (!ok || slices.Index(order, f.Severity) < i) {
			worst[f.ID] = slices.Index(order, f.Severity)
		}
	}
	rank := func(f Finding) int {
		if f.ID == noControllerID || f.Cause == noControllerID {
			return -2
		}
		if severity, ok := worst[f.Cause]; ok { // effects stay below the finding that explains them
			return severity
		}
		if f.root || f.Cause != "" {
			return -1
		}
		return slices.Index(order, f.Severity)
	}
	slices.SortStableFunc(found, func(a, b Finding) int { return cmp.Compare(rank(a), rank(b)) })
}

// MostSevere returns the first critical finding, or else the first warning that is not accepted.
func MostSevere(found []Finding) (_ Finding, ok bool) {
	for _, severity := range []Severity{Critical, Warning} {
		if i := slices.IndexFunc(found, func(f Finding) bool { return f.Severity == severity && !f.Accepted }); i >= 0 {
			return found[i], true
		}
	}
	return Finding{}, false
}

// RequiredSnapshotParts returns the snapshot parts that the finding's check needs.
func (f Finding) RequiredSnapshotParts() SnapshotParts { return checksByID()[f.ID].Needs }

// UnhealthyFindings returns the findings that make a cluster unhealthy: a broker, a disk or a
// replica is not working. Rolling restarts wait until these are resolved, so risks that need an
// operator's decision are not included. A slow broker or a bad link is included only if it causes
// one of these findings.
func UnhealthyFindings(c Cluster) []Finding {
	found := QuickCheck(c, time.Time{})
	var causes []int32
	for _, f := range found {
		if f.unhealthy {
			causes = append(causes, f.brokers...)
		}
	}
	return slices.DeleteFunc(found, func(f Finding) bool {
		return !f.unhealthy && (!f.root || !slices.Contains(causes, f.brokers[0]))
	})
}

const theCluster = "the cluster"

// FindingSubjectForBroker returns "broker N", with which the subject of a finding about a broker
// begins.
func FindingSubjectForBroker(id int32) string { return fmt.Sprint("broker ", id) }
