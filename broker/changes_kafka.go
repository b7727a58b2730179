package broker

import (
	"cmp"
	"fmt"
	"iter"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
	"github.com/karstlog/karst/security/quota"
	"github.com/karstlog/karst/security/scram"
)

func addKafkaDescribers(all map[int16]describer) {
	describeKafka(all, removedMembers)
	describeKafka(all, createdTopics)
	describeKafka(all, deletedTopics)
	describeKafka(all, deletedRecords)
	describeKafka(all, fencedProducers)
	describeKafka(all, wroteMarkers)
	describeKafka(all, createdACLs)
	describeKafka(all, deletedACLs)
	describeKafka(all, replacedConfigs)
	describeKafka(all, movedLogs)
	describeKafka(all, createdPartitions)
	describeKafka(all, createdToken)
	describeKafka(all, renewedToken)
	describeKafka(all, expiredToken)
	describeKafka(all, deletedGroups)
	describeKafka(all, electedLeaders)
	describeKafka(all, alteredConfigs)
	describeKafka(all, reassigned)
	describeKafka(all, deletedOffsets)
	describeKafka(all, alteredQuotas)
	describeKafka(all, alteredUsers)
	describeKafka(all, unregistered)
	describeKafka(all, alteredShareOffsets)
	describeKafka(all, deletedShareOffsets)
}

func describeKafka[Q kmsg.Request, A kmsg.Response](all map[int16]describer, describe func(*changeList, Q, A)) {
	var zero Q
	all[zero.Key()] = func(l *changeList, q kmsg.Request, a kmsg.Response) { describe(l, q.(Q), a.(A)) }
}

// inOrder pairs the entries of a request with those of a response that keeps their order.
func inOrder[Q, A any](asked []Q, answered []A) iter.Seq2[Q, A] {
	return func(yield func(Q, A) bool) {
		for i := range min(len(asked), len(answered)) {
			if !yield(asked[i], answered[i]) {
				return
			}
		}
	}
}

func createdTopics(l *changeList, q *kmsg.CreateTopicsRequest, a *kmsg.CreateTopicsResponse) {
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
			e := ofTopic("topic-created", t.Topic, "was created")
			e.Setting = len(in.Configs) > 0
			l.add(t.ErrorCode, e, strings.TrimPrefix(details, ", "))
		}
	}
}

func deletedTopics(l *changeList, _ *kmsg.DeleteTopicsRequest, a *kmsg.DeleteTopicsResponse) {
	for _, t := range a.Topics {
		l.add(t.ErrorCode, ofTopic("topic-deleted", orEmpty(t.Topic), "was deleted"), "")
	}
}

func createdPartitions(l *changeList, q *kmsg.CreatePartitionsRequest, a *kmsg.CreatePartitionsResponse) {
	if q.ValidateOnly {
		return
	}
	counts := map[string]int32{}
	for _, t := range q.Topics {
		counts[t.Topic] = t.Count
	}
	for _, t := range a.Topics {
		l.add(t.ErrorCode, ofTopic("topic-grown", t.Topic, fmt.Sprintf("grew to %d partitions", counts[t.Topic])), "")
	}
}

func deletedRecords(l *changeList, q *kmsg.DeleteRecordsRequest, a *kmsg.DeleteRecordsResponse) {
	for asked, t := range inOrder(q.Topics, a.Topics) {
		if controller.IsPurgedByStreams(t.Topic) && !isAdminTool(l.call) {
			continue
		}
		for in, p := range inOrder(asked.Partitions, t.Partitions) {
			end := fmt.Sprint("offset ", in.Offset)
			if in.Offset < 0 && p.ErrorCode == codeNone {
				end = fmt.Sprint("offset ", p.LowWatermark)
			} else if in.Offset < 0 {
				end = "its end"
			}
			l.add(p.ErrorCode, ofTopic("topic-trimmed", t.Topic, "was trimmed"),
				fmt.Sprintf("partition %d before %s", p.Partition, end))
		}
	}
}

func replacedConfigs(l *changeList, q *kmsg.AlterConfigsRequest, a *kmsg.AlterConfigsResponse) {
	if q.ValidateOnly {
		return
	}
	for change, r := range inOrder(configReplacements(q), a.Resources) {
		l.addSettings(r.ErrorCode, change, "had all its settings replaced")
	}
}

func alteredConfigs(l *changeList, q *kmsg.IncrementalAlterConfigsRequest, a *kmsg.IncrementalAlterConfigsResponse) {
	for change, r := range inOrder(configAlterations(q), a.Resources) {
		if !q.ValidateOnly && len(change.Ops) > 0 {
			l.addSettings(r.ErrorCode, change, "got new settings")
		}
	}
}

func (l *changeList) addSettings(code int16, c controller.ConfigChange, what string) {
	const name = "config-changed"
	e := ofSubject(name, theCluster, what)
	switch r := c.Resource; {
	case r.Type == metadata.ResourceTopic:
		e = ofTopic(name, r.Name, what)
	case r.Type == metadata.ResourceGroup:
		e = ofGroup(name, r.Name, "", what)
	case r.Type == metadata.ResourceClientMetrics:
		e = ofSubject(name, "metrics subscription "+r.Name, what)
	case r.Name != "": // its settings or its loggers
		e = ofSubject(name, "broker "+r.Name, what)
	}
	l.add(code, withSettings(e), auditedSettings(c.Resource.Type, c.Ops))
}

