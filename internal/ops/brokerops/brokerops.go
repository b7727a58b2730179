// Package brokerops takes brokers out of service. Drain moves a broker's partition leaderships to
// other brokers. Decommission reassigns its replicas, and then removes it from the cluster.
package brokerops

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ResponseError returns err if the request itself has failed. Otherwise it converts the failure in
// the broker's response, if any, into an error whose kind depends on the error code.
func ResponseError(err error, f kctlmsg.Failure) error {
	if err != nil || f.Err() == nil {
		return err
	}
	var kind operr.Kind
	switch {
	case f.Code == kerr.BrokerIDNotRegistered.Code:
		kind = operr.KindNotFound
	case f.Code == kerr.NotController.Code, f.Code == kerr.InvalidRequest.Code:
		kind = operr.KindPrecondition
	}
	return &operr.Error{Kind: kind, Text: f.Reason}
}

func isMissing(err error) bool {
	f, ok := errors.AsType[*operr.Error](err)
	return ok && f.Kind == operr.KindNotFound
}
