package clustercmd

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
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
	resp, err := dry.RequestWith(ctx, l.Kafka.Broker(int(sn.Newest().ID)))
	if err != nil || len(resp.Resources) == 0 {
		return err
	}
	return exit.KafkaError(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
}
