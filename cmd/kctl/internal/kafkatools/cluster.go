package kafkatools

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/protocol"
)

func apiVersionsTool() Tool {
	return Tool{
		name: "kafka-broker-api-versions", usage: "show the API versions of each broker (Kafka-compatible)",
		options: commonOptions(),
		examples: []string{
			"kctl kafka-broker-api-versions --bootstrap-server localhost:9092",
			"kctl kafka-broker-api-versions --bootstrap-server localhost:9092 | grep Produce",
		},
		run: func(a *toolCall) error { return a.withClient(apiVersions) },
	}
}

// apiVersions runs kafka-broker-api-versions. Like Kafka's tool, it succeeds even if an advertised
// address cannot be reached. Health checks inside containers depend on that.
func apiVersions(ctx context.Context, a *toolCall, l *admin.Client) error {
	cluster, err := describeCluster(ctx, l, false)
	if err != nil {
		return err
	}
	for _, b := range cluster.Brokers {
		node := fmt.Sprintf("%s (id: %d rack: %s isFenced: false)", net.JoinHostPort(b.Host, fmt.Sprint(b.Port)), b.NodeID, rackOrNull(b.Rack))
		resp, err := apiVersionsRequest(a.s).RequestWith(ctx, l.Kafka.Broker(int(b.NodeID)))
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if err != nil {
			a.print("%s -> ERROR: %s", node, kafkaText(err))
			continue
		}
		a.print("%s -> (\n\t%s\n)", node, strings.Join(apiLines(resp.ApiKeys), ",\n\t"))
	}
	return nil
}

// apiVersionsRequest returns a request whose client software name is not kctl's, so that the broker
// does not list Karst's private APIs.
func apiVersionsRequest(s *ui.Session) *kmsg.ApiVersionsRequest {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = "kctl-alias", admin.SoftwareVersion(s)
	return req
}

func rackOrNull(rack *string) string { return *cmp.Or(rack, new("null")) }

// controllerKeys are the APIs that Kafka does not serve to clients.
var controllerKeys = []int16{4, 5, 6, 7, 52, 53, 54, 56, 58, 59, 62, 63, 67, 70, 73, 82}

// apiLines returns a line of output for each API that clients know, whether or not the broker
// serves it.
func apiLines(served []kmsg.ApiVersionsResponseApiKey) []string {
	var lines []string
	for key := range int16(kmsg.MaxKey + 1) {
		known := kmsg.RequestForKey(key)
		if known == nil || slices.Contains(controllerKeys, key) {
			continue
		}
		versions := "UNSUPPORTED"
		if i := slices.IndexFunc(served, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == key }); i >= 0 {
			k := served[i]
			versions = fmt.Sprintf("%d [usable: %d]", k.MaxVersion, min(k.MaxVersion, known.MaxVersion()))
			if k.MinVersion < k.MaxVersion {
				versions = fmt.Sprintf("%d to %s", k.MinVersion, versions)
			}
		}
		lines = append(lines, fmt.Sprintf("%s(%d): %s", protocol.KafkaAPIName(kmsg.NameForKey(key)), key, versions))
	}
	return lines
}

// describeCluster asks the bootstrap server for the cluster's id and its brokers, sorted by id.
func describeCluster(ctx context.Context, l *admin.Client, fenced bool) (*kmsg.DescribeClusterResponse, error) {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeFencedBrokers = fenced
	resp, err := req.RequestWith(ctx, l.Kafka.SeedBrokers()[0])
	if err != nil {
		return nil, err
	}
	slices.SortFunc(resp.Brokers, func(a, b kmsg.DescribeClusterResponseBroker) int { return cmp.Compare(a.NodeID, b.NodeID) })
	return resp, exit.KafkaError(resp.ErrorCode, resp.ErrorMessage)
}

var bootstrapController = toolOption{
	"bootstrap-controller", unsupportedOption, "Karst has no separate controllers; specify a broker with --bootstrap-server",
}

func clusterTool() Tool {
	return Tool{
		name: "kafka-cluster", usage: "run cluster-id, list-endpoints, api-versions or unregister (Kafka-compatible)",
		operands: true,
		options: commonOptions(
			toolOption{"id", valueOption, "`ID` of the broker to unregister"},
			toolOption{"include-fenced-brokers", switchOption, "list fenced brokers too"},
			toolOption{"config", valueOption, "`FILE`; same as --command-config"},
			bootstrapController,
		),
		short: map[string]string{"-b": "bootstrap-server", "-C": "bootstrap-controller", "-c": "command-config", "-i": "id"},
		examples: []string{
			"kctl kafka-cluster cluster-id --bootstrap-server localhost:9092",
			"kctl kafka-cluster list-endpoints --bootstrap-server localhost:9092",
		},
		run: func(a *toolCall) error {
			a.setDefault("command-config", a.value("config"))
			return a.dispatch(subcommands{
				"cluster-id": clusterID, "list-endpoints": listEndpoints, "api-versions": apiVersions,
				"unregister": unregister, "unregister-controller": votersAreManaged,
			})
		},
	}
}

func clusterID(ctx context.Context, a *toolCall, l *admin.Client) error {
	cluster, err := describeCluster(ctx, l, false)
	if err == nil {
		a.print("Cluster ID: %s", cluster.ClusterID)
	}
	return err
}

func listEndpoints(ctx context.Context, a *toolCall, l *admin.Client) error {
	cluster, err := describeCluster(ctx, l, a.has("include-fenced-brokers"))
	if err != nil {
		return err
	}
	rows := [][]any{{"ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"}}
	for _, b := range cluster.Brokers {
		state := "unfenced"
		if b.IsFenced {
			state = "fenced"
		}
		rows = append(rows, []any{b.NodeID, b.Host, b.Port, rackOrNull(b.Rack), state, "broker"})
	}
	a.printPadded(rows, " ", 10, 0, 10, 0, 10)
	return nil
}

func unregister(ctx context.Context, a *toolCall, l *admin.Client) error {
	id, err := requiredNumber[int32](a, "id")
	if err != nil {
		return err
	}
	resp, err := (&kmsg.UnregisterBrokerRequest{BrokerID: id}).RequestWith(ctx, l.Kafka)
	if err == nil {
		err = exit.KafkaError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err == nil {
		a.print("Broker %d is no longer registered.", id)
	}
	return err
}
