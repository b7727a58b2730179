package private

import "encoding/json"

// Intent says what a request that needs the permission to change something is for.
type Intent struct {
	// Looks says that it changes nothing, as in a dry run.
	Looks bool
	// Starts says that the brokers go on working after the answer.
	Starts bool
	// Continues is set if kctl repeats an order while it waits. It is the body of the first request.
	Continues []byte
}

// IntentOf reads a request's body as its handler will. So a field that the handler ignores cannot
// make a change pass for a dry run.
func IntentOf(key int16, body []byte) (in Intent) {
	switch key {
	case Drain.key:
		q := Drain.decode(body)
		in = Intent{Looks: q.DryRun, Starts: !q.Undo}
		if q.Again && !q.Undo {
			q.Again = false
			in.Continues, _ = json.Marshal(q) // it has only plain fields
		}
	case Decommission.key:
		q := Decommission.decode(body)
		in = Intent{Looks: q.DryRun || q.Status, Starts: !q.Cancel}
		if q.Since != nil && !q.Cancel {
			q.Since = nil
			in.Continues, _ = json.Marshal(q) // likewise
		}
	case Remove.key:
		in.Looks = Remove.decode(body).DryRun
	case StartMoves.key:
		in.Starts = true
	case Prune.key:
		in.Looks = len(Prune.decode(body).Paths) == 0
	case DismissLosses.key:
		in.Looks = len(DismissLosses.decode(body).IDs) == 0
	case CreateMirror.key:
		in.Looks = CreateMirror.decode(body).DryRun
	case ChangeMirror.key:
		q := ChangeMirror.decode(body)
		in.Looks = q.DryRun
		in.Starts = q.Action == MirrorCutover || q.Action == MirrorFailover || q.Action == MirrorRecover
	case MirrorBack.key:
		in.Looks = MirrorBack.decode(body).Step == BackRead
	case ClaimStore.key:
		in.Looks = ClaimStore.decode(body).DryRun
	case DeleteBackup.key:
		in.Looks = DeleteBackup.decode(body).DryRun
	case StartRestore.key:
		in = Intent{Looks: StartRestore.decode(body).DryRun, Starts: true}
	case CancelRestore.key:
		in.Looks = CancelRestore.decode(body).DryRun
	case CheckStore.key, VerifyBackup.key, NotifyTest.key:
		in.Looks = true
	}
	return in
}

//go:noinline
func (Method[Q, A]) decode(body []byte) (q Q) {
	_ = json.Unmarshal(body, &q) // a body that does not decode reaches no handler
	return q
}
