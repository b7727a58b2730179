package replication

import (
	"testing"
	"time"
)

func TestSenderSendsAheadOnlyWithinRunAndGrant(t *testing.T) {
	var s SendAheadSender
	want := func(what string, from int64, ahead bool) {
		t.Helper()
		if got := s.NextPosition().From; got != from || s.MaySend(100) != ahead {
			t.Errorf("%s: next is %d, sends ahead: %v", what, got, s.MaySend(100))
		}
	}
	s.RecordFetch(10, SendAheadWindow{Run: 1, Ahead: 50})
	s.RecordSent(s.NextPosition(), 20, 30)
	want("within the grant", 20, true)
	s.RecordSent(s.NextPosition(), 30, 30)
	want("beyond the grant", 30, false)
	s.RecordFetch(20, SendAheadWindow{Run: 1, Received: 30, Ahead: 50})
	want("after an acknowledgement", 30, true)
	late := s.NextPosition()
	s.RecordFetch(15, SendAheadWindow{Run: 2, Ahead: 50})
	s.RecordSent(late, 40, 30)
	want("in a new run", 15, true)
	s.RecordSent(s.NextPosition(), NoOffset, 30)
	want("after records of unknown end", NoOffset, false)
	s.RecordFetch(17, SendAheadWindow{Run: 2, Received: 30, Ahead: 50})
	want("once those are acknowledged", 17, true)

	for range 2 { // without a grant, a follower gets what each fetch asks for
		s.RecordFetch(5, SendAheadWindow{})
		want("without a grant", 5, false)
		s.RecordSent(s.NextPosition(), 9, 30)
	}
}

func TestReceiverAcceptsOnlyResponsesOfCurrentRun(t *testing.T) {
	var r SendAheadReceiver
	if g := r.NextWindow(7, 50); g != (SendAheadWindow{Run: 7}) {
		t.Errorf("a new run grants %+v", g)
	}
	r.RecordAppend(30)
	if g := r.NextWindow(8, 50); g != (SendAheadWindow{Run: 7, Received: 30, Ahead: 50}) {
		t.Errorf("a run that works grants %+v", g)
	}
	f, log := following(3), LogState{End: 20, LastEpoch: 3}
	for from, want := range map[int64]ActionKind{10: ActionIgnore, 20: ActionAppend, 30: ActionIgnore} {
		q, current := r.RequestFor(SendAheadPosition{7, from}, f.NextFetch(log))
		if got := f.HandleResponse(FetchResponse{Request: q}, log, nil).Kind; !current || got != want {
			t.Errorf("a response from %d: action %d, want %d", from, got, want)
		}
	}
	r.EndRun()
	r.NextWindow(9, 50)
	if _, current := r.RequestFor(SendAheadPosition{7, 20}, f.NextFetch(log)); current {
		t.Error("a response of an ended run is taken")
	}
}

// A leader that always has records to send never runs out of waiting fetches, even if its followers
// are far away.
func TestPipelineSpreadsResponsesOverTheRoundTrip(t *testing.T) {
	for trip, most := range map[time.Duration]int{2 * time.Millisecond: 3, 40 * time.Millisecond: 11, 250 * time.Millisecond: 26} {
		var p ResponsePipeline
		var sent []time.Time
		began, acked, peak := time.Unix(1, 0), 0, 0
		for now := began; now.Sub(began) < 20*trip; now = now.Add(20 * time.Microsecond) {
			for ; acked < len(sent) && now.Sub(sent[acked]) >= trip; acked++ {
				if at := p.RecordAck(int64(acked + 1)); !at.Equal(sent[acked]) {
					t.Fatalf("response %d was made at %s, not at %s", acked, sent[acked], at)
				}
			}
			if !now.Before(p.NextSendTime()) {
				p.BeginResponse(now)
				sent = append(sent, now)
			}
			if now.Sub(began) > 10*trip {
				peak = max(peak, len(sent)-acked)
			}
		}
		if peak > most || peak < most-2 {
			t.Errorf("%d responses are in flight in %s, want about %d", peak, trip, most)
		}
	}
}
