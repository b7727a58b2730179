package configops

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
)

// anyBroker stands for the broker that happened to describe a topic.
const anyBroker = -1

// ConfigsKeptOnReplace is the client side of controller.ConfigsKeptOnReplace: it returns the
// settings that a topic keeps when a full replacement omits them. It warns where such a value is
// less safe than the topic's current one.
func ConfigsKeptOnReplace(ctx context.Context, c ops.Client, topic string, named []string) (map[string]string, error) {
	described, err := describe(ctx, c, ops.TopicResource(topic))
	l := layersOf(described, nil, "", anyBroker)
	chosen := controller.ConfigsKeptOnReplace(l.Topic, topic, named)
	for _, key := range slices.Sorted(maps.Keys(chosen)) {
		if harm := config.DescribeRemovalRisk(config.ScopeTopic, key, l, config.Layers{Topic: chosen}); harm != "" {
			c.Warn("topic %s: omitting %s %s", topic, key, harm)
		}
	}
	return chosen, operr.Wrap("topic "+topic, err)
}

// WarnOfReducedSafety warns if unsetting a setting reduces data safety or security. Call it before
// the change.
func WarnOfReducedSafety(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration) {
	// A broker that hangs must not use up the time of the change.
	brief, cancel := context.WithTimeout(ctx, min(planTimeout, c.Timeout/4))
	defer cancel()
	for _, a := range changes {
		var harm string
		var err error
		switch {
		case a.To != nil || !config.IsProtectiveSetting(a.Resource.Scope(), a.Key):
		case isOfBrokers(a):
			harm, err = weakeningOfBrokers(brief, c, a, changes)
		default:
			harm, err = weakening(ctx, c, a, changes, anyBroker)
		}
		if harm != "" {
			c.Warn("%s: unsetting %s %s", a.Resource, a.Key, harm)
		} else if err != nil {
			c.Warn("%s: cannot determine whether unsetting %s reduces data safety or security: %s",
				a.Resource, a.Key, operr.Text(err))
		}
	}
}

// weakeningOfBrokers queries each affected broker, because each falls back to its own configuration
// file.
func weakeningOfBrokers(ctx context.Context, c ops.Client, a ops.ConfigAlteration, all []ops.ConfigAlteration) (string, error) {
	ids, failure := c.Brokers(ctx)
	for _, id := range ids {
		own := ops.ConfigAlteration{Resource: ops.BrokerResource(id), Key: a.Key}
		if a.Resource != ops.BrokerDefaults() && a.Resource != own.Resource {
			continue
		}
		harm, err := weakening(ctx, c, own, all, id)
		if harm != "" {
			return harm, nil
		}
		failure = cmp.Or(failure, err)
	}
	return "", failure
}

// weakening is config.DescribeRemovalRisk for the alteration a, which unsets a setting and is
// applied together with all other changes.
func weakening(ctx context.Context, c ops.Client, a ops.ConfigAlteration, all []ops.ConfigAlteration, broker int32) (string, error) {
	described, err := describe(ctx, c, a.Resource)
	if err != nil {
		return "", err
	}
	name := a.Resource.Name
	if isOfBrokers(a) {
		name = ""
	}
	was, is := layersOf(described, nil, name, broker), layersOf(described, all, name, broker)
	return config.DescribeRemovalRisk(a.Resource.Scope(), a.Key, was, is), nil
}

func describe(ctx context.Context, c ops.Client, of ops.ConfigResource) (settings, error) {
	req := of.DescribeRequest(nil)
	req.IncludeSynonyms = true
	resp, err := req.RequestWith(ctx, c.RequestorFor(c.Kafka))
	if err != nil || len(resp.Resources) == 0 {
		return nil, cmp.Or(err, operr.ErrMissingFromResponse)
	}
	r := resp.Resources[0]
	return r.Configs, operr.FromCode(r.ErrorCode, r.ErrorMessage)
}
