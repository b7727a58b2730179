package broker

import (
	"context"
	"errors"

	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/protocol/private"
)

// KctlFailure translates an error for a private request, by the same table as for Kafka's requests.
func KctlFailure(err error) private.Failure {
	switch {
	case err == nil:
		return private.Failure{}
	case errors.As(err, new(*quorum.NotLeaderError)), errors.Is(err, context.DeadlineExceeded):
		return private.Failure{
			Code: codeNotController,
			Reason: "the cluster's metadata log has no leader, so no changes can be made; a majority of the voters " +
				"must be running",
		}
	}
	return private.Failure{Code: codeOf(err), Reason: err.Error()}
}
