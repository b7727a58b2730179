package broker_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// securedBroker is a broker with ACLs enabled, and connections for its super user and for alice.
type securedBroker struct {
	t            *testing.T
	broker       *karsttest.Broker
	admin, alice *wire
}

func startSecured(t *testing.T, opts ...karsttest.Option) *securedBroker {
	t.Helper()
	for name, value := range map[string]string{
		"listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms": "PLAIN",
		"listener.name.plaintext.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule required " +
			`user_admin="admin-secret" user_alice="alice-secret";`,
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:root; User:admin",
		"offsets.topic.num.partitions": "1", "delegation.token.secret.key": "key",
	} {
		opts = append(opts, karsttest.Setting(name, value))
	}
	b := karsttest.Start(t, opts...)
	s := connectSecured(t, b.Bootstrap()[0])
	s.broker = b
	return s
}

func connectSecured(t *testing.T, addr string) *securedBroker {
	t.Helper()
	dialAs := func(user string) *wire {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		_ = conn.SetDeadline(time.Now().Add(5 * time.Minute))
		w := &wire{t: t, conn: conn}
		ask[kmsg.Response](w, 1, &kmsg.SASLHandshakeRequest{Mechanism: "PLAIN"})
		req := &kmsg.SASLAuthenticateRequest{SASLAuthBytes: fmt.Appendf(nil, "\x00%s\x00%[1]s-secret", user)}
		if code := ask[*kmsg.SASLAuthenticateResponse](w, 1, req).ErrorCode; code != 0 {
			t.Fatalf("login of %s: code %d", user, code)
		}
		return w
	}
	return &securedBroker{t: t, admin: dialAs("admin"), alice: dialAs("alice")}
}

func allow(op acl.Operation, t acl.ResourceType, name string) acl.Binding {
	return acl.Binding{Type: t, Name: name, Pattern: acl.Literal, Principal: "User:alice", Host: "*", Operation: op, Permission: acl.Allow}
}

func deny(op acl.Operation, t acl.ResourceType, name string) acl.Binding {
	b := allow(op, t, name)
	b.Permission = acl.Deny
	return b
}

var everyACL = kmsg.DeleteACLsRequestFilter{ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1}

func (s *securedBroker) createACLs(version int16, bindings ...acl.Binding) (codes []int16) {
	req := kmsg.NewPtrCreateACLsRequest()
	for _, b := range bindings {
		req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
			ResourceType: kmsg.ACLResourceType(b.Type), ResourceName: b.Name, ResourcePatternType: kmsg.ACLResourcePatternType(b.Pattern),
			Principal: b.Principal, Host: b.Host,
			Operation: kmsg.ACLOperation(b.Operation), PermissionType: kmsg.ACLPermissionType(b.Permission),
		})
	}
	for _, r := range ask[*kmsg.CreateACLsResponse](s.admin, version, req).Results {
		codes = append(codes, r.ErrorCode)
	}
	return codes
}

func (s *securedBroker) deleteACLs(version int16, filters ...kmsg.DeleteACLsRequestFilter) []kmsg.DeleteACLsResponseResult {
	return ask[*kmsg.DeleteACLsResponse](s.admin, version, &kmsg.DeleteACLsRequest{Filters: filters}).Results
}

// grantOnly replaces all ACLs.
func (s *securedBroker) grantOnly(bindings ...acl.Binding) {
	s.t.Helper()
	s.expect("DeleteAcls", s.deleteACLs(3, everyACL)[0].ErrorCode, 0)
	s.expect("CreateAcls", s.createACLs(3, bindings...), make([]int16, len(bindings)))
	s.awaitACLs()
}

// expect compares two values by their text.
func (s *securedBroker) expect(what string, got, want any) {
	s.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		s.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func (s *securedBroker) ensureTopic(name string) [16]byte {
	if t := metadataOf(s.admin, 12, name).Topics[0]; t.ErrorCode == 0 {
		return t.TopicID
	}
	defer s.awaitACLs()
	return create(s.admin, 7, nil, name)[0].TopicID
}

func (s *securedBroker) produce(w *wire, topics ...string) (codes []int16) {
	req := &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 60_000}
	for _, name := range topics {
		partitions := []kmsg.ProduceRequestTopicPartition{{Records: sampleBatch(s.t, batch.BuilderOptions{})}}
		req.Topics = append(req.Topics, kmsg.ProduceRequestTopic{Topic: name, Partitions: partitions})
	}
	for _, t := range ask[*kmsg.ProduceResponse](w, 9, req).Topics {
		codes = append(codes, t.Partitions[0].ErrorCode)
	}
	return codes
}

