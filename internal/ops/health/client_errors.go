package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// These checks start from the errors that clients receive, so they also find problems whose cause
// no other check detects. Package protocol/errorstats decides which errors have persisted, and whether
// the cluster or the client is at fault.

const requestsFailingID, clientsRejectedID, connectionsRejectedID = "requests-failing", "clients-refused",
	"connections-refused"

// maxNamedErrors is how many kinds of errors, and how many clients of each kind, one finding names.
const maxNamedErrors = 4

// mergedStreak is a streak of one kind of client error, merged across the brokers that report it.
type mergedStreak struct {
	kctlmsg.ErrorStreak
	brokers []int32
}

func requestsFailing(s *Snapshot) []Finding { return s.clientErrorFindings(requestsFailingID) }

func clientsRejected(s *Snapshot) []Finding { return s.clientErrorFindings(clientsRejectedID) }

func connectionsRejected(s *Snapshot) []Finding { return s.clientErrorFindings(connectionsRejectedID) }

// clientErrorFindings returns the findings with an id: one for each incident.
func (s *Snapshot) clientErrorFindings(id string) (out []Finding) {
	byKey := map[string][]mergedStreak{}
	for _, m := range s.RegisteredBrokers() {
		for _, r := range cmp.Or(m.Node.Refusals, &kctlmsg.ClientErrors{}).Lasting {
			if f := findingForStreak(r); f.ID == id {
				byKey[f.IncidentKey()] = mergeStreak(byKey[f.IncidentKey()], m.ID, r)
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		out = append(out, clientErrorFinding(byKey[key]))
	}
	return out
}

// pendingErrorKeys returns the incident keys of the findings that recent client errors will become
// if they persist.
func (s *Snapshot) pendingErrorKeys() map[string]bool {
	keys := map[string]bool{}
	for _, n := range s.Nodes {
		for _, r := range cmp.Or(n.Refusals, &kctlmsg.ClientErrors{}).Begun {
			keys[findingForStreak(r).IncidentKey()] = true
		}
	}
	return keys
}

const newConnections = "new connections"

// findingForStreak returns the finding to which an error streak belongs, without its texts. Each
// error and each user has a separate finding, so that an abandoned client that keeps failing does
// not hide another client's outage. The exception is a failure of the cluster, which affects all
// users, and with varying errors.
func findingForStreak(r kctlmsg.ErrorStreak) Finding {
	f, user := Finding{ID: clientsRejectedID, Kind: r.Error}, streakUser(r)
	if r.Handshake {
		f.Kind = "TLS handshake"
	}
	switch {
	case r.BeforeLogin:
		f.ID, f.Subject = connectionsRejectedID, newConnections
		if user != "" {
			f.Subject += " of " + user
		}
		return f
	case r.Fencing && r.TxnID != "":
		return Finding{ID: f.ID, Subject: "transactional id " + displayName(r.TxnID)}
	case r.Various || r.Group == "" && r.Topic == "":
		f.Subject = r.Request + " requests"
	case r.Group != "":
		f.Subject, f.Group = "group "+displayName(r.Group), r.Group
	default:
		f.Subject, f.Topic = displayName(r.Topic), r.Topic
	}
	if r.ByCluster {
		f.ID, f.Kind = requestsFailingID, ""
	} else if user != "" {
		f.Kind += " for " + user
	}
	return f
}

// streakUser returns the principal that all errors of a streak have in common, or "".
func streakUser(r kctlmsg.ErrorStreak) string {
	if r.Various || len(r.Clients) == 0 {
		return ""
	}
	return r.Clients[0].User
}

func mergeStreak(kinds []mergedStreak, broker int32, r kctlmsg.ErrorStreak) []mergedStreak {
	i := slices.IndexFunc(kinds, func(k mergedStreak) bool {
		return k.Request == r.Request && k.Error == r.Error && k.Hidden == r.Hidden &&
			(r.Error != "LOGIN_FAILED" || k.Reason == r.Reason) // it has many causes
	})
	if i < 0 {
		r.Clients = slices.Clone(r.Clients)
		return append(kinds, mergedStreak{r, []int32{broker}})
	}
	k := &kinds[i]
	k.Count, k.ForMs, k.AgoMs = k.Count+r.Count, max(k.ForMs, r.ForMs), min(k.AgoMs, r.AgoMs)
	k.Current, k.brokers = k.Current || r.Current, slices.Compact(append(k.brokers, broker))
	for _, c := range r.Clients {
		if !slices.Contains(k.Clients, c) {
			k.Clients = append(k.Clients, c)
		}
	}
	return kinds
}

func clientErrorFinding(kinds []mergedStreak) Finding {
	f := findingForStreak(kinds[0].ErrorStreak)
	f.Severity, f.ownFix = Warning, true
	var evidence, fixes []string
	for i, k := range kinds {
		f.For = max(f.For, time.Duration(k.ForMs)*time.Millisecond)
		if k.Current {
			f.RecurrenceGap = max(f.RecurrenceGap, time.Duration(max(k.ForMs/max(1, k.Count), k.AgoMs))*time.Millisecond)
		}
		if k.ByCluster {
			f.Severity, f.unhealthy = Critical, f.unhealthy || k.Current
		}
		if i < maxNamedErrors {
			evidence, fixes = append(evidence, k.evidenceText(f)), append(fixes, clientErrorAdvice(k))
			f.Names = append(f.Names, k.names()...)
		}
	}
	f.errorStreaks = kinds
	f.Evidence = strings.Join(evidence, "; ") + andMore(len(kinds)-maxNamedErrors+1, "error")
	f.Fix = strings.Join(slices.Compact(fixes), "; ")
	return f
}

func (k mergedStreak) names() []Resource {
	if k.RequiresDescribeConfigs() && !k.Hidden {
		return []Resource{clusterResource(true)}
	}
	return slices.DeleteFunc([]Resource{
		{Type: acl.Topic, Name: k.Topic}, {Type: acl.Group, Name: k.Group}, {Type: acl.TransactionalID, Name: k.TxnID},
	}, func(r Resource) bool { return r.Name == "" })
}

// evidenceText describes which requests were rejected, from which clients, and why. It omits the
// name that the finding's subject already has.
func (k mergedStreak) evidenceText(of Finding) string {
	what := k.Request + " request"
	if k.BeforeLogin {
		what = "connection"
	}
	period := millisText(k.ForMs)
	if !k.Current {
		period += ", the last one " + millisText(k.AgoMs) + " ago,"
	}
	text := fmt.Sprintf("%s rejected %s in %s with %s", FormatBrokerIDs(k.brokers), humanize.Count(k.Count, what),
		period, k.Error)
	if k.Hidden {
		return text
	}
	var clients, names []string
	for _, c := range k.Clients[:min(len(k.Clients), maxNamedErrors)] {
		clients = append(clients, clientText(c))
	}
	text += " (" + strings.TrimSuffix(k.Reason, ".") + "), most recently from " + listText(clients)
	for _, n := range []struct{ kind, name, inSubject string }{
		{"group ", k.Group, of.Group}, {"topic ", k.Topic, of.Topic}, {"transactional id ", k.TxnID, ""}, {"", k.Name, ""},
	} {
		if n.name != n.inSubject {
			names = append(names, n.kind+displayName(n.name))
		}
	}
	if len(names) > 0 {
		text += ", for " + listText(names)
	}
	return text
}

// RedactClientDetails removes the error details and the clients from a finding about rejected
// requests or connections.
func RedactClientDetails(f Finding) Finding {
	if f.ID == requestsFailingID || f.ID == clientsRejectedID || f.ID == connectionsRejectedID {
		f.Evidence, _, _ = strings.Cut(f.Evidence, " (")
		f.Kind, f.Fix = "", "run `kctl doctor` to see the affected clients and the fix"
	}
	if f.ID == connectionsRejectedID {
		f.Subject = newConnections
	}
	return f
}

func clientText(c kctlmsg.Client) string {
	if c.ClientID == "" && c.User == "" && c.Host == "" {
		return "an unidentified client"
	}
	text := "a client"
	if c.ClientID != "" {
		text = "client " + strconv.Quote(c.ClientID)
	}
	if c.User != "" {
		if c.ClientID == "" {
			text += " identified"
		}
		text += " as " + displayName(c.User)
	}
	if c.Host != "" {
		text += " at " + c.Host
	}
	return text
}

func clientErrorAdvice(k mergedStreak) string {
	switch e := k.Error; {
	case k.Hidden:
		return "to see the details, run `kctl doctor` as a user with Describe permission on all topics, groups and " +
			"transactional ids, and DescribeConfigs on the cluster"
	case e == "NO_FILE_DESCRIPTORS":
		return "fix any client that leaks connections, or increase the broker's open file limit and restart the broker"
	case k.ByCluster:
		return "fix the cause shown after the error code; the broker logs may have more details"
	case e == "TOO_MANY_LOGINS":
		return "reduce the number of connections that the client opens at the same time. If the client should not " +
			"be connecting at all, block its access to the port"
	case e == "CONNECTION_LIMIT":
		return "reduce the number of connections that the client opens, or increase the broker's connection limit"
	case k.Handshake:
		return "check that the broker and the client each trust the other's CA, and that both certificates are " +
			"valid. If the client should not be connecting at all, block its access to the port"
	case e == "LOGIN_FAILED" || e == "HTTP_401":
		return "correct the client's credentials and security settings. If the client should not be connecting " +
			"at all, block its access to the port"
	case strings.HasSuffix(e, "_AUTHORIZATION_FAILED"):
		return "stop the client or, " + k.grantAdvice()
	case k.Fencing:
		return "give each running instance of the producer its own transactional.id. If there is only one instance, " +
			"its transactions are timing out: shorten them, or increase the producer's transaction.timeout.ms"
	case e == "INCONSISTENT_GROUP_PROTOCOL" || e == "UNSUPPORTED_ASSIGNOR":
		return "configure all members of the group with a common partition.assignment.strategy, or with a " +
			"group.remote.assignor that the brokers support. If the rejected client is a different kind of " +
			"application from the other members, give it its own group.id"
	case e == "INVALID_RECORD" && k.Request == "PushTelemetry":
		return "upgrade the client library, or set enable.metrics.push=false in the client to stop it sending metrics"
	case e == "INVALID_RECORD":
		return "change the producer to send valid records: a compacted topic requires a key, and a topic with schema " +
			"validation requires a registered schema"
	case e == "HTTP_409" && k.Request == "Registry":
		return "make the schema compatible with the subject's earlier versions, for example with defaults for new " +
			"fields, or change the subject's compatibility level (docs/schemas.md)"
	case k.Group != "" && k.Request != "JoinGroup" && k.Cause.Is(kctlmsg.CauseBatchTooLarge, k.Reason):
		return "the group's state exceeds the maximum batch size; " + raiseBatchLimit(metadata.OffsetsTopic)
	case e == "MESSAGE_TOO_LARGE" && k.Topic != "":
		return "configure the client to send smaller batches, or " + raiseBatchLimit(k.Topic)
	case e == "UNKNOWN_TOPIC_OR_PARTITION":
		return "create the topic or partition, or correct the client's configuration"
	case e == "NOT_LEADER_OR_FOLLOWER" || e == "NOT_COORDINATOR":
		return "the client keeps sending requests to the wrong broker. Check that each advertised address routes to " +
			"the broker that advertises it, or restart the client"
	}
	return "fix the client, or change the setting that causes its requests to be rejected"
}

func raiseBatchLimit(topic string) string {
	return "increase the limit with " + humanize.Command("`kctl config set topic %s max.message.bytes=BYTES`", topic)
}

// knownCauses lists the ids of the findings that can explain the errors, the most specific first.
func (k mergedStreak) knownCauses() []string {
	if !k.ByCluster && !k.BeforeLogin && !strings.HasPrefix(k.Error, "NOT_") {
		return nil
	}
	switch k.Error {
	case "CORRUPT_MESSAGE":
		return []string{"log-damaged", "readers-stuck"}
	case "KAFKA_STORAGE_ERROR", "NOT_LEADER_OR_FOLLOWER": // old clients get the second for the first
		return []string{
			"dir-full", "dir-offline", "dir-stalled", "log-damaged", "archive-lost", "readers-stuck", "log-unopened",
			"replicas-offline", "leader-behind-archive", "background-failing", leaderlessID, "leader-cut-off", noControllerID,
		}
	case "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS_AFTER_APPEND", "REQUEST_TIMED_OUT", "LEADER_NOT_AVAILABLE",
		"OFFSET_NOT_AVAILABLE", "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS", "NOT_COORDINATOR",
		"NOT_CONTROLLER", "CONNECTION_CLOSED", "HTTP_500", "HTTP_503", "HTTP_504":
		return []string{
			noControllerID, "under-min-isr", leaderlessID, "leader-cut-off", "metadata-stalled", "dir-full", "dir-offline",
			"dir-stalled", "background-failing", "broker-impaired", "link-impaired",
		}
	case "LOGIN_FAILED":
		return []string{"certificate-expired", "certificate-invalid"}
	}
	return nil
}

// MayBeCausedBy reports whether the finding is about client errors that a past finding would all
// have explained. Such errors can continue briefly after their cause has ended.
func (f Finding) MayBeCausedBy(past Finding) bool {
	unexplained := func(k mergedStreak) bool { return !slices.Contains(k.knownCauses(), past.ID) }
	return len(f.errorStreaks) > 0 && !slices.ContainsFunc(f.errorStreaks, unexplained)
}

// causeAmong returns the index of the finding that explains the errors, or -1.
func (k mergedStreak) causeAmong(found []Finding, byID map[string][]int) int {
	for _, id := range k.knownCauses() {
		for _, i := range byID[id] {
			f := found[i]
			broker, ofBroker := f.Broker()
			switch {
			case f.Severity != Critical && !f.unhealthy:
			case ofBroker && !f.root && !slices.Contains(k.brokers, broker):
			case f.Topic == "" || f.Topic == k.Topic || k.Hidden || k.Topic == "" && strings.HasPrefix(f.Topic, "_"),
				k.Group != "" && metadata.IsInternal(f.Topic):
				return i
			}
		}
	}
	return -1
}

// groupUnderKnownCauses moves each finding about client errors below the finding that explains
// them. It remains a root cause as long as any of its errors is unexplained.
func groupUnderKnownCauses(found []Finding) []Finding {
	byID, below := map[string][]int{}, map[int][]Finding{}
	for i, f := range found {
		byID[f.ID] = append(byID[f.ID], i)
	}
	moved := map[int]bool{}
	for i, f := range found {
		if len(f.errorStreaks) == 0 ||
			slices.ContainsFunc(f.errorStreaks, func(k mergedStreak) bool { return k.causeAmong(found, byID) < 0 }) {
			continue
		}
		at := f.errorStreaks[0].causeAmong(found, byID)
		cause := found[at]
		f.Cause, f.Fix, f.ownFix = cmp.Or(cause.Cause, cause.ID), "resolve the "+cause.ID+" finding", false
		f.brokers = cause.brokers
		if cause.root {
			f.Cause = causeText(cause.brokers[:1])
		}
		below[at], moved[i] = append(below[at], f), true
	}
	var out []Finding
	for i, f := range found {
		if !moved[i] {
			out = append(append(out, f), below[i]...)
		}
	}
	return out
}
