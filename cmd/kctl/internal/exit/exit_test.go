package exit

import (
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/operr"
)

func TestOperationErrorsMapToExitStatuses(t *testing.T) {
	missing := &operr.Error{Kind: operr.KindNotFound, Text: "gone", Advice: "look"}
	for _, c := range []struct {
		err    error
		status int
		advice string
	}{
		{operr.Invalidf("no"), Usage, "--help"},
		{Wrap("topic t", missing), NotFound, "look"},
		{&operr.Error{Kind: operr.KindConflict}, Conflict, ""},
		{&operr.Error{Kind: operr.KindTimeout}, Timeout, ""},
		{&operr.Error{Kind: operr.KindPrecondition, Err: kerr.UnknownMemberID}, PreconditionFailed, ""},
		{Wrap("all", Join(nil, missing, kerr.TopicAlreadyExists)), NotFound, "look"},
		{Join(kerr.TopicAlreadyExists, missing), Conflict, "--if-not-exists"},
		{&net.OpError{Op: "listen", Err: syscall.EADDRNOTAVAIL}, Timeout, "configuration of another host"},
		{&net.OpError{Op: "dial", Err: syscall.EADDRNOTAVAIL}, Timeout, "check -b"},
	} {
		if status, advice := Classify(c.err); status != c.status || !strings.Contains(advice, c.advice) {
			t.Errorf("%v: %d, %q", c.err, status, advice)
		}
	}
}

func TestOpsAndCommandsClassifyDenialsAlike(t *testing.T) {
	errs := []error{Wrap("login", &Error{Status: Denied}), &Error{Status: Usage}}
	for _, k := range LookupKafkaErrors(nil) {
		errs = append(errs, k)
	}
	for _, err := range errs {
		if IsDenied(err) != operr.IsDenied(err) {
			t.Errorf("%v: denied here: %v", err, IsDenied(err))
		}
	}
}
