package ops

import (
	"context"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// BrokerWith returns the first broker that answers and lists a request, so a suspended one delays
// nothing. If the brokers lack the request, the error is missing.
func (c Client) BrokerWith(ctx context.Context, key int16, missing error) (*kgo.Broker, error) {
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
				err = missing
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
	if len(errs) == 0 || slices.Contains(errs, missing) {
		return nil, missing
	}
	return nil, errs[0]
}
