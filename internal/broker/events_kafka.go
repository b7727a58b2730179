package broker

import (
	"cmp"
	"fmt"
	"iter"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func addKafkaEventBuilders(all map[int16]eventBuilder) {
	registerKafka(all, removeMembersEvents)
	registerKafka(all, createTopicsEvents)
	registerKafka(all, deleteTopicsEvents)
	registerKafka(all, deleteRecordsEvents)
	registerKafka(all, fenceProducerEvents)
	registerKafka(all, txnMarkerEvents)
	registerKafka(all, createACLsEvents)
	registerKafka(all, deleteACLsEvents)
	registerKafka(all, alterConfigsEvents)
	registerKafka(all, alterLogDirsEvents)
	registerKafka(all, createPartitionsEvents)
	registerKafka(all, createTokenEvents)
	registerKafka(all, renewTokenEvents)
	registerKafka(all, expireTokenEvents)
	registerKafka(all, deleteGroupsEvents)
	registerKafka(all, electLeadersEvents)
	registerKafka(all, incrementalAlterEvents)
	registerKafka(all, reassignmentEvents)
	registerKafka(all, deleteOffsetsEvents)
	registerKafka(all, alterQuotasEvents)
	registerKafka(all, alterUsersEvents)
	registerKafka(all, unregisterEvents)
	registerKafka(all, alterShareOffsetsEvents)
	registerKafka(all, deleteShareOffsetsEvents)
}

func registerKafka[Q kmsg.Request, A kmsg.Response](all map[int16]eventBuilder, describe func(*eventList, Q, A)) {
	var zero Q
	all[zero.Key()] = func(l *eventList, q kmsg.Request, a kmsg.Response) { describe(l, q.(Q), a.(A)) }
}

// pairEntries pairs the entries of a request with those of a response that keeps their order.
func pairEntries[Q, A any](asked []Q, results []A) iter.Seq2[Q, A] {
	return func(yield func(Q, A) bool) {
		for i := range min(len(asked), len(results)) {
			if !yield(asked[i], results[i]) {
				return
			}
		}
	}
}

func createTopicsEvents(l *eventList, q *kmsg.CreateTopicsRequest, a *kmsg.CreateTopicsResponse) {
	if q.ValidateOnly {
		return
	}
	asked := map[string]*kmsg.CreateTopicsRequestTopic{}
	for i, t := range q.Topics {
		asked[t.Topic] = &q.Topics[i]
	}
	for _, t := range a.Topics {
		if in := asked[t.Topic]; in != nil {
			details := settingsOfNewTopic(in)
			if n := max(t.ReplicationFactor, in.ReplicationFactor); n > 0 {
				details = fmt.Sprint(", replication factor ", n, details)
			}
			if n := max(t.NumPartitions, in.NumPartitions); n > 0 {
				details = humanize.Count(int(n), "partition") + details
			}
			e := topicEvent("topic-created", t.Topic, "was created")
			e.Setting = len(in.Configs) > 0
			l.add(t.ErrorCode, e, strings.TrimPrefix(details, ", "))
		}
	}
}

func deleteTopicsEvents(l *eventList, _ *kmsg.DeleteTopicsRequest, a *kmsg.DeleteTopicsResponse) {
	for _, t := range a.Topics {
		l.add(t.ErrorCode, topicEvent("topic-deleted", orEmpty(t.Topic), "was deleted"), "")
	}
}

func createPartitionsEvents(l *eventList, q *kmsg.CreatePartitionsRequest, a *kmsg.CreatePartitionsResponse) {
	if q.ValidateOnly {
		return
	}
	counts := map[string]int32{}
	for _, t := range q.Topics {
		counts[t.Topic] = t.Count
	}
	for _, t := range a.Topics {
		l.add(t.ErrorCode, topicEvent("topic-grown", t.Topic, fmt.Sprintf("grew to %d partitions", counts[t.Topic])), "")
	}
}

func deleteRecordsEvents(l *eventList, q *kmsg.DeleteRecordsRequest, a *kmsg.DeleteRecordsResponse) {
	for asked, t := range pairEntries(q.Topics, a.Topics) {
		if controller.IsPurgedByStreams(t.Topic) && !isAdminTool(l.call) {
			continue
		}
		for in, p := range pairEntries(asked.Partitions, t.Partitions) {
			end := fmt.Sprint("offset ", in.Offset)
			if in.Offset < 0 && p.ErrorCode == codeNone {
				end = fmt.Sprint("offset ", p.LowWatermark)
			} else if in.Offset < 0 {
				end = "its end"
			}
			l.add(p.ErrorCode, topicEvent("topic-trimmed", t.Topic, "was trimmed"),
				fmt.Sprintf("partition %d before %s", p.Partition, end))
		}
	}
}

func alterConfigsEvents(l *eventList, q *kmsg.AlterConfigsRequest, a *kmsg.AlterConfigsResponse) {
	if q.ValidateOnly {
		return
	}
	for change, r := range pairEntries(configReplacements(q), a.Resources) {
		l.addSettings(r.ErrorCode, change, "had all its settings replaced")
	}
}

func incrementalAlterEvents(l *eventList, q *kmsg.IncrementalAlterConfigsRequest, a *kmsg.IncrementalAlterConfigsResponse) {
	for change, r := range pairEntries(configAlterations(q), a.Resources) {
		if !q.ValidateOnly && len(change.Ops) > 0 {
			l.addSettings(r.ErrorCode, change, "got new settings")
		}
	}
}

func (l *eventList) addSettings(code int16, c controller.ConfigChange, what string) {
	const name = "config-changed"
	e := subjectEvent(name, theCluster, what)
	switch r := c.Resource; {
	case r.Type == metadata.ResourceTopic:
		e = topicEvent(name, r.Name, what)
	case r.Type == metadata.ResourceGroup:
		e = groupEvent(name, r.Name, "", what)
	case r.Type == metadata.ResourceClientMetrics:
		e = subjectEvent(name, "metrics subscription "+r.Name, what)
	case r.Name != "": // a broker's settings or loggers
		e = subjectEvent(name, "broker "+r.Name, what)
	}
	l.add(code, withSettings(e), auditedSettings(c.Resource.Type, c.Ops))
}

func electLeadersEvents(l *eventList, q *kmsg.ElectLeadersRequest, a *kmsg.ElectLeadersResponse) {
	what := "got its preferred leaders"
	if q.ElectionType == electUnclean {
		what = "had an unclean election"
	}
	for _, t := range a.Topics {
		for _, p := range t.Partitions {
			l.add(p.ErrorCode, topicEvent("election-held", t.Topic, what), fmt.Sprint("partition ", p.Partition))
		}
	}
}

func reassignmentEvents(l *eventList, q *kmsg.AlterPartitionAssignmentsRequest, a *kmsg.AlterPartitionAssignmentsResponse) {
	for asked, t := range pairEntries(q.Topics, a.Topics) {
		for in, p := range pairEntries(asked.Partitions, t.Partitions) {
			l.addReassignment(p.ErrorCode, t.Topic, p.Partition, in.Replicas)
		}
	}
}

func (l *eventList) addReassignment(code int16, topic string, partition int32, to []int32) {
	if to == nil {
		l.add(code, topicEvent("move-cancelled", topic, "had moves cancelled"), fmt.Sprint("partition ", partition))
		return
	}
	l.add(code, topicEvent("move-started", topic, "began to move"),
		fmt.Sprintf("partition %d to brokers %s", partition, humanize.IDs(to)))
}

func alterLogDirsEvents(l *eventList, q *kmsg.AlterReplicaLogDirsRequest, a *kmsg.AlterReplicaLogDirsResponse) {
	dirs := map[string][]string{} // for each topic, in the order of its partitions in the response
	for _, d := range q.Dirs {
		for _, t := range d.Topics {
			for range t.Partitions {
				dirs[t.Topic] = append(dirs[t.Topic], d.Dir)
			}
		}
	}
	for _, t := range a.Topics {
		for dir, p := range pairEntries(dirs[t.Topic], t.Partitions) {
			e := withResources(topicEvent("move-started", t.Topic, "began to move between log directories"),
				acl.Cluster, acl.ClusterResourceName)
			l.add(p.ErrorCode, e, fmt.Sprintf("partition %d to %.512s", p.Partition, dir))
		}
	}
}

func txnMarkerEvents(l *eventList, q *kmsg.WriteTxnMarkersRequest, a *kmsg.WriteTxnMarkersResponse) {
	for in, m := range pairEntries(q.Markers, a.Markers) {
		outcome := "aborted"
		if in.Committed {
			outcome = "committed"
		}
		for _, t := range m.Topics {
			for _, p := range t.Partitions {
				l.add(p.ErrorCode, topicEvent("transaction-"+outcome, t.Topic, "had a transaction "+outcome),
					fmt.Sprintf("producer %d in partition %d", m.ProducerID, p.Partition))
			}
		}
	}
}

// fenceProducerEvents records only requests from admin tools, because every transactional producer
// sends InitProducerId when it starts.
func fenceProducerEvents(l *eventList, q *kmsg.InitProducerIDRequest, a *kmsg.InitProducerIDResponse) {
	if q.TransactionalID != nil && q.ProducerID < 0 && a.ProducerEpoch > 0 && isAdminTool(l.call) {
		e := subjectEvent("transaction-fenced", "a transactional id", "had its producer fenced")
		l.add(a.ErrorCode, withResources(e, acl.TransactionalID, *q.TransactionalID), *q.TransactionalID)
	}
}

func unregisterEvents(l *eventList, q *kmsg.UnregisterBrokerRequest, a *kmsg.UnregisterBrokerResponse) {
	l.add(a.ErrorCode, brokerRemovedEvent(q.BrokerID), "")
}

func deleteGroupsEvents(l *eventList, _ *kmsg.DeleteGroupsRequest, a *kmsg.DeleteGroupsResponse) {
	for _, g := range a.Groups {
		l.add(g.ErrorCode, groupEvent("group-deleted", g.Group, "", "was deleted"), "")
	}
}

func removeMembersEvents(l *eventList, q *kmsg.LeaveGroupRequest, a *kmsg.LeaveGroupResponse) {
	for in, m := range pairEntries(q.Members, a.Members) {
		if isRemoval(q, in) {
			l.add(m.ErrorCode, groupEvent("group-members-removed", q.Group, "", "had members removed"),
				cmp.Or(orEmpty(in.InstanceID), in.MemberID))
		}
	}
}

func deleteOffsetsEvents(l *eventList, q *kmsg.OffsetDeleteRequest, a *kmsg.OffsetDeleteResponse) {
	const name, what = "group-offsets-deleted", "had offsets deleted"
	l.addIfTimedOut(a.ErrorCode, groupEvent(name, q.Group, "", what))
	for _, t := range a.Topics {
		e := groupEvent(name, q.Group, t.Topic, what)
		for _, p := range t.Partitions {
			l.add(p.ErrorCode, e, fmt.Sprint("partition ", p.Partition))
		}
	}
}

func alterShareOffsetsEvents(l *eventList, q *kmsg.AlterShareGroupOffsetsRequest, a *kmsg.AlterShareGroupOffsetsResponse) {
	const name, what = "group-reset", "got new offsets"
	l.addIfTimedOut(a.ErrorCode, groupEvent(name, q.GroupID, "", what))
	for asked, t := range pairEntries(q.Topics, a.Topics) {
		e := groupEvent(name, q.GroupID, t.Topic, what)
		for in, p := range pairEntries(asked.Partitions, t.Partitions) {
			l.add(p.ErrorCode, e, fmt.Sprintf("partition %d to %d", p.Partition, in.StartOffset))
		}
	}
}

func deleteShareOffsetsEvents(l *eventList, q *kmsg.DeleteShareGroupOffsetsRequest,
	a *kmsg.DeleteShareGroupOffsetsResponse,
) {
	const name, what = "group-offsets-deleted", "had offsets deleted"
	l.addIfTimedOut(a.ErrorCode, groupEvent(name, q.GroupID, "", what))
	for _, t := range a.Topics {
		l.add(t.ErrorCode, groupEvent(name, q.GroupID, t.Topic, what), "")
	}
}

func (l *eventList) addACL(code int16, e kctlmsg.Event, b acl.Binding) {
	if b.Name != acl.Wildcard && (b.Type == acl.Topic || b.Type == acl.Group || b.Type == acl.TransactionalID) {
		e = withResources(e, b.Type, b.Name)
	}
	l.add(code, e, b.String())
}

func createACLsEvents(l *eventList, q *kmsg.CreateACLsRequest, a *kmsg.CreateACLsResponse) {
	for in, r := range pairEntries(q.Creations, a.Results) {
		l.addACL(r.ErrorCode, withSettings(subjectEvent("acl-created", "ACLs", "were created")), bindingOf(&in))
	}
}

func deleteACLsEvents(l *eventList, _ *kmsg.DeleteACLsRequest, a *kmsg.DeleteACLsResponse) {
	e := withSettings(subjectEvent("acl-deleted", "ACLs", "were deleted"))
	for _, r := range a.Results {
		l.addIfTimedOut(r.ErrorCode, e)
		for _, m := range r.MatchingACLs {
			l.addACL(m.ErrorCode, e, bindingOf(&kmsg.CreateACLsRequestCreation{
				ResourceType: m.ResourceType, ResourceName: m.ResourceName, ResourcePatternType: m.ResourcePatternType,
				Principal: m.Principal, Host: m.Host, Operation: m.Operation, PermissionType: m.PermissionType,
			}))
		}
	}
}

func alterQuotasEvents(l *eventList, q *kmsg.AlterClientQuotasRequest, a *kmsg.AlterClientQuotasResponse) {
	if q.ValidateOnly {
		return
	}
	for in, r := range pairEntries(q.Entries, a.Entries) {
		var parts []quota.Part
		for _, p := range in.Entity {
			parts = append(parts, quota.Part{Type: p.Type, Name: p.Name})
		}
		e := subjectEvent("quota-changed", quota.FormatEntity(parts), "got new quotas")
		l.add(r.ErrorCode, withSettings(e), describeQuotaOps(in.Ops))
	}
}

func alterUsersEvents(l *eventList, q *kmsg.AlterUserSCRAMCredentialsRequest, a *kmsg.AlterUserSCRAMCredentialsResponse) {
	codes := map[string]int16{}
	for _, r := range a.Results {
		codes[r.User] = r.ErrorCode
	}
	add := func(name, user, what string, mechanism int8) {
		if code, ok := codes[user]; ok {
			l.add(code, withSettings(subjectEvent(name, "user "+user, what)), scram.Mechanism(mechanism).String())
		}
	}
	for _, u := range q.Upsertions {
		add("user-password-set", u.Name, "got a password", u.Mechanism)
	}
	for _, d := range q.Deletions {
		add("user-password-deleted", d.Name, "had a password deleted", d.Mechanism)
	}
}

func createTokenEvents(l *eventList, _ *kmsg.CreateDelegationTokenRequest, a *kmsg.CreateDelegationTokenResponse) {
	l.addToken(a.ErrorCode, "token-created", "was created for "+a.PrincipalType+":"+a.PrincipalName, a.ExpiryTimestamp)
}

func renewTokenEvents(l *eventList, _ *kmsg.RenewDelegationTokenRequest, a *kmsg.RenewDelegationTokenResponse) {
	l.addToken(a.ErrorCode, "token-renewed", "was renewed", a.ExpiryTimestamp)
}

func expireTokenEvents(l *eventList, _ *kmsg.ExpireDelegationTokenRequest, a *kmsg.ExpireDelegationTokenResponse) {
	l.addToken(a.ErrorCode, "token-expired", "was set to expire", a.ExpiryTimestamp)
}

func (l *eventList) addToken(code int16, name, what string, expires int64) {
	details := ""
	if expires > 0 {
		details = "valid until " + humanize.Timestamp(expires)
	}
	l.add(code, withSettings(subjectEvent(name, "a delegation token", what)), details)
}
