package broker

import (
	"errors"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// DescribeConfigs, key 32, versions 0-4.
// v1 source and synonyms (KIP-226)
// v3 type and documentation (KIP-569)
func (a *adminAPI) describeConfigs(c *protocol.Call, req *kmsg.DescribeConfigsRequest) {
	resp := &encodedConfigsResponse{DescribeConfigsResponse: &kmsg.DescribeConfigsResponse{Version: req.Version}}
	var again duplicateLimiter[metadata.Resource]
	for _, r := range req.Resources {
		resource := resourceOf(r.ResourceType, r.ResourceName)
		if again.omit(resource) {
			continue
		}
		out := kmsg.NewDescribeConfigsResponseResource()
		out.ResourceType, out.ResourceName = r.ResourceType, r.ResourceName
		kind, name := aclResourceOfConfig(resource)
		err := a.authz.check(c, acl.DescribeConfigs, kind, name)
		defaults := hasOnlyDefaultConfigs(a.admin.Image(), resource)
		if err == nil && defaults && resp.defaults >= maxDefaultsBytes {
			err = errManyDefaults
		}
		if err == nil {
			out.Configs, err = a.configs(&r, req)
		}
		out.ErrorCode, out.ErrorMessage = codeOf(err), errorMessage(err)
		size, err := resp.add(out)
		if err != nil {
			c.CloseWithError(err)
			return
		}
		again.countResultSize(0, size)
		if defaults {
			resp.defaults += size
		}
	}
	c.Reply(resp)
}

// aclResourceOfConfig returns the resource whose ACLs protect a set of settings.
func aclResourceOfConfig(r metadata.Resource) (acl.ResourceType, string) {
	switch r.Type {
	case metadata.ResourceTopic:
		return acl.Topic, r.Name
	case metadata.ResourceGroup:
		return acl.Group, r.Name
	}
	return acl.Cluster, acl.ClusterResourceName
}

// topicOptions lists the options of topics. The list is built once, because a request may name
// every topic.
var topicOptions = sync.OnceValue(func() []config.Option { return config.Options(config.ScopeTopic) })

type configEntry = kmsg.DescribeConfigsResponseResourceConfig

func (a *adminAPI) configs(r *kmsg.DescribeConfigsRequestResource, req *kmsg.DescribeConfigsRequest) ([]configEntry, error) {
	view := a.admin.ControllerView()
	layers := view.ConfigLayers()
	resource := metadata.Resource{Type: metadata.ResourceType(r.ResourceType), Name: r.ResourceName}
	own := view.Image.Configs(resource)
	switch int8(r.ResourceType) {
	case resourceTopic:
		if err := metadata.CheckTopicName(r.ResourceName); err != nil {
			return nil, err
		}
		t, ok := view.Image.Topic(r.ResourceName)
		if !ok {
			return nil, &metadata.UnknownTopicError{Name: r.ResourceName}
		}
		layers.Topic, layers.DefaultMinISR = own, t.DefaultMinISR()
		return append(configEntries(topicOptions(), r.ConfigNames, req, layers.TopicValue), policyEntries(view, r)...), nil
	case resourceBroker:
		if r.ResourceName == "" {
			return clusterDefaults(own, r.ConfigNames, req), nil
		}
		if err := a.checkIsThisBroker(r.ResourceName); err != nil {
			return nil, err
		}
		layers.Static = a.withDerivedSettings(layers.Static, view.Image)
		return configEntries(layers.BrokerOptions(), r.ConfigNames, req, layers.RedactedBrokerValue), nil
	case resourceBrokerLogger:
		return a.describeLoggers(r.ConfigNames), a.checkIsThisBroker(r.ResourceName)
	case resourceGroup:
		if r.ResourceName == "" {
			return nil, &controller.RequestError{Reason: "The group name must not be empty."}
		}
		layers.Group = own
		return configEntries(config.Options(config.ScopeGroup), r.ConfigNames, req, layers.GroupValue), nil
	case resourceClientMetrics:
		if r.ResourceName == "" {
			return nil, &controller.RequestError{Reason: "The client metrics subscription name must not be empty."}
		}
		layers.ClientMetrics = own
		return configEntries(config.Options(config.ScopeClientMetrics), r.ConfigNames, req, layers.ClientMetricsValue), nil
	}
	return nil, &controller.RequestError{Reason: "Unsupported resource type " + strconv.Itoa(int(r.ResourceType)) + "."}
}

// policyEntries describes how the topic policy applies to a topic. kctl needs this for dry runs of
// requests that brokers cannot validate, also for users who may not see the brokers' settings. The
// entries are returned only if the request names them, because tools copy a topic's settings.
func policyEntries(view controller.View, r *kmsg.DescribeConfigsRequestResource) (entries []configEntry) {
	add := func(name, value string, t config.Type) {
		entries = append(entries, configEntry{
			Name: name, Value: &value, ReadOnly: true, IsDefault: true, Source: kmsg.ConfigSourceDefaultConfig,
			ConfigType: kmsg.ConfigType(t),
		})
	}
	if slices.Contains(r.ConfigNames, config.ProtectedTopicsKey) {
		protects := controller.TopicProtectionOf(view.ConfigLayers())
		add(config.ProtectedTopicsKey, strconv.FormatBool(protects(r.ResourceName)), config.TypeBoolean)
	}
	if slices.Contains(r.ConfigNames, config.MinReplicationFactorKey) {
		add(config.MinReplicationFactorKey, strconv.Itoa(view.MinReplicationFactor(r.ResourceName)), config.TypeShort)
	}
	return entries
}

var errOtherBroker = errors.New("the request is for another broker's settings; send it directly to that broker")

// checkIsThisBroker returns an error unless a resource name is this broker's id.
func (a *adminAPI) checkIsThisBroker(name string) error {
	if name != strconv.Itoa(int(a.id)) {
		return errOtherBroker
	}
	return nil
}

// withDerivedSettings adds the settings that a Kafka broker must be configured with but this broker
// derives: its id, its directories, and advertised.listeners, in which a port of 0 is resolved only
// after binding. Tools read them, and kafka-python expects advertised.listeners to be a static
// setting.
func (a *adminAPI) withDerivedSettings(static map[string]string, im *metadata.Image) map[string]string {
	id := strconv.Itoa(int(a.id))
	out := map[string]string{}
	if _, set := static["log.dir"]; !set {
		_, dirs := config.DataAndLogDirs(static)
		out["log.dirs"] = strings.Join(dirs, ",")
	}
	if self, ok := im.Broker(a.id); ok {
		var list []string
		for _, e := range self.Endpoints {
			list = append(list, e.Name+"://"+net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port))))
		}
		out["advertised.listeners"] = strings.Join(list, ",")
	}
	maps.Copy(out, static)
	out["node.id"], out["broker.id"] = id, id
	return out
}

