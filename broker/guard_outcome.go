package broker

import (
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
	"github.com/karstlog/karst/security/audit"
)

// entry selects entries of a response. The zero value selects all.
type entry struct {
	of       acl.ResourceType
	name     string
	numbered bool
	number   int // a partition of the topic, or else a position in the response
}

func entryAt(position int) entry { return entry{numbered: true, number: position} }

func entryOfPartition(topic string, partition int32) entry {
	return entry{acl.Topic, topic, true, int(partition)}
}

// tally sums up the results of some entries.
type tally struct {
	succeeded bool              // at least one has
	failure   *protocol.Refusal // a timeout, or else the first
}

func (t tally) with(r *protocol.Refusal) tally {
	if r.Code == codeNone || r.Code == kerr.ElectionNotNeeded.Code {
		t.succeeded = true
	} else if t.failure == nil || r.Code == codeRequestTimedOut {
		t.failure = r
	}
	return t
}

// tallyFor sums up the results for the entry of each line, and for the whole response.
func tallyFor(lines []heldLine, results []protocol.Refusal) map[entry]tally {
	tallies := map[entry]tally{{}: {}}
	for i := range lines {
		tallies[lines[i].entry] = tally{}
	}
	for i := range results {
		r := &results[i]
		for _, e := range [...]entry{
			{},
			entryAt(i), entryOfPartition(r.Topic, r.Partition),
			{of: acl.Topic, name: r.Topic},
			{of: acl.Group, name: r.Group},
			{of: acl.User, name: r.Name},
		} {
			if t, wanted := tallies[e]; wanted {
				tallies[e] = t.with(r)
			}
		}
	}
	return tallies
}

// conclude gives a line its outcome.
func (o *order) conclude(e *audit.Event, t tally) {
	key := o.call.Key()
	moves := key == int16(kmsg.AlterPartitionAssignments) || key == int16(kmsg.AlterReplicaLogDirs)
	switch {
	case t.failure == nil && (moves || o.intent.Starts):
		e.Outcome = audit.Started
	case t.failure == nil:
		e.Outcome = audit.Done
	case mayStillTakeEffect(o.call, t.failure.Code) || o.call.Ctx().Err() != nil:
		e.Outcome = audit.Unknown
	case t.succeeded:
		e.Outcome = audit.Partial
	default:
		e.Outcome = audit.Failed
	}
	if t.failure == nil {
		return
	}
	e.Error = kerr.TypedErrorForCode(t.failure.Code).Message
	// A reason may quote a value that the detail hides.
	hides := key == private.CreateMirrorKey || key == private.ChangeMirrorKey || strings.Contains(e.Detail, private.Hidden)
	if t.failure.Reason != "" && !hides {
		e.Error += ": " + t.failure.Reason
	}
}

// mayStillTakeEffect reports whether an error only says that the work has run out of time.
// PrivateFailure blames a missing controller for that.
func mayStillTakeEffect(c *protocol.Call, code int16) bool {
	return code == codeRequestTimedOut || code == codeNotController && time.Since(c.Received()) >= private.Timeout
}

// privateResults adds what the answers to kctl's requests tell in other ways than by their Failure.
// goesOn says that kctl will repeat the request to learn the outcome.
func privateResults(req kmsg.Request, resp kmsg.Response, results []protocol.Refusal,
) (_ []protocol.Refusal, goesOn bool) {
	switch req.Key() {
	case private.StartMoves.Key():
		_, a, _ := private.StartMoves.Bodies(req, resp)
		for _, f := range a.Moves {
			results = append(results, protocol.Refusal{Code: f.Code, Reason: f.Reason})
		}
	case private.Remove.Key():
		if _, a, _ := private.Remove.Bodies(req, resp); a.Undone {
			return []protocol.Refusal{{Code: kerr.InvalidRequest.Code, Reason: "the decommission was cancelled"}}, false
		}
	case private.Prune.Key():
		if _, a, _ := private.Prune.Bodies(req, resp); len(a.Strays) > 0 {
			results = append(results, protocol.Refusal{})
		}
	case private.CreateBackup.Key():
		_, a, _ := private.CreateBackup.Bodies(req, resp)
		if a.Point != nil && a.Point.Partial {
			return []protocol.Refusal{{}, {Code: codeUnknown, Reason: "the backup is partial"}}, false
		}
		return results, a.Point == nil && len(results) == 0
	case private.StartRestore.Key():
		if _, a, _ := private.StartRestore.Bodies(req, resp); a.Busy() {
			return nil, true
		}
	}
	return results, false
}
