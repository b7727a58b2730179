package controller

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// ConfigOpType is an operation of IncrementalAlterConfigs (KIP-339), with Kafka's numbering.
type ConfigOpType int8

// The operations. Append and Subtract are for lists.
const (
	ConfigOpSet      ConfigOpType = 0
	ConfigOpDelete   ConfigOpType = 1
	ConfigOpAppend   ConfigOpType = 2
	ConfigOpSubtract ConfigOpType = 3
)

// ConfigOp is one operation; Value is nil for null.
type ConfigOp struct {
	Name  string
	Op    ConfigOpType
	Value *string
}

// ConfigChange holds all changes that one request makes to the settings of one resource.
type ConfigChange struct {
	Resource metadata.Resource
	Ops      []ConfigOp
	// Replace is set for the AlterConfigs request, which resets every setting that Ops does not
	// name to its default, or to the value from ConfigsKeptOnReplace.
	Replace bool
	// MayRelease indicates that the client may end the schema registry's ownership of its topic.
	MayRelease bool
	// AuthorizeDLQ, if set, is called before a group gets another dead-letter topic, or starts to
	// copy records to it. created indicates that a broker would create the topic. The call is part
	// of the decision, so neither stale metadata nor a concurrent change can bypass it.
	AuthorizeDLQ func(topic string, created bool) error
}

// AlterConfigs validates a change of settings and returns its command, with the current version of the settings as its
// precondition. Errors: *metadata.UnknownTopicError, *metadata.TopicNameError, *ConfigError, *RequestError, *ConfigOperationError.
func (v View) AlterConfigs(c ConfigChange) (metadata.SetConfigs, error) {
	scope, err := v.configScopeOf(c.Resource)
	if err != nil {
		return metadata.SetConfigs{}, err
	}
	if err := checkOps(c.Ops); err != nil {
		return metadata.SetConfigs{}, err
	}
	before := v.Image.Configs(c.Resource)
	after := maps.Clone(before)
	if after == nil || c.Replace {
		after = map[string]string{}
	}
	if c.Replace && scope == config.ScopeTopic {
		after = v.configsKeptOnReplace(c)
	}
	for name, level := range before {
		if metadata.IsLevelSetting(name) {
			after[name] = level
		}
	}
	for _, op := range c.Ops {
		if err := v.applyOp(c.Resource, scope, op, after); err != nil {
			return metadata.SetConfigs{}, err
		}
	}
	if c.Replace {
		config.PreserveLegacyZeros(before, after)
	}
	if err := v.checkCombination(scope, after); err != nil {
		return metadata.SetConfigs{}, err
	}
	if err := checkArchiveChange(v.ConfigLayers(), c.Resource, before, after); err != nil {
		return metadata.SetConfigs{}, &ConfigError{Reason: err.Error(), Err: err}
	}
	if scope == config.ScopeBroker {
		l := v.ConfigLayers()
		if err := cmp.Or(config.CheckConnectionLimits(l, before, after), config.CheckCordonedLogDirs(l, before, after)); err != nil {
			return metadata.SetConfigs{}, &RequestError{err.Error()}
		}
	}
	if scope == config.ScopeTopic {
		clearUnknownPolicy(before, after, c.Ops)
		if err := checkInternalTopicPolicy(c.Resource.Name, after); err != nil {
			return metadata.SetConfigs{}, err
		}
	}
	if scope == config.ScopeGroup && c.AuthorizeDLQ != nil {
		if err := v.authorizeDLQ(c, before, after); err != nil {
			return metadata.SetConfigs{}, err
		}
	}
	return configChangeCommand(c.Resource, before, after, v.Image.ConfigVersion(c.Resource)), nil
}

// authorizeDLQ calls c.AuthorizeDLQ if the change makes brokers write data to a dead-letter topic
// that they did not write there before.
func (v View) authorizeDLQ(c ConfigChange, before, after map[string]string) error {
	dlqConfig := func(own map[string]string) config.DeadLetters {
		l := v.ConfigLayers()
		l.Group = own
		return config.ParseGroup(l).Share.DeadLetters
	}
	was, is := dlqConfig(before), dlqConfig(after)
	if is.Topic == "" || is.Topic == was.Topic && (was.CopyRecord || !is.CopyRecord) {
		return nil
	}
	_, exists := v.Image.Topic(is.Topic)
	return c.AuthorizeDLQ(is.Topic, is.AutoCreate && !exists)
}

