package share

import (
	"strings"
	"testing"
)

// Both errors have the code INVALID_RECORD_STATE, so workers distinguish them by their messages,
// as they do with Apache Kafka.
func TestOnlyErrNoRenewalMentionsRenewal(t *testing.T) {
	const word = "renew"
	if !strings.Contains(ErrLockRenewalDisabled.Error(), word) || strings.Contains(ErrNotAcquired.Error(), word) {
		t.Errorf("%q must contain %q, and %q must not", ErrLockRenewalDisabled, word, ErrNotAcquired)
	}
}