func electedLeaders(l *changeList, q *kmsg.ElectLeadersRequest, a *kmsg.ElectLeadersResponse) {
	what := "got its preferred leaders"
	if q.ElectionType == electUnclean {
		what = "had an unclean election"
	}
	for _, t := range a.Topics {
		for _, p := range t.Partitions {
			l.add(p.ErrorCode, ofTopic("election-held", t.Topic, what), fmt.Sprint("partition ", p.Partition))
		}
	}
}

func reassigned(l *changeList, q *kmsg.AlterPartitionAssignmentsRequest, a *kmsg.AlterPartitionAssignmentsResponse) {
	for asked, t := range inOrder(q.Topics, a.Topics) {
		for in, p := range inOrder(asked.Partitions, t.Partitions) {
			l.addMove(p.ErrorCode, t.Topic, p.Partition, in.Replicas)
		}
	}
}

func (l *changeList) addMove(code int16, topic string, partition int32, to []int32) {
	if to == nil {
		l.add(code, ofTopic("move-cancelled", topic, "had moves cancelled"), fmt.Sprint("partition ", partition))
		return
	}
	l.add(code, ofTopic("move-started", topic, "began to move"),
		fmt.Sprintf("partition %d to brokers %s", partition, humanize.IDs(to)))
}

func movedLogs(l *changeList, q *kmsg.AlterReplicaLogDirsRequest, a *kmsg.AlterReplicaLogDirsResponse) {
	dirs := map[string][]string{} // for each topic, in the order of its partitions in the response
	for _, d := range q.Dirs {
		for _, t := range d.Topics {
			for range t.Partitions {
				dirs[t.Topic] = append(dirs[t.Topic], d.Dir)
			}
		}
	}
	for _, t := range a.Topics {
		for dir, p := range inOrder(dirs[t.Topic], t.Partitions) {
			e := naming(ofTopic("move-started", t.Topic, "began to move between log directories"),
				acl.Cluster, acl.ClusterName)
			l.add(p.ErrorCode, e, fmt.Sprintf("partition %d to %.512s", p.Partition, dir))
		}
	}
}

func wroteMarkers(l *changeList, q *kmsg.WriteTxnMarkersRequest, a *kmsg.WriteTxnMarkersResponse) {
	for in, m := range inOrder(q.Markers, a.Markers) {
		outcome := "aborted"
		if in.Committed {
			outcome = "committed"
		}
		for _, t := range m.Topics {
			for _, p := range t.Partitions {
				l.add(p.ErrorCode, ofTopic("transaction-"+outcome, t.Topic, "had a transaction "+outcome),
					fmt.Sprintf("producer %d in partition %d", m.ProducerID, p.Partition))
			}
		}
	}
}

// fencedProducers counts only tools, because every transactional producer starts with this request.
func fencedProducers(l *changeList, q *kmsg.InitProducerIDRequest, a *kmsg.InitProducerIDResponse) {
	if q.TransactionalID != nil && q.ProducerID < 0 && a.ProducerEpoch > 0 && isAdminTool(l.call) {
		e := ofSubject("transaction-fenced", "a transactional id", "had its producer fenced")
		l.add(a.ErrorCode, naming(e, acl.TransactionalID, *q.TransactionalID), *q.TransactionalID)
	}
}

func unregistered(l *changeList, q *kmsg.UnregisterBrokerRequest, a *kmsg.UnregisterBrokerResponse) {
	l.add(a.ErrorCode, brokerRemoved(q.BrokerID), "")
}

func deletedGroups(l *changeList, _ *kmsg.DeleteGroupsRequest, a *kmsg.DeleteGroupsResponse) {
	for _, g := range a.Groups {
		l.add(g.ErrorCode, ofGroup("group-deleted", g.Group, "", "was deleted"), "")
	}
}

func removedMembers(l *changeList, q *kmsg.LeaveGroupRequest, a *kmsg.LeaveGroupResponse) {
	for in, m := range inOrder(q.Members, a.Members) {
		if isRemoval(q, in) {
			l.add(m.ErrorCode, ofGroup("group-members-removed", q.Group, "", "had members removed"),
				cmp.Or(orEmpty(in.InstanceID), in.MemberID))
		}
	}
}

func deletedOffsets(l *changeList, q *kmsg.OffsetDeleteRequest, a *kmsg.OffsetDeleteResponse) {
	const name, what = "group-offsets-deleted", "had offsets deleted"
	l.addIfUnknown(a.ErrorCode, ofGroup(name, q.Group, "", what))
	for _, t := range a.Topics {
		e := ofGroup(name, q.Group, t.Topic, what)
		for _, p := range t.Partitions {
			l.add(p.ErrorCode, e, fmt.Sprint("partition ", p.Partition))
		}
	}
}

