package ops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/fault"
	"github.com/karstlog/karst/protocol/private"
)

// ErrCannotRevoke means that no broker has the request: they are Apache Kafka, or of level 2 or
// less.
var ErrCannotRevoke = errors.New("no broker of this cluster can end a user's connections")

// Revocation is a stored revocation, with the brokers that have not confirmed it.
type Revocation struct{ private.Revoked }

// Revoke ends a principal's access on all brokers. An error means that it may not be stored.
func (c Client) Revoke(ctx context.Context, q private.RevokeRequest) (Revocation, error) {
	b, err := c.brokerWith(ctx, private.RevokeKey)
	if err != nil {
		return Revocation{}, err
	}
	answer, err := private.Revoke.Call(ctx, b, q)
	if err == nil && answer.Err() != nil {
		err = fault.Kafka(answer.Code, &answer.Reason)
	}
	return Revocation{answer}, err
}

// brokerWith returns the first broker that answers and lists a request, so a suspended one delays
// nothing.
func (c Client) brokerWith(ctx context.Context, key int16) (*kgo.Broker, error) {
	cluster, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(ctx, c.Kafka)
	if err != nil {
		return nil, err
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	type answer struct {
		broker *kgo.Broker
		err    error
	}
	answers := make(chan answer, len(cluster.Brokers))
	for _, listed := range cluster.Brokers {
		asking.Go(func() {
			b := c.Kafka.Broker(int(listed.NodeID))
			req := kmsg.NewPtrApiVersionsRequest()
			req.ClientSoftwareName, req.ClientSoftwareVersion = "kctl", "1"
			versions, err := req.RequestWith(ctx, b)
			isKey := func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == key }
			if err == nil && !slices.ContainsFunc(versions.ApiKeys, isKey) {
				err = ErrCannotRevoke
			}
			answers <- answer{b, err}
		})
	}
	var errs []error
	for range cluster.Brokers {
		a := <-answers
		if a.err == nil {
			return a.broker, nil
		}
		errs = append(errs, a.err)
	}
	if len(errs) == 0 || slices.Contains(errs, ErrCannotRevoke) {
		return nil, ErrCannotRevoke
	}
	return nil, errs[0]
}

// Complete reports whether no broker can still serve the principal's old logins.
func (r Revocation) Complete() bool { return len(r.Unreached)+len(r.OlderRelease) == 0 }

// Remarks names the brokers that have not confirmed, in sentences; "" if all have.
func (r Revocation) Remarks() string {
	var remarks []string
	for _, group := range []struct {
		ids  []int32
		text string
	}{
		{r.Unreached, "could not be reached and may still serve the user, until it has caught up or is stopped"},
		{r.OlderRelease, "runs an older release and keeps the user's connections open; restart or upgrade it"},
		{r.Stopped, "is stopped, and applies the change before it serves again"},
	} {
		for _, id := range group.ids {
			remarks = append(remarks, fmt.Sprintf("broker %d %s", id, group.text))
		}
	}
	return strings.Join(remarks, "; ")
}
