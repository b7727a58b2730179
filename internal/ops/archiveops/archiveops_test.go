package archiveops

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// fakeBackup is a backup with 100 bytes for each verification step. Step i returns the problem or
// the error at i, if any.
type fakeBackup struct {
	BackupReader
	problems []string
	errs     map[int]error
}

func (s fakeBackup) VerifyStep(_ context.Context, q kctlmsg.VerifyBackupRequest) (kctlmsg.VerifyBackupResponse, error) {
	i, _ := strconv.Atoi(q.Next)
	v := kctlmsg.VerifyBackupResponse{Backup: kctlmsg.Backup{Name: "p", Bytes: 100 * int64(len(s.problems))}, Objects: 1, Bytes: 100}
	if i > 0 && q.Backup != "p" {
		return v, errors.New("a later step would check a newer point")
	}
	if s.problems[i] != "" {
		v.Problems = []kctlmsg.Note{{Text: s.problems[i]}}
	}
	if i+1 < len(s.problems) {
		v.Next = strconv.Itoa(i + 1)
	}
	return v, s.errs[i]
}

func TestVerifyRunsAllStepsAndSumsTheirResults(t *testing.T) {
	var percents []int64
	backup := fakeBackup{problems: []string{"first", "", "", "last"}}
	sum, err := VerifyBackup(t.Context(), backup, kctlmsg.VerifyBackupRequest{}, func(p Progress) {
		percents = append(percents, p.Percent())
	})
	if err != nil || sum.Objects != 4 || sum.Bytes != 400 || !slices.Equal(percents, []int64{25, 50, 75}) ||
		!slices.Equal(sum.Problems, []kctlmsg.Note{{Text: "first"}, {Text: "last"}}) {
		t.Errorf("%+v, %v, progress %v", sum, err, percents)
	}
	backup.errs = map[int]error{2: context.DeadlineExceeded}
	if _, err := VerifyBackup(t.Context(), backup, kctlmsg.VerifyBackupRequest{}, func(Progress) {}); err == nil {
		t.Error("a check that broke off has passed")
	}
}

func TestThrottledRequestIsRetried(t *testing.T) {
	for cause, want := range map[kctlmsg.Cause]bool{kctlmsg.CauseStoreThrottled: true, "": false} {
		c := Client{Timeout: time.Hour}
		err := rejectionError(kctlmsg.Failure{Code: -1, Reason: "why", Cause: cause})
		if got := c.retriable(err); got != want || !errors.As(err, new(*operr.Error)) {
			t.Errorf("cause %q: retriable is %v for %v", cause, got, err)
		}
	}
}

func TestRestoreSucceedsOnlyInStateDone(t *testing.T) {
	for _, state := range []string{kctlmsg.RestoreDone, kctlmsg.RestoreCancelled, kctlmsg.RestoreFailed, "NEW"} {
		if err := restoreOutcome(kctlmsg.RestoreStatus{State: state}); (err == nil) != (state == kctlmsg.RestoreDone) {
			t.Errorf("%s: %v", state, err)
		}
	}
}

func TestProgressTextHandlesUnknownValues(t *testing.T) {
	for want, p := range map[string]Progress{
		"copying: 25% of 400 B, time left 3m":      {"copying", 400, 300, time.Minute},
		"copying: 0% of 400 B, time left unknown":  {"copying", 400, 400, time.Minute},
		"copying: 99% of 1.0 TiB, time left 0ms":   {"copying", 1 << 40, 1, time.Minute},
		"copying: 0% of 500 B, time left unknown":  {"copying", 400, 500, time.Minute},
		"skewed: 25% of 400 B, time left unknown":  {"skewed", 400, 300, -time.Minute},
		"stalled: 0% of 4.0 EiB, time left 365d":   {"stalled", 1 << 62, 1<<62 - 1, time.Hour},
		"opening the topics":                       {"opening the topics", 400, 0, time.Minute},
		"a leader has not reported what it copied": {"a leader has not reported what it copied", 400, -1, time.Minute},
	} {
		if got := p.String(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
