package retriable

import (
	"crypto/tls"
	"fmt"
	"io"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A consumer must keep running after the errors that are only informational.
func TestPollErrorClassification(t *testing.T) {
	session := func(err error) error { return fmt.Errorf("t-0: %w", &kgo.ErrGroupSession{Err: err}) }
	for err, want := range map[error]bool{
		&kgo.ErrDataLoss{}:                           true,
		session(kerr.UnknownMemberID):                true,
		session(kerr.CoordinatorNotAvailable):        true,
		session(io.EOF):                              true,
		session(kerr.GroupAuthorizationFailed):       false,
		session(kerr.SaslAuthenticationFailed):       false,
		session(kerr.FencedInstanceID):               false,
		session(kerr.InvalidSessionTimeout):          false,
		session(&tls.CertificateVerificationError{}): false,
		kerr.TopicAuthorizationFailed:                false,
		kerr.OffsetOutOfRange:                        false,
		kgo.ErrClientClosed:                          false,
	} {
		if IsPollError(err) != want {
			t.Errorf("%v: passes is %t", err, !want)
		}
	}
}
