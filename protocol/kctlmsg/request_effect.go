package kctlmsg

import "encoding/json"

// RequestEffect describes the effect of a request that needs the permission to change something.
type RequestEffect struct {
	// ReadOnly indicates that the request changes nothing, as in a dry run.
	ReadOnly bool
	// Async indicates that the brokers continue the work after the response.
	Async bool
	// FirstRequest is set if kctl is repeating a request while it waits. It is the body of the
	// first request.
	FirstRequest []byte
}

// RequestEffectOf decodes a request's body exactly as its handler will, so that a field which the
// handler ignores cannot disguise a change as a dry run.
func RequestEffectOf(key int16, body []byte) (in RequestEffect) {
	switch key {
	case DrainBroker.key:
		q := DrainBroker.decode(body)
		in = RequestEffect{ReadOnly: q.DryRun, Async: !q.Undo}
		if q.ContinueOnly && !q.Undo {
			q.ContinueOnly = false
			in.FirstRequest, _ = json.Marshal(q) // it has only plain fields
		}
	case Decommission.key:
		q := Decommission.decode(body)
		in = RequestEffect{ReadOnly: q.DryRun || q.Status, Async: !q.Cancel}
		if q.Since != nil && !q.Cancel {
			q.Since = nil
			in.FirstRequest, _ = json.Marshal(q) // likewise
		}
	case RemoveBroker.key:
		in.ReadOnly = RemoveBroker.decode(body).DryRun
	case StartReassignments.key:
		in.Async = true
	case PruneStrayLogs.key:
		in.ReadOnly = len(PruneStrayLogs.decode(body).Paths) == 0
	case DismissLosses.key:
		in.ReadOnly = len(DismissLosses.decode(body).IDs) == 0
	case CreateMirror.key:
		in.ReadOnly = CreateMirror.decode(body).DryRun
	case ChangeMirror.key:
		q := ChangeMirror.decode(body)
		in.ReadOnly = q.DryRun
		in.Async = q.Action == MirrorActionCutover || q.Action == MirrorActionFailover || q.Action == MirrorActionRecover
	case MirrorFailback.key:
		in.ReadOnly = MirrorFailback.decode(body).Step == FailbackStepRead
	case ClaimStore.key:
		in.ReadOnly = ClaimStore.decode(body).DryRun
	case DeleteBackup.key:
		in.ReadOnly = DeleteBackup.decode(body).DryRun
	case StartRestore.key:
		in = RequestEffect{ReadOnly: StartRestore.decode(body).DryRun, Async: true}
	case CancelRestore.key:
		in.ReadOnly = CancelRestore.decode(body).DryRun
	case CheckObjectStore.key, VerifyBackup.key, SendTestNotification.key:
		in.ReadOnly = true
	}
	return in
}

//go:noinline
func (Method[Q, A]) decode(body []byte) (q Q) {
	_ = json.Unmarshal(body, &q) // a body that does not decode reaches no handler
	return q
}
