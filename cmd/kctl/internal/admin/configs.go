package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/config"
)

// Resource identifies the owner of a set of configs.
type Resource struct {
	Kind kmsg.ConfigResourceType
	Name string // empty for the cluster-wide broker defaults
}

var ResourceKinds = []struct {
	Word  string
	kind  kmsg.ConfigResourceType
	scope config.Scope
}{
	{"topic", kmsg.ConfigResourceTypeTopic, config.ScopeTopic},
	{"broker", kmsg.ConfigResourceTypeBroker, config.ScopeBroker},
	{"group", kmsg.ConfigResourceTypeGroupConfig, config.ScopeGroup},
	{"client-metrics", kmsg.ConfigResourceTypeClientMetrics, config.ScopeClientMetrics},
}

const ResourceUsage = "topic NAME | broker ID | broker default | group NAME | client-metrics NAME"

// ParseResource takes "topic orders", "broker 1" or "broker default" off the arguments.
func ParseResource(args []string) (Resource, []string, error) {
	if len(args) < 2 {
		return Resource{}, nil, exit.Usagef("whose settings? %s", ResourceUsage)
	}
	var words []string
	for _, k := range ResourceKinds {
		words = append(words, k.Word)
		if args[0] != k.Word && args[0] != k.Word+"s" {
			continue
		}
		r := Resource{k.kind, args[1]}
		if k.kind == kmsg.ConfigResourceTypeBroker {
			if r.Name == "default" {
				r.Name = ""
			} else if _, err := strconv.ParseInt(r.Name, 10, 32); err != nil {
				return r, nil, exit.Usagef("%q is not a broker id; broker default is the setting of all brokers", r.Name)
			}
		}
		return r, args[2:], nil
	}
	return Resource{}, nil, exit.Usagef("%q is nothing with settings%s; want %s", args[0], exit.DidYouMean(args[0], words), ResourceUsage)
}

func (r Resource) String() string {
	for _, k := range ResourceKinds {
		if k.kind == r.Kind {
			return k.Word + " " + cmp.Or(r.Name, "default")
		}
	}
	return r.Name
}

func (r Resource) Scope() config.Scope {
	for _, k := range ResourceKinds {
		if k.kind == r.Kind {
			return k.scope
		}
	}
	return 0
}

// Source is how DescribeConfigs names a value that was set on the resource itself.
func (r Resource) Source() kmsg.ConfigSource {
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

// Describe asks for the named settings, or for all when keys is nil.
func (r Resource) Describe(keys []string) *kmsg.DescribeConfigsRequest {
	req := kmsg.NewPtrDescribeConfigsRequest()
	res := kmsg.NewDescribeConfigsRequestResource()
	res.ResourceType, res.ResourceName, res.ConfigNames = r.Kind, r.Name, keys
	req.Resources = append(req.Resources, res)
	return req
}

// ConfigRow is a setting as a broker shows it.
type ConfigRow struct {
	Resource  Resource
	Key       string
	Value     *string // nil: null, or hidden because it is secret
	Source    kmsg.ConfigSource
	ReadOnly  bool
	Sensitive bool
}

// SourceName returns kctl's name for a config source.
func SourceName(s kmsg.ConfigSource) string {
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
func (l *Client) ConfigRows(ctx context.Context, r Resource, keys []string) ([]ConfigRow, error) {
	req := r.Describe(keys)
	var resp *kmsg.DescribeConfigsResponse
	if r.Kind == kmsg.ConfigResourceTypeBroker && r.Name != "" {
		id, _ := strconv.Atoi(r.Name)
		ids, err := l.Brokers(ctx)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(ids, int32(id)) {
			return nil, &exit.Error{
				Status: exit.NotFound, Text: fmt.Sprintf("there is no live broker %d; the live ones are %s", id, output.JoinInts(ids)),
			}
		}
		kresp, err := l.Kafka.Broker(id).RetriableRequest(ctx, req)
		if err != nil {
			return nil, err
		}
		resp = kresp.(*kmsg.DescribeConfigsResponse)
	} else {
		var err error
		if resp, err = req.RequestWith(ctx, l.Kafka); err != nil {
			return nil, err
		}
	}
	out, err := RowsOf(resp)
	if err != nil {
		return nil, exit.About(r.String(), err)
	}
	slices.SortFunc(out, func(a, b ConfigRow) int { return strings.Compare(a.Key, b.Key) })
	return out, nil
}

// RowsOf flattens a response.
func RowsOf(resp *kmsg.DescribeConfigsResponse) ([]ConfigRow, error) {
	var out []ConfigRow
	for _, res := range resp.Resources {
		if err := exit.KafkaError(res.ErrorCode, res.ErrorMessage); err != nil {
			return nil, err
		}
		for _, c := range res.Configs {
			out = append(out, ConfigRow{Resource{res.ResourceType, res.ResourceName}, c.Name, c.Value, c.Source, c.ReadOnly, c.IsSensitive})
		}
	}
	return out, nil
}

// ChangedOnly keeps what was set on the resource itself.
func ChangedOnly(rows []ConfigRow) []ConfigRow {
	return slices.DeleteFunc(slices.Clone(rows), func(r ConfigRow) bool { return r.Source != r.Resource.Source() })
}

// Canonical converts a valid value of a known option, such as "7d", to Kafka's form. Other values are left for the broker to validate.
func Canonical(scope config.Scope, name, value string) string {
	if o, ok := config.Lookup(scope, name); ok {
		if v, err := o.Canonical(value); err == nil {
			return v
		}
	}
	return value
}

// Text is Canonical for a value that is to be set: a decimal number keeps its digits, as on the broker.
func Text(scope config.Scope, name, value string) string {
	if o, ok := config.Lookup(scope, name); ok {
		if v, err := o.Text(value); err == nil {
			return v
		}
	}
	return value
}

// Shown returns a setting's value for printing, with secrets hidden.
func (r Resource) Shown(key string, value *string) *string {
	if o, known := config.Lookup(r.Scope(), key); value != nil && (known && o.Sensitive || !known && looksSecret(key)) {
		return new("[hidden]")
	}
	return value
}

func looksSecret(key string) bool {
	return slices.ContainsFunc([]string{"password", "secret", ".token"}, func(end string) bool { return strings.HasSuffix(key, end) })
}
