package main

import (
	"io"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/karsttest"
)

// delayedInput simulates a user who responds to a prompt only after something else has happened.
type delayedInput struct {
	meanwhile func()
	answer    string
}

func (a delayedInput) Read(p []byte) (int, error) {
	a.meanwhile()
	return copy(p, a.answer), io.EOF
}

func TestAConfirmationDoesNotApplyToARecreatedTopic(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "old", 1)
	for _, line := range []string{"topic delete t", "topic trim t --before-offset end"} {
		session, _, _ := clitest.NewSession("", nil)
		session.InTTY, session.In = true, delayedInput{answer: "t\n", meanwhile: func() {
			w.expect("topic delete t --yes", 0)
			w.expect("topic create t -p 1", 0)
			newHarness(t, w.addr).fill("t", "new", 1)
		}}
		if err := run(t.Context(), session, w.argv(line)); err == nil || !strings.Contains(err.Error(), "recreated") {
			t.Errorf("kctl %s: %v", line, err)
		}
		w.expect("consume t --start start --exit", 0, "new")
	}
}
