package process

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// storeOneOfEach asks a broker for a user, an ACL, a quota and a token, and returns the error codes and the messages.
func storeOneOfEach(t *testing.T, addr string) (codes [4]int16, messages string) {
	t.Helper()
	cl := client(t, addr, kgo.SASL(plain.Auth{User: "ann", Pass: "secret"}.AsMechanism()))
	defer cl.Close()
	ask := func(req kmsg.Request) kmsg.Response {
		resp, err := cl.SeedBrokers()[0].Request(within(t), req)
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	user := ask(&kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{{
		Name: "bob", Mechanism: 1, Iterations: 4096, Salt: []byte("s"), SaltedPassword: []byte("p"),
	}}}).(*kmsg.AlterUserSCRAMCredentialsResponse).Results[0]
	acl := ask(&kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{{
		ResourceType: 2, ResourceName: "other", ResourcePatternType: 3, Principal: "User:bob", Host: "*", Operation: 3, PermissionType: 3,
	}}}).(*kmsg.CreateACLsResponse).Results[0]
	quota := ask(&kmsg.AlterClientQuotasRequest{Entries: []kmsg.AlterClientQuotasRequestEntry{{
		Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: new("bob")}},
		Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 1000}},
	}}}).(*kmsg.AlterClientQuotasResponse).Entries[0]
	token := ask(kmsg.NewPtrCreateDelegationTokenRequest()).(*kmsg.CreateDelegationTokenResponse)
	for _, m := range []*string{user.ErrorMessage, acl.ErrorMessage, quota.ErrorMessage} {
		if m != nil {
			messages += *m + "\n"
		}
	}
	return [4]int16{user.ErrorCode, acl.ErrorCode, quota.ErrorCode, token.ErrorCode}, messages
}

// Users, ACLs, quotas and tokens wait for the last upgrade, then keep the older release out.
func TestSecurityStateWaitsForTheLastUpgrade(t *testing.T) {
	testkit.SlowParallel(t)
	old, login := proc.Released(t), proc.New(t, proc.Options{}).Addr // a reserved address
	c := proc.NewClusterOf(t, 3, func(id int) proc.Options {
		if id == 3 {
			return proc.Options{Binary: old}
		}
		if id == 2 {
			return proc.Options{}
		}
		return proc.Options{Settings: []string{
			"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
			`listener.name.login.plain.sasl.jaas.config=` +
				`org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="secret";`,
			"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found=true",
			"delegation.token.secret.key=key",
		}}
	})
	c.Broker(1).SetFlags("--id", "1", "--bootstrap-expect", "3", "--join", c.Seeds(), "--listen", "LOGIN://"+login)
	addFirstUser(t, c.Broker(2).Data, "cy", "secret")
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "t", "-p", "3", "-r", "3")
	d := drive(t, c, "t", 3, 300)
	codes, why := storeOneOfEach(t, login)
	if codes != [4]int16{42, 42, 42, 42} || strings.Count(why, "broker 3 with the new release") != 3 {
		t.Fatalf("beside a released broker: codes %v\n%s", codes, why)
	}
	d.Progress(50)
	if firstUsersTaken(c.Broker(2)) {
		t.Fatal("the first-users file is gone although its users cannot exist")
	}

	last := c.Broker(3)
	last.Stop()
	last.SetBinary(proc.Binary(t))
	last.Start()
	testkit.Eventually(t, "all four are stored, and so is the first user", func() bool {
		codes, _ := storeOneOfEach(t, login)
		return codes == [4]int16{} && firstUsersTaken(c.Broker(2))
	})
	c.AwaitHealth()
	d.Progress(50)
	d.DemandNoErrors()
	d.Verify(c.Bootstrap()[0])
	for _, b := range c.Brokers {
		users := dial(t, b.Addr)
		testkit.Eventually(t, "every broker has both users", func() bool {
			resp := users.ask(kmsg.NewPtrDescribeUserSCRAMCredentialsRequest())
			return len(resp.(*kmsg.DescribeUserSCRAMCredentialsResponse).Results) == 2
		})
	}

	// The released binary is now refused, or stops at its own snapshot. It leaves the data intact.
	last.Stop()
	last.SetBinary(old)
	last.Launch()
	testkit.Eventually(t, "the released broker is refused", func() bool {
		return strings.Contains(c.Broker(1).Log()+c.Broker(2).Log(), "uses a SCRAM user") ||
			strings.Contains(last.Log(), "of a newer release")
	})
	if last.Served() {
		t.Error("the released broker serves in a cluster that has users")
	}
	if last.Running() {
		last.Kill()
	}
	last.SetBinary(proc.Binary(t))
	last.Start()
	c.AwaitHealth()
}
