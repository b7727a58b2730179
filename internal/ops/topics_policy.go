package ops

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops/operr"
)

// TopicConfigValues returns the value of one setting for each topic that has it, and whose settings
// the user may see.
func (c Client) TopicConfigValues(ctx context.Context, setting string, topics ...string) (map[string]string, error) {
	if len(topics) == 0 {
		return nil, nil
	}
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range topics {
		req.Resources = append(req.Resources, TopicResource(name).DescribeRequest([]string{setting}).Resources...)
	}
	resp, err := req.RequestWith(ctx, BestEffortRequestor(ChunkingRequestor(c.Kafka)))
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for _, r := range resp.Resources {
		for _, s := range r.Configs {
			if s.Name == setting && s.Value != nil {
				values[r.ResourceName] = *s.Value
			}
		}
	}
	return values, nil
}

// TopicProtection determines which of the topics are protected. It is for the requests that have no
// dry run or no error message. A topic counts as unprotected if the brokers do not report the
// setting, also after an error.
func (c Client) TopicProtection(ctx context.Context, topics ...string) (controller.TopicProtection, error) {
	values, err := c.TopicConfigValues(ctx, config.ProtectedTopicsKey, topics...)
	return func(topic string) bool { return values[topic] == "true" }, err
}

// PolicyViolation returns an error of the topic policy as a broker reports it, or nil for nil.
func PolicyViolation(err error) error {
	if err == nil {
		return nil
	}
	return operr.WithMessage(kerr.PolicyViolation, err.Error())
}
