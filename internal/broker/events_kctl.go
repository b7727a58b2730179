package broker

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// addKctlEventBuilders registers the event builders for kctl's requests. kctl repeats several of
// them while it waits, and only the request that starts the work is recorded.
func addKctlEventBuilders(all map[int16]eventBuilder) {
	registerKctl(all, kctlmsg.DrainBroker, drainEvents)
	registerKctl(all, kctlmsg.Decommission, decommissionEvents)
	registerKctl(all, kctlmsg.RemoveBroker, removeBrokerEvents)
	registerKctl(all, kctlmsg.TransferRaftLeadership, transferRaftEvents)
	registerKctl(all, kctlmsg.StartReassignments, startReassignmentEvents)
	registerKctl(all, kctlmsg.PruneStrayLogs, pruneEvents)
	registerKctl(all, kctlmsg.DismissLosses, dismissLossEvents)
	registerKctl(all, kctlmsg.DismissGroupLosses, dismissGroupLossEvents)
	registerKctl(all, kctlmsg.ResetGroup, liveResetEvents)
	registerKctl(all, kctlmsg.RevokePrincipal, revokeEvents)
	registerKctl(all, kctlmsg.CreateMirror, createMirrorEvents)
	registerKctl(all, kctlmsg.ChangeMirror, changeMirrorEvents)
	registerKctl(all, kctlmsg.MirrorFailback, mirrorFailbackEvents)
	registerKctl(all, kctlmsg.ClaimStore, claimStoreEvents)
	registerKctl(all, kctlmsg.CreateBackup, createBackupEvents)
	registerKctl(all, kctlmsg.DeleteBackup, deleteBackupEvents)
	registerKctl(all, kctlmsg.StartRestore, startRestoreEvents)
	registerKctl(all, kctlmsg.CancelRestore, cancelRestoreEvents)
	registerKctl(all, kctlmsg.UndeleteTopic, undeleteEvents)
	registerKctl(all, kctlmsg.PurgeDeletedTopics, purgeEvents)
}

func registerKctl[Q, A any](all map[int16]eventBuilder, m kctlmsg.Method[Q, A], describe func(*eventList, Q, A)) {
	all[m.Key()] = func(l *eventList, req kmsg.Request, resp kmsg.Response) {
		if q, a, ok := m.DecodeBodies(req, resp); ok {
			describe(l, q, a)
		}
	}
}

// failureCode converts the failure of a kctl request into the error code for add.
func (l *eventList) failureCode(f kctlmsg.Failure) int16 {
	switch {
	case f.Err() == nil:
		return codeNone
	case mayStillTakeEffect(l.call, f.Code):
		return codeRequestTimedOut
	}
	return cmp.Or(f.Code, codeUnknown)
}

func brokerEvent(name string, id int32, what string) kctlmsg.Event {
	return subjectEvent(name, fmt.Sprint("broker ", id), what)
}

func brokerRemovedEvent(id int32) kctlmsg.Event {
	return brokerEvent("broker-removed", id, "was removed, and with it its part of the history")
}

func drainEvents(l *eventList, q kctlmsg.DrainRequest, a kctlmsg.ChangeResponse) {
	switch {
	case q.DryRun || q.ContinueOnly:
	case q.Undo:
		l.add(l.failureCode(a.Failure), brokerEvent("broker-undrained", q.Broker, "was put back into service"), "")
	default:
		l.add(l.failureCode(a.Failure), brokerEvent("broker-draining", q.Broker, "began to drain"), "")
	}
}

func decommissionEvents(l *eventList, q kctlmsg.DecommissionRequest, a kctlmsg.DecommissionProgress) {
	code := l.failureCode(a.Failure)
	switch {
	case q.DryRun || q.Status:
	case q.Cancel:
		l.add(code, brokerEvent("broker-decommission-cancelled", q.Broker, "had its decommission cancelled"), "")
	case len(q.Abandon) > 0:
		for _, s := range q.Abandon {
			e := topicEvent("topic-replicas-given-up", s.Topic, fmt.Sprint("had replicas given up on broker ", q.Broker))
			l.add(code, e, fmt.Sprint("partition ", s.Partition))
		}
	case q.Since == nil:
		l.add(code, brokerEvent("broker-decommissioning", q.Broker, "began to be decommissioned"), "")
	}
}

