package ops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

// ConfigResource identifies the owner of a set of configs.
type ConfigResource struct {
	Kind kmsg.ConfigResourceType
	Name string // empty for the cluster-wide broker defaults
}

var ResourceKinds = []struct {
	Word  string
	Kind  kmsg.ConfigResourceType
	scope config.Scope
}{
	{"topic", kmsg.ConfigResourceTypeTopic, config.ScopeTopic},
	{"broker", kmsg.ConfigResourceTypeBroker, config.ScopeBroker},
	{"group", kmsg.ConfigResourceTypeGroupConfig, config.ScopeGroup},
	{"client-metrics", kmsg.ConfigResourceTypeClientMetrics, config.ScopeClientMetrics},
}

// TopicResource names the settings of a topic.
func TopicResource(name string) ConfigResource {
	return ConfigResource{kmsg.ConfigResourceTypeTopic, name}
}

// BrokerResource names the settings of one broker.
func BrokerResource(id int32) ConfigResource {
	return ConfigResource{kmsg.ConfigResourceTypeBroker, fmt.Sprint(id)}
}

// BrokerDefaults names the settings of all brokers.
func BrokerDefaults() ConfigResource { return ConfigResource{Kind: kmsg.ConfigResourceTypeBroker} }

func (r ConfigResource) String() string {
	for _, k := range ResourceKinds {
		if k.Kind == r.Kind {
			return k.Word + " " + cmp.Or(r.Name, "default")
		}
	}
	return r.Name
}

func (r ConfigResource) Scope() config.Scope {
	for _, k := range ResourceKinds {
		if k.Kind == r.Kind {
			return k.scope
		}
	}
	return 0
}

// Source returns the source that DescribeConfigs reports for a value that was set on the resource
// itself.
func (r ConfigResource) Source() kmsg.ConfigSource {
	switch {
	case r.Kind == kmsg.ConfigResourceTypeTopic:
		return kmsg.ConfigSourceDynamicTopicConfig
	case r.Kind == kmsg.ConfigResourceTypeBroker && r.Name == "":
		return kmsg.ConfigSourceDynamicDefaultBrokerConfig
	case r.Kind == kmsg.ConfigResourceTypeBroker:
		return kmsg.ConfigSourceDynamicBrokerConfig
	case r.Kind == kmsg.ConfigResourceTypeGroupConfig:
		return kmsg.ConfigSourceGroupConfig
	}
	return kmsg.ConfigSourceClientMetricsConfig
}

// DescribeRequest returns a request for the named settings, or for all if keys is nil.
func (r ConfigResource) DescribeRequest(keys []string) *kmsg.DescribeConfigsRequest {
	req := kmsg.NewPtrDescribeConfigsRequest()
	res := kmsg.NewDescribeConfigsRequestResource()
	res.ResourceType, res.ResourceName, res.ConfigNames = r.Kind, r.Name, keys
	req.Resources = append(req.Resources, res)
	return req
}

// ConfigRow is a setting as a broker shows it.
type ConfigRow struct {
	Resource  ConfigResource
	Key       string
	Value     *string // nil if the value is null or secret
	Source    kmsg.ConfigSource
	ReadOnly  bool
	Sensitive bool
}

// ConfigSourceName returns kctl's name for a config source.
func ConfigSourceName(s kmsg.ConfigSource) string {
	switch s {
	case kmsg.ConfigSourceDefaultConfig:
		return "default"
	case kmsg.ConfigSourceStaticBrokerConfig:
		return "static"
	case kmsg.ConfigSourceDynamicDefaultBrokerConfig:
		return "dynamic-default"
	case kmsg.ConfigSourceDynamicBrokerConfig, kmsg.ConfigSourceDynamicTopicConfig,
		kmsg.ConfigSourceDynamicBrokerLoggerConfig, kmsg.ConfigSourceClientMetricsConfig, kmsg.ConfigSourceGroupConfig:
		return "dynamic"
	}
	return "unknown"
}

