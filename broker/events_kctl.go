package broker

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// kctl repeats several of its requests while it waits. Only the one that begins the work counts.
func addKctlEventBuilders(all map[int16]eventBuilder) {
	registerKctl(all, private.Drain, drainEvents)
	registerKctl(all, private.Decommission, decommissionEvents)
	registerKctl(all, private.Remove, removeBrokerEvents)
	registerKctl(all, private.TransferRaft, transferRaftEvents)
	registerKctl(all, private.StartReassignments, startReassignmentEvents)
	registerKctl(all, private.Prune, pruneEvents)
	registerKctl(all, private.DismissLosses, dismissLossEvents)
	registerKctl(all, private.DismissGroupLosses, dismissGroupLossEvents)
	registerKctl(all, private.ResetGroup, liveResetEvents)
	registerKctl(all, private.Revoke, revokeEvents)
	registerKctl(all, private.CreateMirror, createMirrorEvents)
	registerKctl(all, private.ChangeMirror, changeMirrorEvents)
	registerKctl(all, private.MirrorFailback, mirrorFailbackEvents)
	registerKctl(all, private.ClaimStore, claimStoreEvents)
	registerKctl(all, private.CreateBackup, createBackupEvents)
	registerKctl(all, private.DeleteBackup, deleteBackupEvents)
	registerKctl(all, private.StartRestore, startRestoreEvents)
	registerKctl(all, private.CancelRestore, cancelRestoreEvents)
	registerKctl(all, private.Undelete, undeleteEvents)
	registerKctl(all, private.Purge, purgeEvents)
}

func registerKctl[Q, A any](all map[int16]eventBuilder, m private.Method[Q, A], describe func(*eventList, Q, A)) {
	all[m.Key()] = func(l *eventList, req kmsg.Request, resp kmsg.Response) {
		if q, a, ok := m.Bodies(req, resp); ok {
			describe(l, q, a)
		}
	}
}

// failureCode returns the error code for add.
func (l *eventList) failureCode(f private.Failure) int16 {
	switch {
	case f.Err() == nil:
		return codeNone
	case mayStillTakeEffect(l.call, f.Code):
		return codeRequestTimedOut
	}
	return cmp.Or(f.Code, codeUnknown)
}

func brokerEvent(name string, id int32, what string) private.Event {
	return subjectEvent(name, fmt.Sprint("broker ", id), what)
}

func brokerRemovedEvent(id int32) private.Event {
	return brokerEvent("broker-removed", id, "was removed, and with it its part of the history")
}

func drainEvents(l *eventList, q private.DrainRequest, a private.ChangeResponse) {
	switch {
	case q.DryRun || q.ContinueOnly:
	case q.Undo:
		l.add(l.failureCode(a.Failure), brokerEvent("broker-undrained", q.Broker, "was put back into service"), "")
	default:
		l.add(l.failureCode(a.Failure), brokerEvent("broker-draining", q.Broker, "began to drain"), "")
	}
}

func decommissionEvents(l *eventList, q private.DecommissionRequest, a private.DecommissionProgress) {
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

func removeBrokerEvents(l *eventList, q private.RemoveRequest, a private.ChangeResponse) {
	if !q.DryRun && !a.Cancelled {
		l.add(l.failureCode(a.Failure), brokerRemovedEvent(q.Broker), "")
	}
}

func transferRaftEvents(l *eventList, _ private.Empty, a private.ChangeResponse) {
	l.add(l.failureCode(a.Failure), subjectEvent("controller-moved", theCluster, "got another controller"), "")
}

func startReassignmentEvents(l *eventList, q private.ReassignRequest, a private.ReassignResponse) {
	l.addIfTimedOut(l.failureCode(a.Failure), subjectEvent("move-started", theCluster, "began to move partitions"))
	for m, failure := range pairEntries(q.Reassignments, a.Reassignments) {
		l.addReassignment(l.failureCode(failure), m.Topic, m.Partition, m.To)
	}
}

func pruneEvents(l *eventList, q private.PruneRequest, a private.PruneResponse) {
	if len(q.Paths) == 0 {
		return
	}
	for _, s := range a.Strays { // these are gone even if a later one has failed
		l.add(codeNone, topicEvent("topic-strays-deleted", s.Topic, "had stray logs deleted"),
			fmt.Sprintf("partition %d with %s", s.Partition, humanize.Size(s.Bytes)))
	}
}

func dismissLossEvents(l *eventList, q private.DismissLossesRequest, a private.LossList) {
	if len(q.IDs) > 0 {
		what := "had " + humanize.Count(len(q.IDs), "report") + " of lost records dismissed"
		l.add(l.failureCode(a.Failure), subjectEvent("loss-dismissed", theCluster, what), "")
	}
}

func dismissGroupLossEvents(l *eventList, q private.DismissGroupLossesRequest, a private.ChangeResponse) {
	l.add(l.failureCode(a.Failure), groupEvent("group-loss-dismissed", q.Group, "", "had its lost records dismissed"), "")
}

func revokeEvents(l *eventList, q private.RevokeRequest, a private.RevokeResponse) {
	name, what := "user-revoked", "had all logins revoked"
	if q.Delete {
		name, what = "user-deleted", "was deleted"
	} else if q.Undo {
		name, what = "user-unrevoked", "had a revocation removed"
	}
	l.add(l.failureCode(a.Failure), withSettings(subjectEvent(name, "user "+strings.TrimPrefix(q.Principal, "User:"), what)), "")
}

func mirrorEvent(name, mirror, what string) private.Event {
	e := subjectEvent(name, "mirror "+mirror, what)
	e.Mirror = mirror
	return e
}

func mirrorSettings(settings map[string]string) string {
	shown := private.RedactSettings(settings)
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(shown)) {
		pairs = append(pairs, name+"="+shown[name])
	}
	return strings.Join(pairs, ", ")
}

