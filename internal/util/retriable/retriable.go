// Package retriable identifies the errors from which a franz-go consumer recovers automatically.
//
// A poll returns two kinds of errors in one list. Some need an operator, such as a missing
// permission. The others are only informational: franz-go has already rejoined the group, or has
// moved to the offset at which the log continues. A consumer that exited on those would fail after
// every long stall and every coordinator restart.
package retriable

import (
	"context"
	"crypto/tls"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// IsPollError reports whether an error of a poll is only informational, so that franz-go continues
// automatically. It returns false for errors that every retry would get again: failed authorization
// or authentication, a fenced static member, or a setting that the group does not accept.
func IsPollError(err error) bool {
	if _, ok := errors.AsType[*kgo.ErrDataLoss](err); ok {
		return true
	}
	if _, ok := errors.AsType[*kgo.ErrGroupSession](err); !ok {
		return false
	}
	if kafkaErr, ok := errors.AsType[*kerr.Error](err); ok {
		return kafkaErr.Retriable || IsCommitError(err)
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return !untrusted
}

// IsMetadataError reports whether an error of a poll means that franz-go cannot load the cluster's
// metadata. The client keeps retrying. The cause is often temporary even though it looks like a
// wrong TLS or SASL setting: a proxy, or a port that Docker publishes, closes new connections while
// the broker is down.
func IsMetadataError(e kgo.FetchError) bool {
	ended := errors.Is(e.Err, kgo.ErrClientClosed) || errors.Is(e.Err, context.Canceled) ||
		errors.Is(e.Err, context.DeadlineExceeded)
	return e.Topic == "" && e.Partition == -1 && !ended
}

// IsCommitError reports whether a commit failed because the group has rebalanced or removed the
// member. The member rejoins, and the next owner of each partition starts at the last committed
// offset.
func IsCommitError(err error) bool {
	kafkaErr, _ := errors.AsType[*kerr.Error](err)
	switch kafkaErr {
	case kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.RebalanceInProgress, kerr.StaleMemberEpoch,
		kerr.FencedMemberEpoch:
		return true
	}
	return false
}
