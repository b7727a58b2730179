package broker_test

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/batch"
)

var recordKafkaCodes = flag.String("record-rights", "",
	"rewrite "+kafkaCodesFile+" from the Apache Kafka at this address, which has the settings of startSecured")

const kafkaCodesFile = "testdata/kafka-acl-errors.tsv"

// kafkaDefects are recorded in place of the cases in which Kafka 4.4 returns an internal error or
// no response.
var kafkaDefects = map[string]string{
	"DescribeUserScramCredentials, no rights":           "ErrorCode=31",
	"DescribeUserScramCredentials, no Describe Cluster": "ErrorCode=31",
	"ShareAcknowledge, missing topic":                   "Topics.Partitions.ErrorCode=100",
	"ShareFetch, missing topic":                         "Topics.Partitions.ErrorCode=100",
}

var authorizationCode = regexp.MustCompile(`ErrorCode=(29|30|31|53|65)\b`)

// TestPermissionsOfEveryAPI sends every advertised API at every version. With no permissions, with
// a missing topic, and with all but one of the permissions in the API's row, the error codes must
// appear where Apache Kafka puts them. With all permissions of the row, nothing is denied.
func TestPermissionsOfEveryAPI(t *testing.T) {
	var s *securedBroker
	kafka := map[string]string{}
	if *recordKafkaCodes != "" {
		s = connectSecured(t, *recordKafkaCodes)
		defer writeKafkaCodes(t, kafka)
	} else {
		s, kafka = startSecured(t), readKafkaCodes(t)
	}
	awaitCoordinator(s.admin, "g")
	for _, api := range ask[*kmsg.ApiVersionsResponse](s.admin, 0, kmsg.NewPtrApiVersionsRequest()).ApiKeys {
		name, needs := broker.PermissionsOf(api.ApiKey)
		if name == "" || strings.HasPrefix(name, "Sasl") { // ApiVersions and SASL precede authorization
			continue
		}
		for _, c := range permissionCases(needs) {
			s.grantOnly(c.granted...)
			want := ""
			for v := min(api.MaxVersion, kmsg.RequestForKey(api.ApiKey).MaxVersion()); v >= api.MinVersion; v-- {
				id := fmt.Sprintf("%s\t%s\t%d", name, c.name, v)
				if codes, ok := kafkaDefects[name+", "+c.name]; ok && *recordKafkaCodes != "" {
					kafka[id] = codes
					continue
				}
				got := s.codes(api.ApiKey, v, c.topic)
				if recorded, ok := kafka[id]; ok { // an entry holds for the versions below it too
					want = recorded
				}
				switch {
				case c.complete && (name != "AddPartitionsToTxn" || v < 4):
					if authorizationCode.MatchString(strings.ReplaceAll(got, "ConfigErrorCode", "")) {
						t.Errorf("%s: refused: %s", id, got)
					}
				case got == want:
				case *recordKafkaCodes != "":
					kafka[id], want = got, got
				default:
					t.Errorf("%s: %s; Kafka: %s", id, got, want)
				}
			}
		}
	}
}

type permissionCase struct {
	name, topic string
	granted     []acl.Binding
	complete    bool
}

func permissionCases(needs map[acl.ResourceType]acl.Operation) []permissionCase {
	names := map[acl.ResourceType]string{acl.Topic: "t", acl.Group: "*", acl.TransactionalID: "x", acl.Cluster: acl.ClusterResourceName}
	var needed, everything []acl.Binding
	for _, kind := range slices.Sorted(maps.Keys(needs)) {
		needed, everything = append(needed, allow(needs[kind], kind, names[kind])), append(everything, allow(acl.All, kind, names[kind]))
	}
	cases := []permissionCase{{name: "no rights", topic: "t"}}
	for _, b := range needed {
		b.Permission = acl.Deny
		granted := append(slices.Clone(everything), b, deny(acl.ClusterAction, acl.Cluster, acl.ClusterResourceName))
		cases = append(cases, permissionCase{name: fmt.Sprintf("no %s %s", b.Operation, b.Type), topic: "t", granted: granted})
		if b.Type == acl.Topic {
			cases = append(cases, permissionCase{name: "missing topic", topic: "missing", granted: needed})
		}
	}
	return append(cases, permissionCase{name: "its rights", topic: "t", granted: needed, complete: true})
}

// codes sends a sample request as alice and lists the response's error codes with their paths.
func (s *securedBroker) codes(key, version int16, topic string) string {
	id := s.ensureTopic("t")
	if topic != "t" {
		id = [16]byte{1}
	}
	req := sampleRequest(s.t, key, version, topic, id)
	if *recordKafkaCodes != "" && key == int16(kmsg.Produce) { // Kafka 4 advertises older versions but does not serve them
		version = max(version, 3)
	}
	if ack, ok := req.(*kmsg.ShareAcknowledgeRequest); ok { // it needs a session
		ask[kmsg.Response](s.alice, version, &kmsg.ShareFetchRequest{GroupID: ack.GroupID, MemberID: ack.MemberID})
		ack.ShareSessionEpoch = 1
	}
	found := errorCodes("", reflect.ValueOf(ask[kmsg.Response](s.alice, version, req)).Elem())
	if key == int16(kmsg.DeleteTopics) {
		s.awaitACLs()
	}
	if len(found) == 0 {
		return "none"
	}
	return strings.Join(found, " ")
}

// awaitACLs waits for Apache Kafka, which acknowledges an ACL change before it is in effect.
func (s *securedBroker) awaitACLs() {
	if *recordKafkaCodes != "" {
		time.Sleep(200 * time.Millisecond)
	}
}

