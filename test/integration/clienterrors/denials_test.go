package clienterrors

import (
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/testkit"
)

// startSecured starts a broker with the super user root, and the users app and watch without ACLs.
func startSecured(t *testing.T) *testCluster {
	r := start(t, nil, "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:root",
		"listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required "+
			`user_root="pw" user_app="pw" user_watch="pw";`)
	r.as("root")
	return r
}

// as selects the user of the following kctl commands.
func (r *testCluster) as(user string) {
	r.authFlags = strings.Fields("-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.password=pw " +
		"-X sasl.username=" + user)
}

func (r *testCluster) app() *kgo.Client {
	return r.client(kgo.SASL(plain.Auth{User: "app", Pass: "pw"}.AsMechanism()))
}

func (r *testCluster) getAs(user, path string) string {
	return r.callWith(http.MethodGet, path, "", func(req *http.Request) { req.SetBasicAuth(user, "pw") })
}

const listDenials = "doctor --only requests-denied -o wide"

func TestDeniedRequestIsListedUntilItsACLIsGranted(t *testing.T) {
	t.Parallel()
	r := startSecured(t)
	r.mustKctl("topic create t u")
	app, create := r.app(), kmsg.NewCreateTopicsRequestTopic()
	create.Topic, create.NumPartitions, create.ReplicationFactor = "new", 1, 1
	sends := func(req kmsg.Request) func() { return func() { r.send(app, req) } }
	for _, c := range []struct {
		grant   string
		request func()
	}{
		{"describe --topic t", sends(&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("t")}}})},
		{"describe --group g", sends(&kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{"g"}})},
		{"describe --txn-id x", sends(&kmsg.FindCoordinatorRequest{CoordinatorType: 1, CoordinatorKeys: []string{"x"}})},
		{"read --group g", sends(&kmsg.JoinGroupRequest{Group: "g"})},
		{"describe --group h", sends(&kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Group: "h"}}})},
		{"create --topic new", sends(&kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{create}})},
		{"idempotent-write --cluster", sends(kmsg.NewPtrInitProducerIDRequest())},
		{"describe-configs --topic t", sends(&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"},
		}})},
		{"delete --topic t", sends(&kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{}}},
		}})},
		{"read --topic u", func() { r.getAs("app", "/v1/topics/u/records") }},
		{"describe --topic v", func() { r.getAs("app", "/registry/subjects/v-value/versions") }},
	} {
		c.request()
		command := "acl create --allow User:app --op " + c.grant
		listed := r.mustKctl(listDenials)
		r.Must(has(listed, "`kctl "+command+"`", "!nothing to do"))
		r.Must(testkit.ErrorUnless(strings.Count(listed, "requests-denied") == 1, "want only %s: %s", c.grant, listed))
		r.mustKctl(command)
	}
	r.Must(has(r.mustKctl(listDenials), "!requests-denied", "nothing to do"))
}

func TestDenialsFollowTheCurrentACLs(t *testing.T) {
	t.Parallel()
	r := startSecured(t)
	app := r.app()
	r.send(app, &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "new"}}})
	r.send(app, kmsg.NewPtrInitProducerIDRequest())
	r.mustKctl("acl create --deny app --op read --group pay*")
	r.forAMinute(func() { r.send(app, &kmsg.JoinGroupRequest{Group: "payroll"}) })
	r.Must(has(r.doctor(), "clients-refused", "Deny ACL", "!acl create"))
	r.Must(has(r.mustKctl(listDenials), "--op create", "--op idempotent-write"))

	r.mustKctl("acl create --allow app --op create --cluster")
	r.mustKctl("acl create --allow app --op write --topic other")
	r.Must(has(r.mustKctl(listDenials), "Deny User:app from * to Read Group:PREFIXED:pay", "!acl create"))
}

func TestDenialsAreShownOnlyToUsersWhoMaySeeTheirResources(t *testing.T) {
	t.Parallel()
	r := startSecured(t)
	r.mustKctl("acl create --allow watch --op describe --cluster --topic open")
	r.send(r.app(), &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("salaries")}, {Topic: new("open")}}})
	testkit.AwaitCostly(t, func() error { return has(r.getAs("root", "/"), "requests-denied", "--topic salaries") })
	r.Must(has(r.getAs("watch", "/"), "--topic open", "!salaries"))
	r.Must(has(r.bundle(), "!requests-denied", "!salaries", "!User:app"))
	r.as("watch")
	r.Must(has(r.mustKctl(listDenials), "--topic open", "!salaries"))
}

func TestAnAdministratorWithACLsSeesEventsWhoseNamesAreUnknown(t *testing.T) {
	t.Parallel()
	r := startSecured(t)
	r.mustKctl("acl create --allow watch --role admin")
	r.mustKctl("config set group g\xff consumer.session.timeout.ms=54321") // the history cannot store this name
	r.as("watch")
	testkit.AwaitCostly(t, func() error { return has(r.mustKctl("events"), "ms=54321") })
	r.mustKctl("acl create --deny watch --op describe --group g\xff --yes")
	r.Must(has(r.mustKctl("events"), "!ms=54321"))
}
