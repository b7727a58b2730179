package broker

import (
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// responseEntry selects entries of a response. The zero value selects all.
type responseEntry struct {
	resourceType acl.ResourceType
	name         string
	numbered     bool
	number       int // a partition of the topic, or else a position in the response
}

func entryAt(position int) responseEntry { return responseEntry{numbered: true, number: position} }

func entryOfPartition(topic string, partition int32) responseEntry {
	return responseEntry{acl.Topic, topic, true, int(partition)}
}

// resultSummary summarizes the results of some response entries.
type resultSummary struct {
	succeeded bool                    // at least one entry succeeded
	failure   *protocol.ResponseError // a timeout if there is one, or else the first error
}

func (t resultSummary) with(r *protocol.ResponseError) resultSummary {
	if r.Code == codeNone || r.Code == kerr.ElectionNotNeeded.Code {
		t.succeeded = true
	} else if t.failure == nil || r.Code == codeRequestTimedOut {
		t.failure = r
	}
	return t
}

// summarizeResults summarizes the results for the response entry of each audit line, and for the
// whole response.
func summarizeResults(lines []pendingLine, results []protocol.ResponseError) map[responseEntry]resultSummary {
	summaries := map[responseEntry]resultSummary{{}: {}}
	for i := range lines {
		summaries[lines[i].entry] = resultSummary{}
	}
	for i := range results {
		r := &results[i]
		for _, e := range [...]responseEntry{
			{},
			entryAt(i), entryOfPartition(r.Topic, r.Partition),
			{resourceType: acl.Topic, name: r.Topic},
			{resourceType: acl.Group, name: r.Group},
			{resourceType: acl.User, name: r.Name},
		} {
			if t, wanted := summaries[e]; wanted {
				summaries[e] = t.with(r)
			}
		}
	}
	return summaries
}

// setOutcome sets the outcome and the error of an audit event from the results in the response.
func (o *pendingAudit) setOutcome(e *audit.Event, t resultSummary) {
	key := o.call.Key()
	asynchronous := key == int16(kmsg.AlterPartitionAssignments) || key == int16(kmsg.AlterReplicaLogDirs)
	switch {
	case t.failure == nil && (asynchronous || o.intent.Async):
		e.Outcome = audit.OutcomeStarted
	case t.failure == nil:
		e.Outcome = audit.OutcomeDone
	case mayStillTakeEffect(o.call, t.failure.Code) || o.call.Ctx().Err() != nil:
		e.Outcome = audit.OutcomeUnknown
	case t.succeeded:
		e.Outcome = audit.OutcomePartial
	default:
		e.Outcome = audit.OutcomeFailed
	}
	if t.failure == nil {
		return
	}
	e.Error = kerr.TypedErrorForCode(t.failure.Code).Message
	// A reason may quote a value that the detail hides.
	hides := key == kctlmsg.CreateMirrorKey || key == kctlmsg.ChangeMirrorKey || strings.Contains(e.Detail, kctlmsg.HiddenName)
	if t.failure.Reason != "" && !hides {
		e.Error += ": " + t.failure.Reason
	}
}

// mayStillTakeEffect reports whether an error code only indicates a timeout, after which the change
// may still be applied. ToKctlFailure reports a timeout as NOT_CONTROLLER.
func mayStillTakeEffect(c *protocol.Call, code int16) bool {
	return code == codeRequestTimedOut || code == codeNotController && time.Since(c.ReceivedAt()) >= kctlmsg.WorkerTimeout
}

// kctlResults adds the results that responses to kctl's requests report outside their Failure
// field. inProgress means that kctl will repeat the request to learn the outcome.
func kctlResults(req kmsg.Request, resp kmsg.Response, results []protocol.ResponseError,
) (_ []protocol.ResponseError, inProgress bool) {
	switch req.Key() {
	case kctlmsg.StartReassignments.Key():
		_, a, _ := kctlmsg.StartReassignments.DecodeBodies(req, resp)
		for _, f := range a.Reassignments {
			results = append(results, protocol.ResponseError{Code: f.Code, Reason: f.Reason})
		}
	case kctlmsg.RemoveBroker.Key():
		if _, a, _ := kctlmsg.RemoveBroker.DecodeBodies(req, resp); a.Cancelled {
			return []protocol.ResponseError{{Code: kerr.InvalidRequest.Code, Reason: "the decommission was cancelled"}}, false
		}
	case kctlmsg.PruneStrayLogs.Key():
		if _, a, _ := kctlmsg.PruneStrayLogs.DecodeBodies(req, resp); len(a.Strays) > 0 {
			results = append(results, protocol.ResponseError{})
		}
	case kctlmsg.CreateBackup.Key():
		_, a, _ := kctlmsg.CreateBackup.DecodeBodies(req, resp)
		if a.Backup != nil && a.Backup.Partial {
			return []protocol.ResponseError{{}, {Code: codeUnknown, Reason: "the backup is partial"}}, false
		}
		return results, a.Backup == nil && len(results) == 0
	case kctlmsg.StartRestore.Key():
		if _, a, _ := kctlmsg.StartRestore.DecodeBodies(req, resp); a.InProgress() {
			return nil, true
		}
	}
	return results, false
}