// configScopeOf validates a config resource, and returns the scope of the settings that it can
// have.
func (v View) configScopeOf(r metadata.Resource) (config.Scope, error) {
	switch r.Type {
	case metadata.ResourceTopic:
		if err := metadata.CheckTopicName(r.Name); err != nil {
			return 0, err
		}
		if _, ok := v.Image.Topic(r.Name); !ok {
			return 0, &metadata.UnknownTopicError{Name: r.Name}
		}
		return config.ScopeTopic, nil
	case metadata.ResourceBroker:
		return config.ScopeBroker, v.checkBroker(r.Name)
	case metadata.ResourceGroup:
		if r.Name == "" {
			return 0, badRequest("The group name must not be empty.")
		}
		return config.ScopeGroup, nil
	case metadata.ResourceClientMetrics:
		if r.Name == "" {
			return 0, badRequest("The client metrics subscription name must not be empty.")
		}
		return config.ScopeClientMetrics, nil
	}
	return 0, badRequest("Altering the configuration of resource type %d is not supported.", r.Type)
}

// checkBroker accepts "" (all brokers) or this broker's id in canonical form.
func (v View) checkBroker(name string) error {
	if name == "" {
		return nil
	}
	id, err := strconv.Atoi(name)
	if err != nil || strconv.Itoa(id) != name {
		return badRequest("The broker resource name must be a broker id or empty, but it is %q.", name)
	}
	if metadata.BrokerID(id) != v.Self {
		return badRequest("Unexpected broker id, expected %d or an empty string, but received %d", v.Self, id)
	}
	return nil
}

func checkOps(ops []ConfigOp) error {
	seen := make(map[string]struct{}, len(ops))
	for _, op := range ops {
		if _, twice := seen[op.Name]; twice {
			return badRequest("Error due to duplicate config keys: %s", op.Name)
		}
		seen[op.Name] = struct{}{}
	}
	for _, op := range ops {
		if op.Op != ConfigOpDelete && op.Value == nil {
			return badRequest("Null value not supported for: %s", op.Name)
		}
		if op.Op < ConfigOpSet || op.Op > ConfigOpSubtract {
			return &ConfigOperationError{op.Op}
		}
	}
	return nil
}

// checkCombination checks the rules that involve several settings, on the complete set that the
// resource would have.
func (v View) checkCombination(scope config.Scope, set map[string]string) error {
	var err error
	switch scope {
	case config.ScopeTopic:
		err = config.CheckTopic(v.ConfigLayers(), set)
	case config.ScopeGroup:
		err = config.CheckGroup(v.ConfigLayers(), set)
	}
	if err != nil {
		return &ConfigError{Reason: err.Error(), Err: err}
	}
	return nil
}

// checkArchiveChange checks the rules for tiering and backup that depend on both the old and the
// new settings.
func checkArchiveChange(l config.Layers, r metadata.Resource, before, after map[string]string) error {
	switch r.Type {
	case metadata.ResourceTopic:
		return config.CheckDisablingTiering(before, after)
	case metadata.ResourceBroker:
		if config.CheckArchiveDefaults(l) != nil {
			return nil // an existing conflict must not block other changes
		}
		if r.Name == "" {
			l.ClusterDefault = after
		} else {
			l.Broker = after
		}
		return config.CheckArchiveDefaults(l)
	}
	return nil
}

// applyOp applies one operation of IncrementalAlterConfigs to the settings in the map set.
func (v View) applyOp(r metadata.Resource, scope config.Scope, op ConfigOp, set map[string]string) error {
	option, known := config.Lookup(scope, op.Name)
	if scope == config.ScopeBroker {
		if metadata.IsLevelSetting(op.Name) {
			return badRequest("%s cannot be set or deleted: the controller derives it from the versions that the "+
				"brokers run.", op.Name)
		}
		if err := config.CheckDynamicBrokerOption(op.Name, r.Name == ""); err != nil {
			return &RequestError{err.Error()}
		}
		if err := v.checkEmptyProtection(op); err != nil {
			return err
		}
	}
	if op.Op == ConfigOpDelete {
		delete(set, op.Name)
		return nil
	}
	value := *op.Value
	if op.Op == ConfigOpAppend || op.Op == ConfigOpSubtract {
		if !known || option.Type != config.TypeList {
			return &ConfigError{Name: op.Name, Reason: fmt.Sprintf("Can't append or subtract: %s is not a list.", op.Name)}
		}
		value = appendOrSubtract(op.Op, v.effectiveListValue(scope, option, set), value)
	}
	// An oversized value that an earlier release stored may stay as it is, or lose elements.
	if op.Op != ConfigOpSubtract && value != v.Image.Configs(r)[op.Name] {
		if err := checkSize(op.Name, value); err != nil {
			return err
		}
	}
	if scope == config.ScopeBroker {
		// Like Kafka, report a bad value as INVALID_REQUEST for a broker setting, and as
		// INVALID_CONFIG for a topic setting.
		switch err := config.CheckDynamicBrokerSetting(op.Name, value, r.Name == ""); {
		case errors.As(err, new(*config.ConflictError)):
			return &ConfigError{Name: op.Name, Reason: err.Error(), Err: err}
		case err != nil:
			return &RequestError{err.Error()}
		}
	}
	stored, err := canonicalValue(scope, op.Name, value)
	if err != nil {
		return err
	}
	set[op.Name] = stored
	return nil
}

