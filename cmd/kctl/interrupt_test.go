package main

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// quietInput is an io.Reader that calls waiting, and then blocks until the test ends.
type quietInput struct {
	t       *testing.T
	waiting func()
}

func (q quietInput) Read([]byte) (int, error) {
	q.waiting()
	select {
	case <-q.t.Context().Done():
	case <-time.After(time.Minute):
		q.t.Error("the command has gone on waiting")
	}
	return 0, io.EOF
}

func TestEveryWaitForInputEndsAtAnInterrupt(t *testing.T) {
	w := startSecured(t, t.TempDir())
	w.expect("topic create t", 0)
	w.expect("acl create --allow u --op read --topic t", 0)
	lines := [][]string{{"config", "validate", "-"}}
	for _, line := range []string{
		"produce t", "produce t --input csv", "produce t --input jsonl", `produce t --parse %v\n`, "topic delete t",
		"apply -f -", "group import g", "schema register s -f -", "user create u --password-file -",
		"partition reassign --file -", "kafka-console-producer --topic t", "kafka-acls --remove --topic t",
	} {
		lines = append(lines, w.argv(line))
	}
	for _, argv := range lines {
		ctx, interrupt := context.WithCancel(t.Context())
		s, _, errOut := clitest.NewSession("", nil)
		s.In, s.InTTY = io.MultiReader(strings.NewReader("t"), quietInput{t, interrupt}), true
		if status := s.ReportError(run(ctx, s, argv)); status != exit.Interrupted {
			t.Errorf("kctl %s: status %d, %s", argv, status, errOut)
		}
		interrupt()
	}
	if got := w.expect("consume t -s start --exit", 0); got != "" {
		t.Errorf("half a line was written: %q", got)
	}
}

func TestRejectedRecordIsReportedWhileStdinIsIdle(t *testing.T) {
	w := startSingleBroker(t)
	w.expect("topic create t -c cleanup.policy=compact", 0)
	s, _, errOut := clitest.NewSession("", nil)
	s.In = io.MultiReader(strings.NewReader("no key\n"), quietInput{t, func() {}})
	if s.ReportError(run(t.Context(), s, w.argv("produce t"))) == 0 || !strings.Contains(errOut.String(), "record 1") {
		t.Error(errOut)
	}
}