func alteredShareOffsets(l *changeList, q *kmsg.AlterShareGroupOffsetsRequest, a *kmsg.AlterShareGroupOffsetsResponse) {
	const name, what = "group-reset", "got new offsets"
	l.addIfUnknown(a.ErrorCode, ofGroup(name, q.GroupID, "", what))
	for asked, t := range inOrder(q.Topics, a.Topics) {
		e := ofGroup(name, q.GroupID, t.Topic, what)
		for in, p := range inOrder(asked.Partitions, t.Partitions) {
			l.add(p.ErrorCode, e, fmt.Sprintf("partition %d to %d", p.Partition, in.StartOffset))
		}
	}
}

func deletedShareOffsets(l *changeList, q *kmsg.DeleteShareGroupOffsetsRequest,
	a *kmsg.DeleteShareGroupOffsetsResponse,
) {
	const name, what = "group-offsets-deleted", "had offsets deleted"
	l.addIfUnknown(a.ErrorCode, ofGroup(name, q.GroupID, "", what))
	for _, t := range a.Topics {
		l.add(t.ErrorCode, ofGroup(name, q.GroupID, t.Topic, what), "")
	}
}

func (l *changeList) addACL(code int16, e private.Event, b acl.Binding) {
	if b.Name != acl.Wildcard && (b.Type == acl.Topic || b.Type == acl.Group || b.Type == acl.TransactionalID) {
		e = naming(e, b.Type, b.Name)
	}
	l.add(code, e, b.String())
}

func createdACLs(l *changeList, q *kmsg.CreateACLsRequest, a *kmsg.CreateACLsResponse) {
	for in, r := range inOrder(q.Creations, a.Results) {
		l.addACL(r.ErrorCode, withSettings(ofSubject("acl-created", "ACLs", "were created")), bindingOf(&in))
	}
}

func deletedACLs(l *changeList, _ *kmsg.DeleteACLsRequest, a *kmsg.DeleteACLsResponse) {
	e := withSettings(ofSubject("acl-deleted", "ACLs", "were deleted"))
	for _, r := range a.Results {
		l.addIfUnknown(r.ErrorCode, e)
		for _, m := range r.MatchingACLs {
			l.addACL(m.ErrorCode, e, bindingOf(&kmsg.CreateACLsRequestCreation{
				ResourceType: m.ResourceType, ResourceName: m.ResourceName, ResourcePatternType: m.ResourcePatternType,
				Principal: m.Principal, Host: m.Host, Operation: m.Operation, PermissionType: m.PermissionType,
			}))
		}
	}
}

func alteredQuotas(l *changeList, q *kmsg.AlterClientQuotasRequest, a *kmsg.AlterClientQuotasResponse) {
	if q.ValidateOnly {
		return
	}
	for in, r := range inOrder(q.Entries, a.Entries) {
		var parts []quota.Part
		for _, p := range in.Entity {
			parts = append(parts, quota.Part{Type: p.Type, Name: p.Name})
		}
		e := ofSubject("quota-changed", quota.Describe(parts), "got new quotas")
		l.add(r.ErrorCode, withSettings(e), describeQuotaOps(in.Ops))
	}
}

func alteredUsers(l *changeList, q *kmsg.AlterUserSCRAMCredentialsRequest, a *kmsg.AlterUserSCRAMCredentialsResponse) {
	codes := map[string]int16{}
	for _, r := range a.Results {
		codes[r.User] = r.ErrorCode
	}
	add := func(name, user, what string, mechanism int8) {
		if code, ok := codes[user]; ok {
			l.add(code, withSettings(ofSubject(name, "user "+user, what)), scram.Mechanism(mechanism).String())
		}
	}
	for _, u := range q.Upsertions {
		add("user-password-set", u.Name, "got a password", u.Mechanism)
	}
	for _, d := range q.Deletions {
		add("user-password-deleted", d.Name, "had a password deleted", d.Mechanism)
	}
}

func createdToken(l *changeList, _ *kmsg.CreateDelegationTokenRequest, a *kmsg.CreateDelegationTokenResponse) {
	l.addToken(a.ErrorCode, "token-created", "was created for "+a.PrincipalType+":"+a.PrincipalName, a.ExpiryTimestamp)
}

func renewedToken(l *changeList, _ *kmsg.RenewDelegationTokenRequest, a *kmsg.RenewDelegationTokenResponse) {
	l.addToken(a.ErrorCode, "token-renewed", "was renewed", a.ExpiryTimestamp)
}

func expiredToken(l *changeList, _ *kmsg.ExpireDelegationTokenRequest, a *kmsg.ExpireDelegationTokenResponse) {
	l.addToken(a.ErrorCode, "token-expired", "was set to expire", a.ExpiryTimestamp)
}

func (l *changeList) addToken(code int16, name, what string, expires int64) {
	details := ""
	if expires > 0 {
		details = "valid until " + humanize.Timestamp(expires)
	}
	l.add(code, withSettings(ofSubject(name, "a delegation token", what)), details)
}
