package ops

import (
	"context"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// BrokerSupporting queries all brokers concurrently, and returns the first that responds and
// supports the given API key. A suspended broker therefore causes no delay. If the brokers do not
// support the key, it returns the error passed as missing.
func (c Client) BrokerSupporting(ctx context.Context, key int16, missing error) (*kgo.Broker, error) {
	cluster, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(ctx, c.Kafka)
	if err != nil {
		return nil, err
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	type result struct {
		broker *kgo.Broker
		err    error
	}
	results := make(chan result, len(cluster.Brokers))
	for _, listed := range cluster.Brokers {
		asking.Go(func() {
			keys, err := apiKeys(ctx, c.Broker(listed.NodeID))
			if err == nil && !slices.Contains(keys, key) {
				err = missing
			}
			results <- result{c.Kafka.Broker(int(listed.NodeID)), err}
		})
	}
	var errs []error
	for range cluster.Brokers {
		a := <-results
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

// Broker returns a requestor for one broker. Like Client.Kafka, and unlike a kgo.Broker, it adds
// the client's software name and version to an ApiVersions request.
func (c Client) Broker(id int32) kmsg.Requestor { return oneBroker{c.Kafka, id} }

type oneBroker struct {
	client *kgo.Client
	id     int32
}

// Request implements kmsg.Requestor.
func (b oneBroker) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if versions, ok := req.(*kmsg.ApiVersionsRequest); ok {
		software := b.client.OptValues(kgo.SoftwareNameAndVersion)
		versions.ClientSoftwareName, versions.ClientSoftwareVersion = software[0].(string), software[1].(string)
	}
	return b.client.Broker(int(b.id)).Request(ctx, req)
}

// apiKeys returns the API keys that a broker offers to this client. broker must be Client.Kafka or
// a result of Client.Broker, which add the client's own software name and version: a broker
// identifies a connection by the last ones that it has received.
func apiKeys(ctx context.Context, broker kmsg.Requestor) (keys []int16, _ error) {
	versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, broker)
	if err != nil {
		return nil, err
	}
	for _, k := range versions.ApiKeys {
		keys = append(keys, k.ApiKey)
	}
	return keys, nil
}
