package broker

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/properties"
	"github.com/karstlog/karst/protocol"
)

// AlterConfigs, key 33, versions 0-2: replaces the whole set of settings. Omitted settings return
// to their defaults, except those that protect an internal topic, the schema registry's topic or an
// imported topic.
func (a *adminAPI) alterConfigs(c *protocol.Call, req *kmsg.AlterConfigsRequest) {
	ctx, cancel := adminContext(c, 0)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.AlterConfigsResponse)
	changes := configReplacements(req)
	for i, err := range a.applyConfigChanges(ctx, c, changes, req.ValidateOnly) {
		r := kmsg.NewAlterConfigsResponseResource()
		r.ResourceType, r.ResourceName = req.Resources[i].ResourceType, req.Resources[i].ResourceName
		r.ErrorCode, r.ErrorMessage = responseCode(c, err), errorMessage(err)
		resp.Resources = append(resp.Resources, r)
	}
	c.Reply(resp)
}

func resourceOf(kind kmsg.ConfigResourceType, name string) metadata.Resource {
	return metadata.Resource{Type: metadata.ResourceType(kind), Name: name}
}

// changedSettings describes a change for the audit log.
func changedSettings(c controller.ConfigChange) string {
	return fmt.Sprintf("%s %q: %s", kmsg.ConfigResourceType(c.Resource.Type), c.Resource.Name,
		auditedSettings(c.Resource.Type, c.Ops))
}

// auditedSettings lists settings with their values. The values share a byte budget, so that a long
// value cannot push later names out of the audit log line.
func auditedSettings(t metadata.ResourceType, ops []controller.ConfigOp) string {
	const valueBytes = 500
	signs := map[controller.ConfigOpType]string{controller.ConfigOpAppend: "+=", controller.ConfigOpSubtract: "-="}
	all := make([]string, len(ops))
	for i, op := range ops {
		if op.Op == controller.ConfigOpDelete || op.Value == nil {
			all[i] = op.Name + " (reset)"
			continue
		}
		value, most := *op.Value, max(16, valueBytes/len(ops))
		if !isPublicSetting(t, op.Name, value) {
			value = "(hidden)"
		} else if len(value) > most {
			value = value[:most] + "..."
		}
		all[i] = op.Name + cmp.Or(signs[op.Op], "=") + value
	}
	return strings.Join(all, ", ")
}

// isPublicSetting reports whether a value is known not to be a secret.
func isPublicSetting(t metadata.ResourceType, name, value string) bool {
	if t == metadata.ResourceType(resourceBrokerLogger) {
		_, isLevel := logLevels[value]
		return isLevel
	}
	scope, hasScope := map[metadata.ResourceType]config.Scope{
		metadata.ResourceTopic: config.ScopeTopic, metadata.ResourceBroker: config.ScopeBroker,
		metadata.ResourceGroup: config.ScopeGroup, metadata.ResourceClientMetrics: config.ScopeClientMetrics,
	}[t]
	o, known := config.Lookup(scope, name)
	return hasScope && known && !o.IsSecretValue(value) && !properties.ContainsSecret(value)
}

// checkRegistryRelease requires Alter on the cluster for a change that releases a topic from the
// schema registry, as `kctl schema release` does. It sets c.MayRelease for the controller, which
// makes the final decision because its metadata may be newer.
func (a *adminAPI) checkRegistryRelease(call *protocol.Call, c *controller.ConfigChange, detail string) error {
	if c.Resource.Type != metadata.ResourceTopic {
		return nil
	}
	c.MayRelease = a.authz.allows(call, acl.Alter, acl.Cluster, acl.ClusterResourceName)
	if !controller.ReleasesRegistryTopic(a.admin.ControllerView(), *c) {
		return nil
	}
	return a.authz.checkChange(call, acl.Alter, acl.Cluster, acl.ClusterResourceName, detail)
}

// checkDeadLetterTopic requires a user who configures a dead-letter topic to have the permissions
// needed to write to it, because the broker writes dead-letter records without authorization.
func (a *adminAPI) checkDeadLetterTopic(call *protocol.Call, topic string, created bool, detail string) error {
	err := a.authz.checkChange(call, acl.Write, acl.Topic, topic, detail)
	// Only a denial is audited, because the topic is not created yet.
	if err == nil && created && !a.authz.allows(call, acl.Create, acl.Cluster, acl.ClusterResourceName) &&
		!a.authz.allows(call, acl.Create, acl.Topic, topic) {
		err = a.authz.checkCreateTopic(call, topic, detail)
	}
	if err != nil {
		return fmt.Errorf("%w on the dead-letter topic %.256q", err, topic)
	}
	return nil
}

// checkOwnSettings rejects a change of settings that this broker could not apply (see
// Options.CheckSettings). A change that is invalid for other reasons is left for the controller to
// reject.
func (a *adminAPI) checkOwnSettings(c controller.ConfigChange) error {
	if a.checkSettings == nil || c.Resource.Type != metadata.ResourceBroker || c.Resource.Name == "" {
		return nil
	}
	view := a.admin.ControllerView()
	if cmd, invalid := view.AlterConfigs(c); invalid == nil {
		if err := a.checkSettings(view.Image, cmd); err != nil {
			return &controller.ConfigError{Reason: err.Error()}
		}
	}
	return nil
}

// applyConfigChanges changes settings and waits until they are in effect on this broker. A resource
// that appears twice in the request is not changed.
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
		a.authz.setAuditEntry(call, entryAt(i))
		kind, name := aclResourceOfConfig(c.Resource)
		detail := markIfDryRun(validateOnly, changedSettings(c))
		if errs[i] = a.authz.checkChange(call, acl.AlterConfigs, kind, name, detail); errs[i] != nil {
			continue
		}
		if errs[i] = a.checkRegistryRelease(call, &c, detail); errs[i] != nil {
			continue
		}
		c.AuthorizeDLQ = func(topic string, created bool) error { return a.checkDeadLetterTopic(call, topic, created, detail) }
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
	if validateOnly {
		return errs
	}
	a.awaitApplied(ctx)
	isOfBrokers := func(c controller.ConfigChange) bool { return c.Resource.Type == metadata.ResourceBroker }
	if a.applySettings != nil && slices.ContainsFunc(once, isOfBrokers) {
		a.applySettings()
	}
	return errs
}

func configReplacements(req *kmsg.AlterConfigsRequest) []controller.ConfigChange {
	changes := make([]controller.ConfigChange, len(req.Resources))
	for i, r := range req.Resources {
		changes[i] = controller.ConfigChange{Resource: resourceOf(r.ResourceType, r.ResourceName), Replace: true}
		for _, s := range r.Configs {
			changes[i].Ops = append(changes[i].Ops, controller.ConfigOp{Name: s.Name, Op: controller.ConfigOpSet, Value: s.Value})
		}
	}
	return changes
}