func removeBrokerEvents(l *eventList, q kctlmsg.RemoveBrokerRequest, a kctlmsg.ChangeResponse) {
	if !q.DryRun && !a.Cancelled {
		l.add(l.failureCode(a.Failure), brokerRemovedEvent(q.Broker), "")
	}
}

func transferRaftEvents(l *eventList, _ kctlmsg.EmptyRequest, a kctlmsg.ChangeResponse) {
	l.add(l.failureCode(a.Failure), subjectEvent("controller-moved", theCluster, "got another controller"), "")
}

func startReassignmentEvents(l *eventList, q kctlmsg.ReassignRequest, a kctlmsg.ReassignResponse) {
	l.addIfTimedOut(l.failureCode(a.Failure), subjectEvent("move-started", theCluster, "began to move partitions"))
	for m, failure := range pairEntries(q.Reassignments, a.Reassignments) {
		l.addReassignment(l.failureCode(failure), m.Topic, m.Partition, m.To)
	}
}

func pruneEvents(l *eventList, q kctlmsg.PruneStrayLogsRequest, a kctlmsg.PruneStrayLogsResponse) {
	if len(q.Paths) == 0 {
		return
	}
	for _, s := range a.Strays { // deleted even if a later deletion failed
		l.add(codeNone, topicEvent("topic-strays-deleted", s.Topic, "had stray logs deleted"),
			fmt.Sprintf("partition %d with %s", s.Partition, humanize.Size(s.Bytes)))
	}
}

func dismissLossEvents(l *eventList, q kctlmsg.DismissLossesRequest, a kctlmsg.LossList) {
	if len(q.IDs) > 0 {
		what := "had " + humanize.Count(len(q.IDs), "report") + " of lost records dismissed"
		l.add(l.failureCode(a.Failure), subjectEvent("loss-dismissed", theCluster, what), "")
	}
}

func dismissGroupLossEvents(l *eventList, q kctlmsg.DismissGroupLossesRequest, a kctlmsg.ChangeResponse) {
	l.add(l.failureCode(a.Failure), groupEvent("group-loss-dismissed", q.Group, "", "had its lost records dismissed"), "")
}

func revokeEvents(l *eventList, q kctlmsg.RevokePrincipalRequest, a kctlmsg.RevokePrincipalResponse) {
	name, what := "user-revoked", "had all logins revoked"
	if q.Delete {
		name, what = "user-deleted", "was deleted"
	} else if q.Undo {
		name, what = "user-unrevoked", "had a revocation removed"
	}
	l.add(l.failureCode(a.Failure), withSettings(subjectEvent(name, "user "+strings.TrimPrefix(q.Principal, "User:"), what)), "")
}

func mirrorEvent(name, mirror, what string) kctlmsg.Event {
	e := subjectEvent(name, "mirror "+mirror, what)
	e.Mirror = mirror
	return e
}

func mirrorSettings(settings map[string]string) string {
	shown := kctlmsg.RedactMirrorSettings(settings)
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(shown)) {
		pairs = append(pairs, name+"="+shown[name])
	}
	return strings.Join(pairs, ", ")
}

// addTopics calls add with the first ten topics as the details.
func (l *eventList) addTopics(f kctlmsg.Failure, e kctlmsg.Event, topics []string) {
	first := topics[:min(len(topics), 10)]
	details := strings.Join(first, ", ")
	if more := len(topics) - len(first); more > 0 {
		details += fmt.Sprintf(" and %d more", more)
	}
	l.add(l.failureCode(f), withResources(e, acl.Topic, first...), details)
}

func createMirrorEvents(l *eventList, q kctlmsg.CreateMirrorRequest, a kctlmsg.MirrorPlan) {
	if !q.DryRun {
		e := withSettings(mirrorEvent("mirror-created", q.Name, "was created"))
		l.add(l.failureCode(a.Failure), e, mirrorSettings(q.Settings))
	}
}

func changeMirrorEvents(l *eventList, q kctlmsg.ChangeMirrorRequest, a kctlmsg.ChangeMirrorResponse) {
	e := mirrorEvent("mirror-"+string(q.Action), q.Name, map[kctlmsg.MirrorAction]string{
		kctlmsg.MirrorActionAlter: "got new settings", kctlmsg.MirrorActionPause: "was paused", kctlmsg.MirrorActionResume: "was resumed",
		kctlmsg.MirrorActionCutover: "began a cut-over", kctlmsg.MirrorActionCancel: "had its cut-over cancelled",
		kctlmsg.MirrorActionFailover: "was failed over", kctlmsg.MirrorActionRecover: "began a recovery",
		kctlmsg.MirrorActionDelete: "was deleted",
	}[q.Action])
	switch {
	case q.DryRun:
	case q.Action == kctlmsg.MirrorActionAlter:
		l.add(l.failureCode(a.Failure), withSettings(e), mirrorSettings(q.Settings))
	default:
		l.addTopics(a.Failure, e, a.Topics)
	}
}