// addTopics is add with the first few of some topics as the details.
func (l *eventList) addTopics(f private.Failure, e private.Event, topics []string) {
	first := topics[:min(len(topics), 10)]
	details := strings.Join(first, ", ")
	if more := len(topics) - len(first); more > 0 {
		details += fmt.Sprintf(" and %d more", more)
	}
	l.add(l.failureCode(f), withResources(e, acl.Topic, first...), details)
}

func createMirrorEvents(l *eventList, q private.CreateMirrorRequest, a private.MirrorPlan) {
	if !q.DryRun {
		e := withSettings(mirrorEvent("mirror-created", q.Name, "was created"))
		l.add(l.failureCode(a.Failure), e, mirrorSettings(q.Settings))
	}
}

func changeMirrorEvents(l *eventList, q private.ChangeMirrorRequest, a private.ChangeMirrorResponse) {
	e := mirrorEvent("mirror-"+string(q.Action), q.Name, map[private.MirrorAction]string{
		private.MirrorAlter: "got new settings", private.MirrorPause: "was paused", private.MirrorResume: "was resumed",
		private.MirrorCutover: "began a cut-over", private.MirrorCancel: "had its cut-over cancelled",
		private.MirrorFailover: "was failed over", private.MirrorRecover: "began a recovery",
		private.MirrorDelete: "was deleted",
	}[q.Action])
	switch {
	case q.DryRun:
	case q.Action == private.MirrorAlter:
		l.add(l.failureCode(a.Failure), withSettings(e), mirrorSettings(q.Settings))
	default:
		l.addTopics(a.Failure, e, a.Topics)
	}
}

func mirrorFailbackEvents(l *eventList, q private.FailbackRequest, a private.FailbackState) {
	what, counts := map[private.FailbackStep]string{
		private.FailbackBegin: "began to return topics to its source", private.FailbackDone: "has returned topics to its source",
		private.FailbackCancel: "had the return of topics cancelled",
	}[q.Step]
	if counts {
		l.addTopics(a.Failure, mirrorEvent("mirror-back-"+string(q.Step), q.Name, what), q.Topics)
	}
}

func claimStoreEvents(l *eventList, q private.ClaimStoreRequest, a private.ClaimStoreResponse) {
	if !q.DryRun && !a.AlreadyOwned {
		l.add(l.failureCode(a.Failure), subjectEvent("store-claimed", "the object store", "was claimed"), "")
	}
}

// withStableID gives the same ID to the events of requests that are repeated with one ticket.
func withStableID(ticket string, e private.Event) private.Event {
	e.ID = fmt.Sprintf("%.8x", sha256.Sum256([]byte(ticket+e.Text)))
	return e
}

func createBackupEvents(l *eventList, q private.CreateBackupRequest, a private.CreatedBackup) {
	if a.Backup == nil {
		return
	}
	what := "was made"
	if a.Backup.Partial {
		what = "was made only in part"
	}
	l.add(codeNone, withStableID(q.Ticket, subjectEvent("backup-created", "backup "+a.Backup.Name, what)), "")
}

func deleteBackupEvents(l *eventList, q private.DeleteBackupRequest, a private.DeletedBackup) {
	if !q.DryRun {
		e := subjectEvent("backup-deleted", "backup "+cmp.Or(a.Backup.Name, q.Backup), "was deleted")
		l.add(l.failureCode(a.Failure), e, "")
	}
}

func startRestoreEvents(l *eventList, q private.RestoreRequest, a private.RestorePlan) {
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

func cancelRestoreEvents(l *eventList, q private.CancelRestoreRequest, a private.CancelledRestore) {
	if !q.DryRun {
		e := subjectEvent("restore-cancelled", "a restore", "was cancelled, and its topics were deleted")
		l.addTopics(a.Failure, e, a.Topics)
	}
}

func undeleteEvents(l *eventList, q private.UndeleteRequest, a private.UndeleteResponse) {
	if q.DryRun || q.Status || a.Waiting != "" || a.Resumed {
		return
	}
	e := withResources(topicEvent("topic-undeleted", cmp.Or(q.As, q.Topic.Name), "began to be restored"), acl.Topic, q.Topic.Name)
	if a.Err() == nil {
		e = withStableID(a.ID, e)
	}
	l.add(l.failureCode(a.Failure), e, "from the deleted topic "+q.Topic.Name)
}

func purgeEvents(l *eventList, q private.PurgeRequest, a private.PurgeResponse) {
	for i := 0; !q.DryRun && i < len(q.Topics); i++ {
		l.add(l.failureCode(a.Failure), topicEvent("topic-purged", q.Topics[i].Name, "was purged"), strings.Join(a.Unresponsive, "; "))
	}
}