// configEntries describes the requested options, or all if no names are given.
func configEntries(options []config.Option, names []string, req *kmsg.DescribeConfigsRequest, value func(string) (config.Value, bool)) []configEntry {
	out := []configEntry{}
	for _, o := range options {
		if len(names) > 0 && !slices.Contains(names, o.Name) {
			continue
		}
		v, ok := value(o.Name)
		if !ok || v.Source == config.SourceDefault && slices.Contains(config.ThrottleRateOptionNames(), o.Name) {
			continue
		}
		o.Sensitive = o.Sensitive || v.Option.Sensitive || isOversized(v.Text)
		e := newConfigEntry(o, req)
		e.Value, e.Source, e.IsDefault = visibleConfigValue(o, v), kmsg.ConfigSource(v.Source),
			v.Source == config.SourceDefault
		e.ReadOnly = o.Update == config.UpdateReadOnly
		if req.IncludeSynonyms {
			for _, s := range v.Synonyms {
				e.ConfigSynonyms = append(e.ConfigSynonyms, synonym(o, s))
			}
		}
		out = append(out, e)
	}
	return out
}

// clusterDefaults lists what is set for all brokers; an option that nobody set has no cluster-wide value.
func clusterDefaults(own map[string]string, names []string, req *kmsg.DescribeConfigsRequest) []configEntry {
	layers := config.Layers{ClusterDefault: own}
	var set []config.Option
	for _, o := range layers.BrokerOptions() {
		if _, ok := own[o.Name]; ok {
			set = append(set, o)
		}
	}
	return configEntries(set, names, req, layers.BrokerValue)
}

func newConfigEntry(o config.Option, req *kmsg.DescribeConfigsRequest) configEntry {
	e := kmsg.NewDescribeConfigsResponseResourceConfig()
	e.Name, e.IsSensitive, e.ConfigType = o.Name, o.Sensitive, kmsg.ConfigType(o.Type)
	if req.IncludeDocumentation {
		e.Documentation = nilIfEmpty(o.Doc)
	}
	return e
}

func synonym(o config.Option, s config.Synonym) kmsg.DescribeConfigsResponseResourceConfigConfigSynonym {
	out := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
	out.Name, out.Source = s.Name, kmsg.ConfigSource(s.Source)
	if !s.Null && !o.Sensitive && !isOversized(s.Value) {
		out.Value = &s.Value
	}
	return out
}

// isOversized reports whether a value is too long for a response. Such a value can come from the
// broker's configuration file or from an earlier release. It is described as sensitive, which is
// how the protocol indicates that a value is set but withheld. It is not truncated, because a
// client might write the truncated value back.
func isOversized(value string) bool { return len(value) > config.MaxValueBytes }

// visibleConfigValue returns the value to send, or null if the value is unset or is a non-empty
// secret.
func visibleConfigValue(o config.Option, v config.Value) *string {
	if v.Null || o.Sensitive && v.Text != "" {
		return nil
	}
	return &v.Text
}
