// Package brokerops drains and decommissions brokers.
package brokerops

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ResponseError turns a broker's answer to a change into an error of the kind that its code says.
func ResponseError(err error, f kctlmsg.Failure) error {
	if err != nil || f.Err() == nil {
		return err
	}
	var kind operr.Kind
	switch {
	case f.Code == kerr.BrokerIDNotRegistered.Code:
		kind = operr.NotFound
	case f.Code == kerr.NotController.Code, f.Code == kerr.InvalidRequest.Code:
		kind = operr.Precondition
	}
	return &operr.Error{Kind: kind, Text: f.Reason}
}

func isMissing(err error) bool {
	f, ok := errors.AsType[*operr.Error](err)
	return ok && f.Kind == operr.NotFound
}
