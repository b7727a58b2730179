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
func addPrivateDescribers(all map[int16]describer) {
	describePrivate(all, private.Drain, drained)
	describePrivate(all, private.Decommission, decommissioned)
	describePrivate(all, private.Remove, removedBroker)
	describePrivate(all, private.TransferRaft, transferredRaft)
	describePrivate(all, private.StartMoves, startedMoves)
	describePrivate(all, private.Prune, pruned)
	describePrivate(all, private.DismissLosses, dismissedLosses)
	describePrivate(all, private.DismissGroupLosses, dismissedGroupLosses)
	describePrivate(all, private.ResetGroup, resetLive)
	describePrivate(all, private.Revoke, revoked)
	describePrivate(all, private.CreateMirror, createdMirror)
	describePrivate(all, private.ChangeMirror, changedMirror)
	describePrivate(all, private.MirrorBack, returnedMirror)
	describePrivate(all, private.ClaimStore, claimedStore)
	describePrivate(all, private.CreateBackup, createdBackup)
	describePrivate(all, private.DeleteBackup, deletedBackup)
	describePrivate(all, private.StartRestore, startedRestore)
	describePrivate(all, private.CancelRestore, cancelledRestore)
	describePrivate(all, private.Undelete, undeleted)
	describePrivate(all, private.Purge, purged)
}

func describePrivate[Q, A any](all map[int16]describer, m private.Method[Q, A], describe func(*changeList, Q, A)) {
	all[m.Key()] = func(l *changeList, req kmsg.Request, resp kmsg.Response) {
		if q, a, ok := m.Bodies(req, resp); ok {
			describe(l, q, a)
		}
	}
}

// outcome returns the error code for add.
func (l *changeList) outcome(f private.Failure) int16 {
	switch {
	case f.Err() == nil:
		return codeNone
	case mayStillTakeEffect(l.call, f.Code):
		return codeRequestTimedOut
	}
	return cmp.Or(f.Code, codeUnknown)
}

func ofBroker(name string, id int32, what string) private.Event {
	return ofSubject(name, fmt.Sprint("broker ", id), what)
}

func brokerRemoved(id int32) private.Event {
	return ofBroker("broker-removed", id, "was removed, and with it its part of the history")
}

func drained(l *changeList, q private.DrainRequest, a private.Done) {
	switch {
	case q.DryRun || q.Again:
	case q.Undo:
		l.add(l.outcome(a.Failure), ofBroker("broker-undrained", q.Broker, "was put back into service"), "")
	default:
		l.add(l.outcome(a.Failure), ofBroker("broker-draining", q.Broker, "began to drain"), "")
	}
}

func decommissioned(l *changeList, q private.DecommissionRequest, a private.Progress) {
	code := l.outcome(a.Failure)
	switch {
	case q.DryRun || q.Status:
	case q.Cancel:
		l.add(code, ofBroker("broker-decommission-cancelled", q.Broker, "had its decommission cancelled"), "")
	case len(q.GiveUp) > 0:
		for _, s := range q.GiveUp {
			e := ofTopic("topic-replicas-given-up", s.Topic, fmt.Sprint("had replicas given up on broker ", q.Broker))
			l.add(code, e, fmt.Sprint("partition ", s.Partition))
		}
	case q.Since == nil:
		l.add(code, ofBroker("broker-decommissioning", q.Broker, "began to be decommissioned"), "")
	}
}

func removedBroker(l *changeList, q private.RemoveRequest, a private.Done) {
	if !q.DryRun && !a.Undone {
		l.add(l.outcome(a.Failure), brokerRemoved(q.Broker), "")
	}
}

func transferredRaft(l *changeList, _ private.Empty, a private.Done) {
	l.add(l.outcome(a.Failure), ofSubject("controller-moved", theCluster, "got another controller"), "")
}

func startedMoves(l *changeList, q private.MovesRequest, a private.StartedMoves) {
	l.addIfUnknown(l.outcome(a.Failure), ofSubject("move-started", theCluster, "began to move partitions"))
	for m, failure := range inOrder(q.Moves, a.Moves) {
		l.addMove(l.outcome(failure), m.Topic, m.Partition, m.To)
	}
}

func pruned(l *changeList, q private.PruneRequest, a private.Pruned) {
	if len(q.Paths) == 0 {
		return
	}
	for _, s := range a.Strays { // these are gone even if a later one has failed
		l.add(codeNone, ofTopic("topic-strays-deleted", s.Topic, "had stray logs deleted"),
			fmt.Sprintf("partition %d with %s", s.Partition, humanize.Size(s.Bytes)))
	}
}

func dismissedLosses(l *changeList, q private.DismissRequest, a private.Losses) {
	if len(q.IDs) > 0 {
		what := "had " + humanize.Count(len(q.IDs), "report") + " of lost records dismissed"
		l.add(l.outcome(a.Failure), ofSubject("loss-dismissed", theCluster, what), "")
	}
}

func dismissedGroupLosses(l *changeList, q private.DismissGroupRequest, a private.Done) {
	l.add(l.outcome(a.Failure), ofGroup("group-loss-dismissed", q.Group, "", "had its lost records dismissed"), "")
}

func revoked(l *changeList, q private.RevokeRequest, a private.Revoked) {
	name, what := "user-revoked", "had all logins revoked"
	if q.Delete {
		name, what = "user-deleted", "was deleted"
	} else if q.Undo {
		name, what = "user-unrevoked", "had a revocation removed"
	}
	l.add(l.outcome(a.Failure), withSettings(ofSubject(name, "user "+strings.TrimPrefix(q.Principal, "User:"), what)), "")
}

