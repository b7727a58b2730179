package kctlmsg

import "testing"

func TestErrorTextIsMatchedOnlyWithoutACause(t *testing.T) {
	const text = "the cluster was recovered: run kctl store claim"
	for _, c := range []struct {
		sent Cause
		text string
		want bool
	}{
		{CauseStoreUnclaimed, "other words", true},
		{CauseStoreThrottled, text, false},
		{"", text, true},
		{"", "other words", false},
	} {
		if got := c.sent.Is(CauseStoreUnclaimed, c.text); got != c.want {
			t.Errorf("cause %q with text %q: got %v", c.sent, c.text, got)
		}
	}
}
