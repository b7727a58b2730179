package transport

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestUrgentCallIsNotBlockedBySlowCall(t *testing.T) {
	w := &testNetwork{}
	a, _ := w.start(t, setup{id: 1}), w.start(t, setup{id: 2})
	if _, err := a.Call(within(t), 2, beat(1)); err != nil {
		t.Fatal(err)
	}
	impatient, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := a.Call(impatient, 2, kmsg.NewPtrFindCoordinatorRequest()); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("the call that is never answered: %v", err)
	}
	if _, err := a.CallUrgent(within(t), 2, beat(2)); err != nil {
		t.Error(err)
	}
}

func TestStalledProcessIsStillListening(t *testing.T) {
	w := &testNetwork{}
	a := w.start(t, setup{id: 1})
	port, err := net.Listen("tcp", "127.0.0.1:0") // nobody accepts
	if err != nil {
		t.Fatal(err)
	}
	w.set(2, port.Addr().String())
	if !a.IsListening(within(t), 2) {
		t.Error("an open port does not listen")
	}
	if err := port.Close(); err != nil || a.IsListening(within(t), 2) {
		t.Errorf("a closed port listens (%v)", err)
	}
}