func ofMirror(name, mirror, what string) private.Event {
	e := ofSubject(name, "mirror "+mirror, what)
	e.Mirror = mirror
	return e
}

func mirrorSettings(settings map[string]string) string {
	shown := private.AuditedSettings(settings)
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(shown)) {
		pairs = append(pairs, name+"="+shown[name])
	}
	return strings.Join(pairs, ", ")
}

// addTopics is add with the first few of some topics as the details.
func (l *changeList) addTopics(f private.Failure, e private.Event, topics []string) {
	first := topics[:min(len(topics), 10)]
	details := strings.Join(first, ", ")
	if more := len(topics) - len(first); more > 0 {
		details += fmt.Sprintf(" and %d more", more)
	}
	l.add(l.outcome(f), naming(e, acl.Topic, first...), details)
}

func createdMirror(l *changeList, q private.CreateMirrorRequest, a private.MirrorPlan) {
	if !q.DryRun {
		e := withSettings(ofMirror("mirror-created", q.Name, "was created"))
		l.add(l.outcome(a.Failure), e, mirrorSettings(q.Settings))
	}
}

func changedMirror(l *changeList, q private.ChangeMirrorRequest, a private.MirrorChanged) {
	e := ofMirror("mirror-"+string(q.Action), q.Name, map[private.MirrorAction]string{
		private.MirrorAlter: "got new settings", private.MirrorPause: "was paused", private.MirrorResume: "was resumed",
		private.MirrorCutover: "began a cut-over", private.MirrorCancel: "had its cut-over cancelled",
		private.MirrorFailover: "was failed over", private.MirrorRecover: "began a recovery",
		private.MirrorDelete: "was deleted",
	}[q.Action])
	switch {
	case q.DryRun:
	case q.Action == private.MirrorAlter:
		l.add(l.outcome(a.Failure), withSettings(e), mirrorSettings(q.Settings))
	default:
		l.addTopics(a.Failure, e, a.Topics)
	}
}

func returnedMirror(l *changeList, q private.BackRequest, a private.BackState) {
	what, counts := map[private.BackStep]string{
		private.BackBegin: "began to return topics to its source", private.BackDone: "has returned topics to its source",
		private.BackCancel: "had the return of topics cancelled",
	}[q.Step]
	if counts {
		l.addTopics(a.Failure, ofMirror("mirror-back-"+string(q.Step), q.Name, what), q.Topics)
	}
}

func claimedStore(l *changeList, q private.ClaimRequest, a private.Claimed) {
	if !q.DryRun && !a.Already {
		l.add(l.outcome(a.Failure), ofSubject("store-claimed", "the object store", "was claimed"), "")
	}
}

// onceFor gives the same ID to the events of requests that are repeated with one ticket.
func onceFor(ticket string, e private.Event) private.Event {
	e.ID = fmt.Sprintf("%.8x", sha256.Sum256([]byte(ticket+e.Text)))
	return e
}

func createdBackup(l *changeList, q private.CreateBackupRequest, a private.CreatedBackup) {
	if a.Point == nil {
		return
	}
	what := "was made"
	if a.Point.Partial {
		what = "was made only in part"
	}
	l.add(codeNone, onceFor(q.Ticket, ofSubject("backup-created", "backup "+a.Point.Name, what)), "")
}

func deletedBackup(l *changeList, q private.DeleteBackupRequest, a private.DeletedBackup) {
	if !q.DryRun {
		e := ofSubject("backup-deleted", "backup "+cmp.Or(a.Point.Name, q.Point), "was deleted")
		l.add(l.outcome(a.Failure), e, "")
	}
}

func startedRestore(l *changeList, q private.RestoreRequest, a private.RestorePlan) {
	if q.DryRun || a.Waiting != "" {
		return
	}
	const name, what = "restore-started", "began to be restored"
	e, from := ofSubject(name, theCluster, what), strings.TrimSpace("backup "+cmp.Or(a.Point.Name, q.Point))
	if q.Topic != "" {
		e, from = naming(ofTopic(name, cmp.Or(q.As, q.Topic), what), acl.Topic, q.Topic), q.Topic+" in "+from
	}
	if a.Err() == nil {
		e = onceFor(q.ID+a.ID, e)
	}
	l.add(l.outcome(a.Failure), e, "from "+from)
}

func cancelledRestore(l *changeList, q private.CancelRestoreRequest, a private.CancelledRestore) {
	if !q.DryRun {
		e := ofSubject("restore-cancelled", "a restore", "was cancelled, and its topics were deleted")
		l.addTopics(a.Failure, e, a.Topics)
	}
}

func undeleted(l *changeList, q private.UndeleteRequest, a private.Undeleted) {
	if q.DryRun || q.Status || a.Waiting != "" || a.Resumed {
		return
	}
	e := naming(ofTopic("topic-undeleted", cmp.Or(q.As, q.Topic.Name), "began to be restored"), acl.Topic, q.Topic.Name)
	if a.Err() == nil {
		e = onceFor(a.ID, e)
	}
	l.add(l.outcome(a.Failure), e, "from the deleted topic "+q.Topic.Name)
}

func purged(l *changeList, q private.PurgeRequest, a private.Purged) {
	for i := 0; !q.DryRun && i < len(q.Topics); i++ {
		l.add(l.outcome(a.Failure), ofTopic("topic-purged", q.Topics[i].Name, "was purged"), strings.Join(a.Silent, "; "))
	}
}
