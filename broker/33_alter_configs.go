package broker

import (
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/security/acl"
)

// AlterConfigs, key 33, versions 0-2: replaces the whole set of settings. Omitted ones return to their defaults.
func (a *adminAPI) alterConfigs(c *protocol.Call, req *kmsg.AlterConfigsRequest) {
	ctx, cancel := adminContext(c, 0)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.AlterConfigsResponse)
	changes := make([]controller.ConfigChange, len(req.Resources))
	for i, r := range req.Resources {
		changes[i] = controller.ConfigChange{Resource: resourceOf(r.ResourceType, r.ResourceName), Replace: true}
		for _, s := range r.Configs {
			changes[i].Ops = append(changes[i].Ops, controller.ConfigOp{Name: s.Name, Op: controller.OpSet, Value: s.Value})
		}
	}
	for i, err := range a.applyConfigChanges(ctx, c, changes, req.ValidateOnly) {
		r := kmsg.NewAlterConfigsResponseResource()
		r.ResourceType, r.ResourceName = req.Resources[i].ResourceType, req.Resources[i].ResourceName
		r.ErrorCode, r.ErrorMessage = codeOf(err), errorMessage(err)
		resp.Resources = append(resp.Resources, r)
	}
	c.Reply(resp)
}

func resourceOf(kind kmsg.ConfigResourceType, name string) metadata.Resource {
	return metadata.Resource{Type: metadata.ResourceType(kind), Name: name}
}

// changedSettings describes a change for the audit log. It omits the values, because any of them may be a secret.
func changedSettings(c controller.ConfigChange) string {
	names := make([]string, len(c.Ops))
	for i, op := range c.Ops {
		names[i] = op.Name
	}
	return fmt.Sprintf("%s %q: %s", kmsg.ConfigResourceType(c.Resource.Type), c.Resource.Name, strings.Join(names, ", "))
}

// checkOwnSettings refuses a change of settings that this broker could not apply (see
// Options.CheckSettings). It leaves a change that is invalid for other reasons to the controller.
func (a *adminAPI) checkOwnSettings(c controller.ConfigChange) error {
	if a.checkSettings == nil || c.Resource.Type != metadata.ResourceBroker || c.Resource.Name == "" {
		return nil
	}
	view := a.admin.View()
	if cmd, invalid := view.AlterConfigs(c); invalid == nil {
		if err := a.checkSettings(view.Image, cmd); err != nil {
			return &controller.ConfigError{Reason: err.Error()}
		}
	}
	return nil
}

// applyConfigChanges changes settings and waits until they are in force here. A resource that the
// request names twice is not changed.
func (a *adminAPI) applyConfigChanges(
	ctx context.Context, call *protocol.Call, changes []controller.ConfigChange, validateOnly bool,
) []error {
	errs := make([]error, len(changes))
	times := make(map[metadata.Resource]int, len(changes))
	for _, c := range changes {
		times[c.Resource]++
	}
	var once []controller.ConfigChange
	var rows []int
	for i, c := range changes {
		kind, name := aclResourceOfConfig(c.Resource)
		if errs[i] = a.guard.checkChange(call, acl.AlterConfigs, kind, name, markIfDryRun(validateOnly, changedSettings(c))); errs[i] != nil {
			continue
		}
		if times[c.Resource] > 1 {
			errs[i] = &controller.RequestError{Reason: "Each resource must appear at most once."}
			continue
		}
		if c.Resource.Type == metadata.ResourceType(resourceBrokerLogger) {
			errs[i] = a.alterLoggers(c, validateOnly)
			continue
		}
		if errs[i] = a.checkOwnSettings(c); errs[i] == nil {
			once, rows = append(once, c), append(rows, i)
		}
	}
	if len(once) == 0 {
		return errs
	}
	for i, err := range a.admin.AlterConfigs(ctx, once, validateOnly) {
		errs[rows[i]] = err
	}
	if !validateOnly {
		a.awaitApplied(ctx)
	}
	return errs
}