func TestACLsAreStoredListedAndDeleted(t *testing.T) {
	s := startSecured(t)
	for v := range int16(4) {
		read, write := allow(acl.Read, acl.Topic, "t"), deny(acl.Write, acl.Topic, "t")
		codes := s.createACLs(v, read, allow(acl.Read, acl.Cluster, "c"), write, read, allow(acl.Read, acl.Group, "t"))
		s.expect("codes", codes, "[0 42 0 0 0]")
		var listed []string
		all := &kmsg.DescribeACLsRequest{ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1}
		for _, r := range ask[*kmsg.DescribeACLsResponse](s.admin, v, all).Resources {
			listed = append(listed, r.ResourceType.String(), r.ResourceName)
			for _, a := range r.ACLs {
				listed = append(listed, a.PermissionType.String(), a.Operation.String())
			}
		}
		s.expect("listed", listed, "[TOPIC t ALLOW READ DENY WRITE GROUP t ALLOW READ]")
		groups := everyACL
		groups.ResourceType = kmsg.ACLResourceTypeGroup
		r := s.deleteACLs(v, groups, kmsg.DeleteACLsRequestFilter{}, everyACL)
		s.expect("deleted", []any{len(r[0].MatchingACLs), r[1].ErrorCode, len(r[2].MatchingACLs)}, "[1 42 3]")
		s.expect("left", ask[*kmsg.DescribeACLsResponse](s.admin, v, all).Resources, "[]")
	}
}

// An ACL is in effect on all live brokers when it is acknowledged.
func TestACLsApplyOnEveryBrokerAndSurviveARestart(t *testing.T) {
	testkit.Slow(t)
	c := karsttest.StartCluster(t, 3, karsttest.OnDisk(t.TempDir()), karsttest.Topic("t", 1),
		karsttest.Setting("authorizer.class.name", "karst"), karsttest.Setting("allow.everyone.if.no.acl.found", "true"))
	s := &securedBroker{t: t, admin: dial(t, c.Broker(1))}
	brokers := []*wire{s.admin, dial(t, c.Broker(2)), dial(t, c.Broker(3))}
	appliesImmediately := func(topic string) bool {
		return s.createACLs(3, allow(acl.Read, acl.Topic, topic))[0] == 0 &&
			!slices.ContainsFunc(brokers, func(w *wire) bool { return metadataOf(w, 12, topic).Topics[0].ErrorCode != 29 })
	}
	n, streak := 0, 0
	testkit.Eventually(t, "20 ACLs in a row in force everywhere when answered", func() bool { // a broker that stalls may miss one
		n, streak = n+1, streak+1
		if !appliesImmediately(fmt.Sprint("t", n)) {
			streak = 0
		}
		return streak >= 20 && appliesImmediately("t")
	})
	c.Broker(3).Restart()
	s.expect("the first request after a restart", s.produce(dial(t, c.Broker(3)), "t"), "[29]")
}

func TestProduceAuthorizesEachTopic(t *testing.T) {
	s := startSecured(t, karsttest.Setting("allow.everyone.if.no.acl.found", "true"))
	create(s.admin, 7, nil, "open", "t", "mine")
	s.grantOnly(allow(acl.Read, acl.Topic, "t"), allow(acl.Write, acl.Topic, "mine"))
	s.expect("codes", s.produce(s.alice, "open", "t", "mine"), "[0 29 0]")
	fetched := ask[*kmsg.FetchResponse](s.alice, 12, sampleRequest(t, 1, 12, "t", [16]byte{}))
	s.expect("end of the refused topic", fetched.Topics[0].Partitions[0].HighWatermark, 0)
}

