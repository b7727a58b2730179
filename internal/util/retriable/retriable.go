// Package retriable tells which errors of a franz-go consumer go away by themselves.
//
// A poll returns two kinds of errors in one list. Some need a person, such as a missing permission.
// The others are only notices: franz-go has already rejoined the group or moved to where the log
// continues. A consumer that exits on such a notice would fail at every long pause and coordinator
// restart.
package retriable

import (
	"context"
	"crypto/tls"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// PollError reports whether an error of a poll is only a notice, after which franz-go continues by
// itself. Errors that every new attempt would meet again are not: authorization, a login, a fenced
// static member, or a setting that the group does not accept.
func PollError(err error) bool {
	if _, ok := errors.AsType[*kgo.ErrDataLoss](err); ok {
		return true
	}
	if _, ok := errors.AsType[*kgo.ErrGroupSession](err); !ok {
		return false
	}
	if kafkaErr, ok := errors.AsType[*kerr.Error](err); ok {
		return kafkaErr.Retriable || CommitError(err)
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return !untrusted
}

// MetadataError reports whether an error of a poll says that franz-go cannot load the cluster's metadata.
// It keeps trying, and the cause is often temporary although it looks like a wrong TLS or SASL
// setting: a proxy or a port that Docker publishes closes new connections while the broker is down.
func MetadataError(e kgo.FetchError) bool {
	ended := errors.Is(e.Err, kgo.ErrClientClosed) || errors.Is(e.Err, context.Canceled) ||
		errors.Is(e.Err, context.DeadlineExceeded)
	return e.Topic == "" && e.Partition == -1 && !ended
}

// CommitError reports whether a commit failed because the group has rebalanced or dropped the member.
// The member joins again, and the next owner of each partition starts at the last committed offset.
func CommitError(err error) bool {
	kafkaErr, _ := errors.AsType[*kerr.Error](err)
	switch kafkaErr {
	case kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.RebalanceInProgress, kerr.StaleMemberEpoch,
		kerr.FencedMemberEpoch:
		return true
	}
	return false
}