// ConfigRows describes a resource's configs. A request about a broker goes to that broker.
func (c Client) ConfigRows(ctx context.Context, r ConfigResource, keys []string) ([]ConfigRow, error) {
	req := r.DescribeRequest(keys)
	var resp *kmsg.DescribeConfigsResponse
	if r.Kind == kmsg.ConfigResourceTypeBroker && r.Name != "" {
		id, _ := strconv.Atoi(r.Name)
		ids, err := c.Brokers(ctx)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(ids, int32(id)) {
			return nil, &operr.Error{
				Kind: operr.KindNotFound, Text: fmt.Sprintf("broker %d is not a live broker; the live brokers are %s",
					id, humanize.IDs(ids)),
			}
		}
		kresp, err := c.Kafka.Broker(id).RetriableRequest(ctx, req)
		if err != nil {
			return nil, err
		}
		resp = kresp.(*kmsg.DescribeConfigsResponse)
	} else {
		var err error
		if resp, err = req.RequestWith(ctx, c.RequestorFor(c.Kafka)); err != nil {
			return nil, err
		}
	}
	out, err := ConfigRowsOf(resp)
	if err != nil {
		return nil, operr.Wrap(r.String(), err)
	}
	out = append(out, unsetThrottles(r, keys, out)...)
	slices.SortFunc(out, func(a, b ConfigRow) int { return strings.Compare(a.Key, b.Key) })
	return out, nil
}

// unsetThrottles returns the defaults of the throttles that a broker has left out of its rows.
func unsetThrottles(r ConfigResource, keys []string, rows []ConfigRow) (unset []ConfigRow) {
	if r.Kind != kmsg.ConfigResourceTypeBroker || r.Name == "" {
		return nil
	}
	for _, key := range config.ThrottleRateOptionNames() {
		listed := slices.ContainsFunc(rows, func(row ConfigRow) bool { return row.Key == key })
		if !listed && (keys == nil || slices.Contains(keys, key)) {
			v, _ := new(config.Layers).BrokerValue(key)
			unset = append(unset, ConfigRow{Resource: r, Key: key, Value: &v.Text, Source: kmsg.ConfigSourceDefaultConfig})
		}
	}
	return unset
}

// ConfigRowsOf converts a DescribeConfigs response into one row for each setting.
func ConfigRowsOf(resp *kmsg.DescribeConfigsResponse) ([]ConfigRow, error) {
	var out []ConfigRow
	for _, res := range resp.Resources {
		if err := operr.FromCode(res.ErrorCode, res.ErrorMessage); err != nil {
			return nil, err
		}
		for _, c := range res.Configs {
			out = append(out, ConfigRow{ConfigResource{res.ResourceType, res.ResourceName}, c.Name, c.Value, c.Source, c.ReadOnly, c.IsSensitive})
		}
	}
	return out, nil
}

// OverriddenConfigRows returns the rows whose values were set on the resource itself.
func OverriddenConfigRows(rows []ConfigRow) []ConfigRow {
	return slices.DeleteFunc(slices.Clone(rows), func(r ConfigRow) bool { return r.Source != r.Resource.Source() })
}

// CanonicalConfigValue converts a valid value of a known option, such as "7d", to Kafka's form.
// Other values are left for the broker to validate.
func CanonicalConfigValue(scope config.Scope, name, value string) string {
	if o, ok := config.Lookup(scope, name); ok {
		if v, err := o.Canonical(value); err == nil {
			return v
		}
	}
	return value
}

// HiddenValue is printed in place of a value that is secret, or that the brokers withhold.
const HiddenValue = "[hidden]"

// DisplayValue returns a setting's value for printing, with secrets hidden.
func (r ConfigResource) DisplayValue(key string, value *string) *string {
	o, known := config.Lookup(r.Scope(), key)
	if value != nil && *value != "" && (known && o.Sensitive || !known && LooksSecret(key)) {
		return new(HiddenValue)
	}
	return value
}

func LooksSecret(key string) bool {
	return slices.ContainsFunc([]string{"password", "secret", ".token"}, func(end string) bool { return strings.HasSuffix(key, end) })
}

// BrokerConfigValues returns the values of some settings of a broker, or nil if the broker does not
// respond or the user may not read them.
func (c Client) BrokerConfigValues(ctx context.Context, id int32, settings ...string) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	resp, err := BrokerResource(id).DescribeRequest(settings).RequestWith(ctx, BestEffortRequestor(c.Kafka.Broker(int(id))))
	if err != nil || len(resp.Resources) == 0 || resp.Resources[0].ErrorCode != 0 {
		return nil
	}
	values := map[string]string{}
	for _, s := range resp.Resources[0].Configs {
		if s.Value != nil {
			values[s.Name] = *s.Value
		}
	}
	return values
}
