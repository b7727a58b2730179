package ops

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A dry run changes nothing, and `done` follows an effect that a new client sees.
func TestRunnerReportsDoneOnlyAfterConfirm(t *testing.T) {
	for _, c := range []struct{ given, want string }{
		{"", "ask apply confirm done"},
		{"harmless", "apply confirm done"},
		{"dry", "show rehearse planned"},
		{"dry yes", "show rehearse planned"},
		{"dry bad-rehearse", "show rehearse failed"},
		{"bad-ask", "ask failed"},
		{"yes", "apply confirm done"},
		{"yes counted", "show apply confirm done"},
		{"yes ordered", "show apply confirm done"},
		{"yes bad-apply", "apply failed"},
		{"yes bad-apply partly", "apply confirm done"},
		{"yes bad-confirm", "apply confirm unconfirmed"},
		{"yes bad-confirm running", "apply confirm started"},
		{"yes no-wait running", "apply started"},
	} {
		has := func(word string) bool { return slices.Contains(strings.Fields(c.given), word) }
		var got []string
		step := func(name string) ChangeStep {
			return func(context.Context) error {
				got = append(got, name)
				if !has("bad-" + name) {
					return nil
				}
				return PartialFailure(strings.Count(c.given, "partly"), io.EOF)
			}
		}
		ch := Change{
			Losses: KnownLosses("all"), Explicit: has("ordered"), AlwaysShowLosses: has("counted"),
			Running: func() bool { return has("running") },
			DryRun:  step("rehearse"), Apply: step("apply"), Confirm: step("confirm"),
		}
		if has("harmless") {
			ch.Losses = KnownLosses()
		}
		status, err := ChangeRunner{
			DryRun: has("dry"), Approved: has("yes"), NoWait: has("no-wait"),
			Prompt:     func([]string) error { return step("ask")(t.Context()) },
			ShowLosses: func([]string) { got = append(got, "show") },
		}.Run(t.Context(), ch)
		if strings.Join(append(got, status), " ") != c.want || (err != nil) != strings.Contains(c.given, "bad-") {
			t.Errorf("%s: %v, %s, %v; want %s", c.given, got, status, err, c.want)
		}
	}
}

func TestTimeAtThePromptDoesNotCountTowardsTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := ChangeRunner{Timeout: time.Second, Prompt: func([]string) error { time.Sleep(time.Hour); return nil }}
		if status, err := r.Run(t.Context(), Change{Losses: KnownLosses("all"), Apply: context.Cause}); status != ChangeDone {
			t.Error(status, err)
		}
	})
}
