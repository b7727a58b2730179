package clustercmd

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/protocol/private"
)

func TestRefusalIsKnownByCodeOrByText(t *testing.T) {
	for _, f := range []private.Failure{{Code: 42, Reason: "other words"}, {Code: -1, Reason: "broker 3 still has 2 replicas"}} {
		if status, _ := exit.Classify(refusalError(nil, f)); status != exit.Precondition {
			t.Errorf("%+v: status %d", f, status)
		}
	}
}