func TestRevokedPermissionStopsFetchSession(t *testing.T) {
	s := startSecured(t)
	for _, v := range []int16{12, 13} {
		topic := fmt.Sprint("t", v)
		req := sampleRequest(t, 1, v, topic, s.ensureTopic(topic)).(*kmsg.FetchRequest)
		s.grantOnly(allow(acl.Read, acl.Topic, topic))
		req.SessionEpoch = 0
		req.SessionID = ask[*kmsg.FetchResponse](s.alice, v, req).SessionID
		req.SessionEpoch, req.Topics, req.MinBytes, req.MaxWaitMillis = 1, nil, 1, 60_000
		s.alice.send(req)
		s.grantOnly()
		s.produce(s.admin, topic)
		p := s.alice.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		s.expect("after the revocation", []any{p.ErrorCode, p.HighWatermark, len(p.RecordBatches)}, "[29 -1 0]")

		s.grantOnly(allow(acl.Read, acl.Topic, topic))
		req.SessionEpoch = 2
		p = ask[*kmsg.FetchResponse](s.alice, v, req).Topics[0].Partitions[0]
		s.expect("after a new grant", []any{p.ErrorCode, p.HighWatermark, len(p.RecordBatches) > 0}, "[0 1 true]")

		idle := sampleRequest(t, 1, v, topic, s.ensureTopic(topic)).(*kmsg.FetchRequest)
		idle.Topics[0].Partitions[0].FetchOffset = 1
		s.grantOnly()
		p = ask[*kmsg.FetchResponse](s.alice, v, idle).Topics[0].Partitions[0]
		s.expect("at the end, without a session", []any{p.ErrorCode, p.HighWatermark}, "[29 -1]")
	}
}

func TestEachTopicOfIdlePartitionsIsAuthorized(t *testing.T) {
	s := startSecured(t)
	for _, v := range []int16{12, 13} {
		req := kmsg.NewPtrFetchRequest()
		for _, topic := range []string{"allowed", "allowed", "refused", "refused", "allowed"} {
			req.Topics = append(req.Topics, sampleRequest(t, 1, v, topic, s.ensureTopic(topic)).(*kmsg.FetchRequest).Topics...)
		}
		s.grantOnly(allow(acl.Read, acl.Topic, "allowed"))
		var codes []int16
		for _, topic := range ask[*kmsg.FetchResponse](s.alice, v, req).Topics {
			for _, p := range topic.Partitions {
				codes = append(codes, p.ErrorCode)
			}
		}
		s.expect("errors", codes, "[0 0 29 29 0]")
	}
}

func TestAutoCreationNeedsCreate(t *testing.T) {
	s := startSecured(t)
	describe := allow(acl.Describe, acl.Topic, "*")
	s.grantOnly(describe)
	s.expect("without Create", metadataOf(s.alice, 1, "refused").Topics[0].ErrorCode, 29)
	for name, b := range map[string]acl.Binding{
		"a": allow(acl.Create, acl.Topic, "a"), "b": allow(acl.Create, acl.Cluster, acl.ClusterResourceName),
	} {
		s.grantOnly(describe, b)
		testkit.Eventually(t, "topic "+name, func() bool { return metadataOf(s.alice, 1, name).Topics[0].ErrorCode == 0 })
	}
	s.expect("the refused topic", metadataOf(s.admin, 12, "refused").Topics[0].ErrorCode, 3)
}

func TestIdempotentProducerNeedsWriteOnAnyTopic(t *testing.T) {
	s := startSecured(t)
	for b, want := range map[acl.Binding]int{
		allow(acl.Read, acl.Topic, "t"): 31, allow(acl.Write, acl.Topic, "t"): 0,
		allow(acl.IdempotentWrite, acl.Cluster, acl.ClusterResourceName): 0,
	} {
		s.grantOnly(b)
		s.expect(b.String(), ask[*kmsg.InitProducerIDResponse](s.alice, 4, kmsg.NewPtrInitProducerIDRequest()).ErrorCode, want)
	}
}

// Lists and lookups by id do not name what the caller may not describe.
func TestResponsesOmitUnauthorizedResources(t *testing.T) {
	s := startSecured(t)
	awaitCoordinator(s.admin, "allowed")
	for _, owner := range []string{"allowed", "hidden"} {
		p := newTxnProducer(s.admin, owner)
		for _, topic := range []string{"allowed", "hidden"} {
			commit := sampleRequest(t, 8, 8, topic, s.ensureTopic(topic)).(*kmsg.OffsetCommitRequest)
			commit.Group, commit.MemberID = owner, ""
			ask[kmsg.Response](s.admin, 8, commit)
			add := sampleRequest(t, 24, 3, topic, [16]byte{}).(*kmsg.AddPartitionsToTxnRequest)
			add.TransactionalID, add.ProducerID, add.ProducerEpoch = owner, p.pid, p.epoch
			ask[kmsg.Response](s.admin, 3, add)
		}
	}
	s.grantOnly(allow(acl.Read, acl.Topic, "allowed"), allow(acl.Read, acl.Group, "allowed"),
		allow(acl.Write, acl.TransactionalID, "allowed"))
	allowed, hidden := s.ensureTopic("allowed"), s.ensureTopic("hidden")
	for _, req := range []kmsg.Request{
		&kmsg.MetadataRequest{Version: 12},
		&kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: allowed}, {TopicID: hidden}}},
		&kmsg.DescribeTopicPartitionsRequest{ResponsePartitionLimit: 3, Cursor: &kmsg.DescribeTopicPartitionsRequestCursor{Topic: "a"}},
		&kmsg.ListGroupsRequest{},
		&kmsg.OffsetFetchRequest{Version: 7, Group: "allowed"},
		&kmsg.ListTransactionsRequest{},
		&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"allowed"}},
		&kmsg.DeleteTopicsRequest{Version: 6, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: allowed}, {TopicID: hidden}}},
	} {
		for _, w := range []*wire{s.alice, s.admin} {
			text := string(ask[kmsg.Response](w, req.GetVersion(), req).AppendTo(nil))
			if !strings.Contains(text, "allowed") || strings.Contains(text, "hidden") != (w == s.admin) {
				t.Errorf("%T, as super user %t: %q", req, w == s.admin, text)
			}
		}
	}
}

