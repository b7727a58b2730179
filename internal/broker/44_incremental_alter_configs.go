package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/protocol"
)

// IncrementalAlterConfigs, key 44, versions 0-1 (KIP-339): set, delete, append to and subtract from lists.
func (a *adminAPI) incrementalAlterConfigs(c *protocol.Call, req *kmsg.IncrementalAlterConfigsRequest) {
	ctx, cancel := adminContext(c, 0)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	changes := configAlterations(req)
	for i, err := range a.applyConfigChanges(ctx, c, changes, req.ValidateOnly) {
		r := kmsg.NewIncrementalAlterConfigsResponseResource()
		r.ResourceType, r.ResourceName = req.Resources[i].ResourceType, req.Resources[i].ResourceName
		r.ErrorCode, r.ErrorMessage = responseCode(c, err), errorMessage(err)
		resp.Resources = append(resp.Resources, r)
	}
	c.Reply(resp)
}

func configAlterations(req *kmsg.IncrementalAlterConfigsRequest) []controller.ConfigChange {
	changes := make([]controller.ConfigChange, len(req.Resources))
	for i, r := range req.Resources {
		changes[i] = controller.ConfigChange{Resource: resourceOf(r.ResourceType, r.ResourceName)}
		for _, s := range r.Configs {
			changes[i].Ops = append(changes[i].Ops, controller.ConfigOp{Name: s.Name, Op: controller.ConfigOpType(s.Op), Value: s.Value})
		}
	}
	return changes
}
