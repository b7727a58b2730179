package configops

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
)

// protections are the settings that Karst chooses so that acknowledged records survive.
var protections = []string{"min.insync.replicas", "karst.durability", "unclean.leader.election.enable"}

// anyBroker stands for the broker that happened to describe a topic.
const anyBroker = -1

// LeftOut is controller.LeftOut for a client. It counts with the brokers' defaults as they will be
// after the planned changes.
func LeftOut(ctx context.Context, c ops.Client, topic string, replicas int, named []string, planned []ops.Alteration,
) (map[string]string, error) {
	described, err := describe(ctx, c, ops.TopicResource(topic))
	l := layersOf(described, planned, "", anyBroker)
	return controller.LeftOut(l, topic, replicas, named), fault.About("topic "+topic, err)
}

// WarnOfWeakening names the protections that topics lose by an unset. Call it before the change.
func WarnOfWeakening(ctx context.Context, c ops.Client, changes []ops.Alteration) {
	for _, a := range changes {
		if !isTopic(a.Resource) || a.To != nil || !slices.Contains(protections, a.Key) && a.Key != cleanupPolicy {
			continue
		}
		described, err := describe(ctx, c, a.Resource)
		if err != nil {
			c.Warn("%s: it is unknown whether unsetting %s weakens it: %s", a.Resource, a.Key, fault.Text(err))
			continue
		}
		was, is := layersOf(described, nil, "", anyBroker), layersOf(described, changes, a.Resource.Name, anyBroker)
		before, _ := was.TopicValue(a.Key) // they all exist
		after, _ := is.TopicValue(a.Key)
		harm := after.Option.Weaker(after.Value, before.Value)
		if strings.Contains(after.Value, "delete") && !strings.Contains(before.Value, "delete") {
			harm = "retention will delete the last values of keys too"
		}
		if harm != "" {
			c.Warn("%s: unsetting %s changes it from %s to %s, so %s", a.Resource, a.Key, before.Value, after.Value, harm)
		}
	}
}

func describe(ctx context.Context, c ops.Client, of ops.Resource) (settings, error) {
	req := of.Describe(nil)
	req.IncludeSynonyms = true
	resp, err := req.RequestWith(ctx, c.Via(c.Kafka))
	if err != nil || len(resp.Resources) == 0 {
		return nil, cmp.Or(err, fault.ErrNoAnswer)
	}
	r := resp.Resources[0]
	return r.Configs, fault.Kafka(r.ErrorCode, r.ErrorMessage)
}