func checkSize(name, value string) error {
	if err := config.CheckValueSize(name, value); err != nil {
		return &ConfigError{Name: name, Reason: err.Error(), Err: err}
	}
	return nil
}

func appendOrSubtract(op ConfigOpType, current, value string) string {
	if op == ConfigOpAppend {
		return config.AppendList(current, value)
	}
	return config.SubtractList(current, value)
}

// effectiveListValue returns the list that an Append or Subtract starts from: the resource's own
// value, or else the one that it inherits.
func (v View) effectiveListValue(scope config.Scope, o config.Option, set map[string]string) string {
	if own, ok := set[o.Name]; ok {
		return own
	}
	layers := v.ConfigLayers()
	var value config.Value
	switch scope {
	case config.ScopeTopic:
		value, _ = layers.TopicValue(o.Name)
	case config.ScopeGroup:
		value, _ = layers.GroupValue(o.Name)
	case config.ScopeClientMetrics:
		value, _ = layers.ClientMetricsValue(o.Name)
	default:
		value, _ = layers.BrokerValue(o.Name)
	}
	return value.Value
}

// canonicalValue validates one value and returns the text to store. As in Kafka, an unknown broker
// setting is stored as it is, because plug-ins may read it.
func canonicalValue(scope config.Scope, name, value string) (string, error) {
	o, ok := config.Lookup(scope, name)
	if !ok {
		if scope == config.ScopeBroker && name != "" && len(name) <= config.MaxValueBytes {
			return value, nil
		}
		return "", unknownOption(scope, name)
	}
	out, err := o.StoredText(value)
	switch {
	case err != nil && scope == config.ScopeClientMetrics && o.Type == config.TypeInt: // as Kafka does for the interval
		return "", &RequestError{err.Error()}
	case err != nil:
		return "", &ConfigError{Name: name, Reason: err.Error(), Err: err}
	}
	return out, nil
}

func unknownOption(scope config.Scope, name string) error {
	err := &config.UnknownError{Scope: scope, Name: name, Suggest: config.SuggestOptionName(scope, name)}
	if scope == config.ScopeClientMetrics {
		return &RequestError{err.Error()}
	}
	return &ConfigError{Name: name, Reason: err.Error(), Err: err}
}

// configChangeCommand returns the command that changes a resource's settings from the map before to
// the map after.
func configChangeCommand(r metadata.Resource, before, after map[string]string, version uint64) metadata.SetConfigs {
	c := metadata.SetConfigs{Resource: r, CheckVersion: true, Version: version}
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if _, ok := after[name]; !ok {
			c.Delete = append(c.Delete, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if old, ok := before[name]; !ok || old != after[name] {
			if c.Set == nil {
				c.Set = map[string]string{}
			}
			c.Set[name] = after[name]
		}
	}
	return c
}

// IsConflict reports whether a command failed because the image changed after its View was taken. Decide again on a new View.
func IsConflict(err error) bool {
	var version *metadata.ConfigVersionError
	var precondition *metadata.PreconditionError
	var stale *metadata.StalePartitionError
	var ineligible *metadata.IneligibleReplicaError
	return errors.As(err, &version) || errors.As(err, &precondition) || errors.As(err, &stale) || errors.As(err, &ineligible)
}

// ConfigsKeptOnReplace returns the settings that a topic keeps after a request that replaces all
// its settings, although the request does not name them. own holds the topic's settings before the
// request.
//
// Karst stores the values that it chooses for a topic as ordinary topic-level settings, and does
// not record who set a value. So an omitted setting gets the value that Karst would choose for a
// new topic of this kind, and is removed only if there is no such value. A setting that the topic
// does not have is never added.
func ConfigsKeptOnReplace(own map[string]string, topic string, named []string) map[string]string {
	chosen := withInternalTopicPolicy(topic, map[string]string{})
	if HasUnknownCleanupPolicy(own) && !slices.ContainsFunc(named, isPolicySetting) {
		chosen = WithUnknownCleanupPolicy(chosen)
	}
	if isRegistryOwned(own) {
		chosen = withRegistrySettings(chosen)
		chosen["max.message.bytes"] = strconv.Itoa(registryBatchBytes)
		if BackupsEnabled(own) {
			chosen[backupSetting] = "true"
		}
	}
	maps.DeleteFunc(chosen, func(name, _ string) bool {
		_, has := own[name]
		return !has || slices.Contains(named, name)
	})
	return chosen
}

// configsKeptOnReplace is ConfigsKeptOnReplace for an AlterConfigs request on an existing topic.
func (v View) configsKeptOnReplace(c ConfigChange) map[string]string {
	var named []string
	for _, op := range c.Ops {
		named = append(named, op.Name)
	}
	return ConfigsKeptOnReplace(v.Image.Configs(c.Resource), c.Resource.Name, named)
}
