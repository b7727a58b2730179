package sasl

import (
	"bytes"
	"context"
	"fmt"

	"github.com/karstlog/karst/protocol"
)

// StartPlain starts a PLAIN exchange (RFC 4616). static holds the passwords of a JAAS configuration
// by user. The error messages are Kafka's.
func (a *Accounts) StartPlain(static map[string]string) protocol.SASLExchange {
	return func(ctx context.Context, message []byte) protocol.SASLStep {
		fields := bytes.SplitN(message, []byte{0}, 4)
		if len(fields) != 3 {
			return failed("", fmt.Sprintf("Invalid SASL/PLAIN response: expected 3 tokens, got %d", len(fields)), "")
		}
		authorizationID, user, password := string(fields[0]), string(fields[1]), string(fields[2])
		principal := userPrefix + user
		switch {
		case user == "":
			return failed("", "Authentication failed: username not specified", "")
		case password == "":
			return failed(principal, "Authentication failed: password not specified", "")
		case !a.CheckPassword(ctx, static, user, password):
			return failed(principal, "Authentication failed: Invalid username or password", "")
		case authorizationID != "" && authorizationID != user:
			return failed(principal, otherAuthorizationID, "")
		}
		return protocol.SASLStep{Principal: principal, Done: true}
	}
}
