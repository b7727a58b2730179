package ops

import (
	"context"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// BrokerWith asks all brokers at once, and returns the first that answers and supports the request
// with the given API key. A suspended broker thus delays nothing. If the brokers do not support the
// request, it returns the error passed as missing.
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
			keys, err := apiKeys(ctx, b)
			if err == nil && !slices.Contains(keys, key) {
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

// apiKeys returns the keys of the requests that a broker supports, including Karst's own.
func apiKeys(ctx context.Context, broker kmsg.Requestor) (keys []int16, _ error) {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = "kctl", "1"
	versions, err := req.RequestWith(ctx, broker)
	if err != nil {
		return nil, err
	}
	for _, k := range versions.ApiKeys {
		keys = append(keys, k.ApiKey)
	}
	return keys, nil
}