func errorCodes(path string, v reflect.Value) (found []string) {
	switch {
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			found = append(found, errorCodes(path+"."+v.Type().Field(i).Name, v.Field(i))...)
		}
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			found = append(found, errorCodes(path, v.Index(i))...)
		}
	case strings.HasSuffix(path, "ErrorCode") && v.Int() != 0:
		found = append(found, fmt.Sprintf("%s=%d", path[1:], v.Int()))
	}
	return found
}

// sampleRequest builds a request with one element in every list. It names the topic, a group of its own and transactional id x.
func sampleRequest(t testing.TB, key, version int16, topic string, id [16]byte) kmsg.Request {
	values := map[string]any{
		"TopicID": id, "MemberID": "AAAAAAAAAAAAAAAAAAAAAw", "Acks": 1, "TimeoutMillis": 10_000, "BrokerID": 99, "ResourceTypes": 2,
		"ResourceType": 2, "Operation": 3, "PermissionType": 3, "Principal": "User:other", "Host": "*", "ProtocolType": "consumer",
		"Protocol": "range", "Name": "n", "Value": "v", "PrincipalType": "User", "PrincipalName": "alice", "RebalanceTimeoutMillis": 1000,
	}
	for value, fields := range map[string]string{
		topic:                "Topic TopicNames ResourceName SubscribedTopicNames SourceTopics",
		fmt.Sprint("g", key): "Group Groups GroupID GroupIDs CoordinatorKey CoordinatorKeys",
		"x":                  "TransactionID TransactionalID TransactionalIDs",
	} {
		for field := range strings.FieldsSeq(fields) {
			values[field] = value
		}
	}
	req := kmsg.RequestForKey(key)
	fillSample(reflect.ValueOf(req).Elem(), "", values)
	switch r := req.(type) {
	case *kmsg.ProduceRequest:
		r.Topics[0].Partitions[0].Records = sampleBatch(t, batch.BuilderOptions{HasProducer: version >= 3, Transactional: version >= 3})
	case *kmsg.FetchRequest:
		r.ForgottenTopics = nil
	case *kmsg.MetadataRequest:
		if version < 12 {
			r.Topics[0].TopicID = [16]byte{}
		}
	case *kmsg.DeleteTopicsRequest:
		r.Topics[0].Topic = nil
	case *kmsg.OffsetFetchRequest:
		r.Groups[0].MemberID = nil
	case *kmsg.ConsumerGroupHeartbeatRequest:
		r.Topics = r.Topics[:0]
	case *kmsg.DeleteShareGroupOffsetsRequest: // the group must exist
		r.GroupID = fmt.Sprint("g", int16(kmsg.AlterShareGroupOffsets))
	case *kmsg.ShareFetchRequest:
		r.MaxRecords, r.BatchSize = 1, 1
		r.ForgottenTopicsData, r.Topics[0].Partitions[0].AcknowledgementBatches = nil, nil
	case *kmsg.StreamsGroupHeartbeatRequest:
		r.ActiveTasks, r.StandbyTasks, r.WarmupTasks = r.ActiveTasks[:0], r.StandbyTasks[:0], r.WarmupTasks[:0]
		r.TaskOffsets, r.TaskEndOffsets, r.ProcessID = nil, nil, new("process")
		r.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{}
		fillSample(reflect.ValueOf(r.Topology).Elem(), "", values)
		sub := &r.Topology.Subtopologies[0]
		sub.SourceTopicRegex, sub.RepartitionSinkTopics, sub.CopartitionGroups = nil, nil, nil
		sub.StateChangelogTopics, sub.RepartitionSourceTopics = nil, nil
	}
	return req
}

func sampleBatch(t testing.TB, o batch.BuilderOptions) []byte {
	w := batch.NewBuilder(o)
	if err := w.Append(batch.Record{Timestamp: time.Now().UnixMilli(), Value: []byte("v")}); err != nil {
		t.Fatal(err)
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// fillSample sets the fields that values names, and leaves the others at their defaults.
func fillSample(v reflect.Value, field string, values map[string]any) {
	value, named := values[field]
	switch {
	case !v.CanSet():
	case v.Kind() == reflect.Struct:
		if d, ok := v.Addr().Interface().(interface{ Default() }); ok {
			d.Default()
		}
		for i := range v.NumField() {
			fillSample(v.Field(i), v.Type().Field(i).Name, values)
		}
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillSample(v.Index(0), field, values)
	case named && v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillSample(v.Elem(), field, values)
	case named && reflect.ValueOf(value).CanConvert(v.Type()):
		v.Set(reflect.ValueOf(value).Convert(v.Type()))
	}
}

func readKafkaCodes(t *testing.T) map[string]string {
	text, err := os.ReadFile(kafkaCodesFile)
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if i := strings.LastIndexByte(line, '\t'); i > 0 {
			out[line[:i]] = strings.TrimSpace(line[i:])
		}
	}
	return out
}

func writeKafkaCodes(t *testing.T, codesByCase map[string]string) {
	text := []byte("# Recorded from Apache Kafka by TestPermissionsOfEveryAPI -record-rights. Columns: API, case, highest version, error codes.\n")
	for _, id := range slices.Sorted(maps.Keys(codesByCase)) {
		text = fmt.Appendf(text, "%s\t%s\n", id, codesByCase[id])
	}
	if err := os.WriteFile(kafkaCodesFile, text, 0o644); err != nil {
		t.Error(err)
	}
}
