package kctlapi

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/errorstats"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/commitlog"
)

func TestResponsesIncludeCauseCode(t *testing.T) {
	check := func(want, got kctlmsg.Cause, text string) {
		t.Helper()
		if got != want {
			t.Errorf("%q has the cause %q, want %q", text, got, want)
		}
		if want != "" && !kctlmsg.Cause("").Is(want, text) {
			t.Errorf("the previous release does not recognize %q as %s", text, want)
		}
	}
	other := errors.New("other")
	for _, c := range []struct {
		problem replica.Problem
		want    kctlmsg.Cause
	}{
		{replica.Problem{OpenErr: &commitlog.EpochAheadError{}}, kctlmsg.CauseMetadataOlderThanLog},
		{replica.Problem{OpenErr: &commitlog.EpochAheadError{Corruption: other}}, ""},
		{replica.Problem{AwaitsArchive: &replica.ArchiveCatchUpError{Err: replica.ErrStoreUnclaimed}}, kctlmsg.CauseStoreUnclaimed},
		{replica.Problem{AwaitsArchive: &replica.ArchiveCatchUpError{Unclaimed: true, Err: other}}, ""},
	} {
		l := describeProblem(c.problem)
		check(c.want, l.Cause, l.Reason)
	}
	for err, want := range map[error]kctlmsg.Cause{
		fmt.Errorf("get: %w", objstore.ErrThrottled):                 kctlmsg.CauseStoreThrottled,
		errors.Join(objstore.ErrThrottled, context.DeadlineExceeded): kctlmsg.CauseStoreThrottled,
		other: "",
	} {
		f := storeFailure(err)
		check(want, f.Cause, f.Reason)
	}
	large := errorstats.ClientError{BatchTooLarge: true, Reason: new(batch.TooLargeError).Error()}
	r := describeRejections([]errorstats.Streak{{ClientError: large}}, denyListCaller{})[0]
	check(kctlmsg.CauseBatchTooLarge, r.Cause, r.Reason)
}