func mirrorFailbackEvents(l *eventList, q kctlmsg.FailbackRequest, a kctlmsg.FailbackState) {
	what, counts := map[kctlmsg.FailbackStep]string{
		kctlmsg.FailbackStepBegin: "began to return topics to its source", kctlmsg.FailbackStepDone: "has returned topics to its source",
		kctlmsg.FailbackStepCancel: "had the return of topics cancelled",
	}[q.Step]
	if counts {
		l.addTopics(a.Failure, mirrorEvent("mirror-back-"+string(q.Step), q.Name, what), q.Topics)
	}
}

func claimStoreEvents(l *eventList, q kctlmsg.ClaimStoreRequest, a kctlmsg.ClaimStoreResponse) {
	if !q.DryRun && !a.AlreadyOwned {
		l.add(l.failureCode(a.Failure), subjectEvent("store-claimed", "the object store", "was claimed"), "")
	}
}

// withStableID derives the event's ID from the ticket, so that repeated requests with the same
// ticket produce the same ID.
func withStableID(ticket string, e kctlmsg.Event) kctlmsg.Event {
	e.ID = fmt.Sprintf("%.8x", sha256.Sum256([]byte(ticket+e.Text)))
	return e
}

func createBackupEvents(l *eventList, q kctlmsg.CreateBackupRequest, a kctlmsg.CreatedBackup) {
	if a.Backup == nil {
		return
	}
	what := "was made"
	if a.Backup.Partial {
		what = "was made only in part"
	}
	l.add(codeNone, withStableID(q.Ticket, subjectEvent("backup-created", "backup "+a.Backup.Name, what)), "")
}

func deleteBackupEvents(l *eventList, q kctlmsg.DeleteBackupRequest, a kctlmsg.DeletedBackup) {
	if !q.DryRun {
		e := subjectEvent("backup-deleted", "backup "+cmp.Or(a.Backup.Name, q.Backup), "was deleted")
		l.add(l.failureCode(a.Failure), e, "")
	}
}

func startRestoreEvents(l *eventList, q kctlmsg.RestoreRequest, a kctlmsg.RestorePlan) {
	if q.DryRun || a.Waiting != "" {
		return
	}
	const name, what = "restore-started", "began to be restored"
	e, from := subjectEvent(name, theCluster, what), strings.TrimSpace("backup "+cmp.Or(a.Backup.Name, q.Backup))
	if q.Topic != "" {
		e, from = withResources(topicEvent(name, cmp.Or(q.As, q.Topic), what), acl.Topic, q.Topic), q.Topic+" in "+from
	}
	if a.Err() == nil {
		e = withStableID(q.ID+a.ID, e)
	}
	l.add(l.failureCode(a.Failure), e, "from "+from)
}

func cancelRestoreEvents(l *eventList, q kctlmsg.CancelRestoreRequest, a kctlmsg.CancelledRestore) {
	if !q.DryRun {
		e := subjectEvent("restore-cancelled", "a restore", "was cancelled, and its topics were deleted")
		l.addTopics(a.Failure, e, a.Topics)
	}
}

func undeleteEvents(l *eventList, q kctlmsg.UndeleteRequest, a kctlmsg.UndeleteResponse) {
	if q.DryRun || q.Status || a.Waiting != "" || a.Resumed {
		return
	}
	e := withResources(topicEvent("topic-undeleted", cmp.Or(q.As, q.Topic.Name), "began to be restored"), acl.Topic, q.Topic.Name)
	if a.Err() == nil {
		e = withStableID(a.ID, e)
	}
	l.add(l.failureCode(a.Failure), e, "from the deleted topic "+q.Topic.Name)
}

func purgeEvents(l *eventList, q kctlmsg.PurgeRequest, a kctlmsg.PurgeResponse) {
	for i := 0; !q.DryRun && i < len(q.Topics); i++ {
		l.add(l.failureCode(a.Failure), topicEvent("topic-purged", q.Topics[i].Name, "was purged"), strings.Join(a.Unresponsive, "; "))
	}
}
