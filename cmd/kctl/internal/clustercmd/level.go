package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/protocol/private"
)

// CheckLevel lets the newest broker validate a change of the cluster's defaults during an upgrade. The request itself goes
// to any broker, and an older one would store a setting that it does not know without a word.
func CheckLevel(ctx context.Context, l *admin.Client, req *kmsg.IncrementalAlterConfigsRequest) error {
	i := slices.IndexFunc(req.Resources, func(r kmsg.IncrementalAlterConfigsRequestResource) bool {
		return r.ResourceType == kmsg.ConfigResourceTypeBroker && r.ResourceName == ""
	})
	if i < 0 {
		return nil
	}
	sn, _ := TakeSnapshot(ctx, l) // empty for Apache Kafka
	if sn.LevelHeldBack() == "" {
		return nil
	}
	dry := kmsg.NewPtrIncrementalAlterConfigsRequest()
	dry.ValidateOnly, dry.Resources = true, req.Resources[i:i+1]
	resp, err := dry.RequestWith(ctx, l.Kafka.Broker(int(sn.newest().ID)))
	if err != nil || len(resp.Resources) == 0 {
		return err
	}
	return exit.KafkaError(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
}

// newest is a broker that supports the highest level.
func (sn Snapshot) newest() (best private.Node) {
	for _, n := range sn.Nodes {
		if n.SupportedLevel > best.SupportedLevel {
			best = n
		}
	}
	return best
}

// level is the cluster level in force on all brokers that answered. Those of level 1 report none.
func (sn Snapshot) level() int32 {
	var levels []int32
	for _, n := range sn.Nodes {
		levels = append(levels, max(1, n.ClusterLevel))
	}
	if len(levels) == 0 {
		return 1
	}
	return slices.Min(levels)
}

// LevelHeldBack names the members that keep the cluster below a level that others support; empty if there are none.
func (sn Snapshot) LevelHeldBack() string {
	highest := sn.newest().SupportedLevel
	var names []string
	for _, r := range sn.Rows() {
		if !r.Responded {
			names = append(names, fmt.Sprintf("broker %d (%s)", r.ID, r.State))
		} else if r.Node.SupportedLevel < highest {
			names = append(names, fmt.Sprintf("broker %d (older release)", r.ID))
		}
	}
	for _, s := range sn.Servers {
		if !sn.registered(s.Broker) {
			names = append(names, fmt.Sprintf("broker %d (has not finished joining)", s.Broker))
		}
	}
	if highest <= sn.level() || len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("level %d is held back by %s", highest, strings.Join(names, ", "))
}
