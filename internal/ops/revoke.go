package ops

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ErrCannotRevoke means that no broker supports the Revoke request, as with Apache Kafka.
var ErrCannotRevoke = errors.New("no broker in this cluster supports closing a user's connections")

// Revocation is a stored revocation, with the brokers that have not confirmed it.
type Revocation struct {
	kctlmsg.RevokePrincipalResponse
}

// Revoke ends a principal's access on all brokers. After an error, the revocation may or may not be
// stored.
func (c Client) Revoke(ctx context.Context, q kctlmsg.RevokePrincipalRequest) (Revocation, error) {
	b, err := c.BrokerSupporting(ctx, kctlmsg.RevokePrincipalKey, ErrCannotRevoke)
	if err != nil {
		return Revocation{}, err
	}
	resp, err := kctlmsg.RevokePrincipal.Call(ctx, b, q)
	if err == nil && resp.Err() != nil {
		err = operr.FromCode(resp.Code, &resp.Reason)
	}
	return Revocation{resp}, err
}

// Complete reports whether no broker can still serve the principal's existing sessions.
func (r Revocation) Complete() bool { return len(r.Unreachable) == 0 }

// Warning describes the brokers that have not confirmed the revocation, or returns "" if all have.
func (r Revocation) Warning() string {
	var remarks []string
	for _, group := range []struct {
		ids  []int32
		text string
	}{
		{r.Unreachable, "is unreachable, and may still serve the user until it receives the change or is stopped"},
		{r.Stopped, "is stopped, and will apply the change before it serves clients again"},
	} {
		for _, id := range group.ids {
			remarks = append(remarks, fmt.Sprintf("broker %d %s", id, group.text))
		}
	}
	return strings.Join(remarks, "; ")
}