func TestAuthorizedOperationsFollowACLs(t *testing.T) {
	s := startSecured(t)
	s.ensureTopic("t")
	awaitCoordinator(s.admin, "g")
	s.grantOnly(allow(acl.Write, acl.Topic, "t"), allow(acl.Read, acl.Group, "g"), allow(acl.Alter, acl.Cluster, acl.ClusterResourceName))
	m := ask[*kmsg.MetadataResponse](s.alice, 9,
		&kmsg.MetadataRequest{IncludeClusterAuthorizedOperations: true, IncludeTopicAuthorizedOperations: true})
	s.expect("cluster", m.AuthorizedOperations, 1<<acl.Alter|1<<acl.Describe)
	s.expect("topic", m.Topics[0].AuthorizedOperations, 1<<acl.Write|1<<acl.Describe)
	g := ask[*kmsg.DescribeGroupsResponse](s.alice, 5,
		&kmsg.DescribeGroupsRequest{Groups: []string{"g"}, IncludeAuthorizedOperations: true})
	s.expect("group", g.Groups[0].AuthorizedOperations, 1<<acl.Read|1<<acl.Describe)
}

// wireRequester sends kctl's own requests over a raw connection.
type wireRequester struct{ *wire }

func (w wireRequester) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	return ask[kmsg.Response](w.wire, 0, req), nil
}

func deniedToAlice[Q, A any](s *securedBroker, m kctlmsg.Method[Q, A], q Q) bool {
	_, err := m.Call(s.t.Context(), wireRequester{s.alice}, q)
	return errors.Is(err, kerr.ClusterAuthorizationFailed)
}

func TestKctlRequestsNeedClusterPermissions(t *testing.T) {
	s := startSecured(t)
	for _, op := range []acl.Operation{acl.Create, acl.Describe, acl.Alter} {
		s.grantOnly(allow(op, acl.Cluster, acl.ClusterResourceName))
		reads := []bool{
			deniedToAlice(s, kctlmsg.DescribeCluster, kctlmsg.EmptyRequest{}), deniedToAlice(s, kctlmsg.DescribeNode, kctlmsg.EmptyRequest{}),
			deniedToAlice(s, kctlmsg.DescribeLogs, kctlmsg.EmptyRequest{}),
			deniedToAlice(s, kctlmsg.CheckACL, kctlmsg.CheckACLRequest{}),
			deniedToAlice(s, kctlmsg.Decommission, kctlmsg.DecommissionRequest{Status: true}),
		}
		changes := []bool{
			deniedToAlice(s, kctlmsg.DrainBroker, kctlmsg.DrainRequest{}), deniedToAlice(s, kctlmsg.RemoveBroker, kctlmsg.RemoveBrokerRequest{}),
			deniedToAlice(s, kctlmsg.TransferRaftLeadership, kctlmsg.EmptyRequest{}),
			deniedToAlice(s, kctlmsg.Decommission, kctlmsg.DecommissionRequest{}),
			deniedToAlice(s, kctlmsg.Decommission, kctlmsg.DecommissionRequest{Status: true, Cancel: true}),
			deniedToAlice(s, kctlmsg.PruneStrayLogs, kctlmsg.PruneStrayLogsRequest{}),
		}
		if slices.Contains(reads, op != acl.Create) || slices.Contains(changes, op == acl.Alter) {
			t.Errorf("with %s: reads denied %v, changes denied %v", op, reads, changes)
		}
	}
}

func TestAPIWithoutPermissionsRowCannotBeRegistered(t *testing.T) {
	defer func() {
		if r := recover(); !strings.Contains(fmt.Sprint(r), "no row in the permissions table") {
			t.Errorf("recovered %v", r)
		}
	}()
	new(broker.Authorizer).WithKctlAuthorization([]protocol.API{{Key: 19999}})
}

func TestCheckACLReportsTheMatchingRule(t *testing.T) {
	s := startSecured(t)
	outside := deny(acl.Write, acl.Topic, "*")
	outside.Host = "192.0.2.0/24"
	s.grantOnly(allow(acl.Write, acl.Topic, "t"), outside)
	for _, c := range [][3]string{
		{"User:alice", "", "true MatchingAcl Allow User:alice from * to Write Topic:LITERAL:t 0"},
		{"User:alice", "192.0.2.7", "false MatchingAcl Deny User:alice from 192.0.2.0/24 to Write Topic:LITERAL:* 0"},
		{"User:bob", "", "false DefaultDeny  0"},
		{"User:root", "", "true SuperUser  0"},
		{"alice", "", "false   42"},
		{"User:alice", "laptop", "false   42"},
	} {
		q := kctlmsg.CheckACLRequest{Principal: c[0], Host: c[1], Operation: int8(acl.Write), ResourceType: int8(acl.Topic), Resource: "t"}
		d, err := kctlmsg.CheckACL.Call(t.Context(), wireRequester{s.admin}, q)
		s.expect(c[0]+" "+c[1], []any{err, d.Allowed, d.Basis, d.ACL, d.Code}, "[<nil> "+c[2]+"]")
	}
}

func TestAuditLogRecordsAuthenticationDenialsAndChanges(t *testing.T) {
	for _, setting := range []string{"", filepath.Join(t.TempDir(), "elsewhere"), "off"} {
		dir := t.TempDir()
		s := startSecured(t, karsttest.OnDisk(dir), karsttest.Setting("karst.audit.log", setting))
		create(s.admin, 7, nil, "t")
		ask[kmsg.Response](s.alice, 12, &kmsg.MetadataRequest{}) // a filtered list is not a denial
		s.produce(s.alice, "t")
		s.createACLs(3, allow(acl.Write, acl.Topic, "t"))
		s.produce(s.alice, "t")
		ask[kmsg.Response](s.alice, 1, &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
			ResourceType: 4, Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "ssl.key.password", Value: new("key-secret")}},
		}}})
		ask[kmsg.Response](s.admin, 1, &kmsg.IncrementalAlterConfigsRequest{
			ValidateOnly: true,
			Resources:    slices.Repeat([]kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: 2, ResourceName: "t"}}, 50),
		})
		s.broker.Stop()

		text, err := os.ReadFile(filepath.Join(dir, "audit.log"))
		s.expect("audit.log exists with "+setting, err == nil, setting == "")
		if setting == "off" {
			continue
		} else if setting != "" {
			text, _ = os.ReadFile(setting)
		}
		var got []string
		for line := range strings.Lines(string(text)) {
			var e audit.Event
			if err := json.Unmarshal([]byte(line), &e); err != nil || e.Host != "127.0.0.1" || strings.Contains(line, "-secret") {
				t.Errorf("%s: %v", line, err)
			}
			fields := fmt.Sprintln(e.Kind, e.Allowed, e.Principal, e.Request, e.Operation, e.ResourceType, e.Resource, e.Rule, e.Detail)
			got = append(got, strings.Join(strings.Fields(fields), " "))
		}
		s.expect("difference", cmp.Diff(got, []string{
			"login true User:admin",
			"login true User:alice",
			"change true User:admin CreateTopics Create Topic t SuperUser 3 partitions, replication factor 1",
			"access false User:alice Produce Write Topic t DefaultDeny",
			"change true User:admin CreateAcls Alter Cluster kafka-cluster SuperUser 1 ACLs",
			"change true User:admin CreateAcls Topic t Allow User:alice from * to Write Topic:LITERAL:t",
			`change false User:alice AlterConfigs AlterConfigs Cluster kafka-cluster DefaultDeny ` +
				`BROKER "": ssl.key.password=(hidden)`,
			`access true User:admin IncrementalAlterConfigs AlterConfigs Topic t SuperUser validate only: TOPIC "t":`,
		}), "")
	}
}
