package console_test

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/console"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// startSecured starts a broker whose super user ops has logged in.
func startSecured(t *testing.T) (b *karsttest.Broker, ops user, client *kgo.Client) {
	b = karsttest.Start(t, append(settings(secured...), settings(
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512",
		"listener.name.plaintext.plain.sasl.jaas.config="+
			`org.apache.kafka.common.security.plain.PlainLoginModule required user_ops="one";`,
	)...)...)
	ops = newUser(t, b)
	ops.post(200, "/", "do=Log in&user=ops&password=one")
	return b, ops, connect(t, b.Bootstrap(), kgo.SASL(plain.Auth{User: "ops", Pass: "one"}.AsMechanism()),
		kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "test"))
}

// addUser submits the form Add user, and logs the new user in.
func (u user) addUser(b *karsttest.Broker, name, fields string) user {
	u.t.Helper()
	var added struct{ Password string }
	body := u.expectResult(201, "/users?format=json", "do=Add user&user="+name+fields, "was added")
	if err := json.Unmarshal([]byte(body), &added); err != nil {
		u.t.Fatal(err, body)
	}
	browser := newUser(u.t, b)
	browser.post(200, "/", "do=Log in&user="+name+"&password="+added.Password)
	return browser
}

func TestPagesCauseNoACLDenialsAndShowNoRawErrorCodes(t *testing.T) {
	testkit.SlowParallel(t)
	b, ops, client := startSecured(t)
	var offsets kadm.Offsets
	for _, topic := range []string{"shop-orders", "salaries"} {
		ops.post(200, "/topics", "do=Create topic&partitions=1&topic="+topic)
		ops.post(200, "/schemas", `do=Register a schema&schema="string"&subject=`+topic+"-value")
		framed := &kgo.Record{Topic: topic, Value: []byte("\x00\x00\x00\x00\x01\x02a")}
		if err := client.ProduceSync(t.Context(), framed).FirstErr(); err != nil {
			t.Fatal(err)
		}
		offsets.AddOffset(topic, 0, 0, -1)
	}
	retry(t, func() error { return kadm.NewClient(client).CommitAllOffsets(t.Context(), "shop-app", offsets) })
	ops.await(200, "/groups", "shop-app")
	users := map[string]user{
		"reader": ops.addUser(b, "reader", "&role=consumer&topic=shop-*&group=shop-*"),
		"writer": ops.addUser(b, "writer", "&role=producer&topic=shop-*"),
		"viewer": ops.addUser(b, "viewer", "&role=producer&topic=shop-*"),
	}
	ops.post(200, "/acls", "do=Add ACL&principal=viewer&operation=DESCRIBE&type=CLUSTER")
	ops.post(200, "/acls", "do=Add ACL&principal=viewer&operation=DESCRIBE&type=GROUP&resource=shop-*")

	denied := func() (n int) {
		node, err := kctlmsg.DescribeNode.Call(t.Context(), client, kctlmsg.EmptyRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if node.Refusals != nil {
			for _, r := range node.Refusals.Denied {
				n += int(r.Count)
			}
		}
		return n
	}
	queries := []string{
		"", "?name=shop-orders&partition=0&offset=0", "?name=salaries&partition=0&offset=0", "?name=shop-orders-value",
		"?name=shop-app", "?name=shop-app&to=oldest", "?name=shop-app&topic=shop-orders&partition=0", "?id=1",
	}
	rawCode := regexp.MustCompile(`[A-Z]+_AUTHORIZATION_FAILED`)
	takesQuery := regexp.MustCompile(`^/(topic|group|schemas|broker|transaction)\b`)
	for name, u := range users {
		for _, pattern := range console.Patterns() {
			path, isPage := strings.CutPrefix(strings.TrimSuffix(pattern, "{$}"), "POST ")
			if !isPage || path == "/logout" || path == "/topic/tail" {
				continue
			}
			for _, query := range queries {
				if query != "" && !takesQuery.MatchString(path) {
					break
				}
				before := denied()
				if _, body := u.send(path+query, ""); denied() > before || rawCode.MatchString(body) {
					t.Errorf("%s%s causes a denial of %s, or shows the code %q", path, query, name, rawCode.FindString(body))
				}
			}
		}
	}
}

func TestUserAndACLFormsHandleAmbiguousNames(t *testing.T) {
	b, ops, client := startSecured(t)
	ops.expectResult(400, "/users", "do=Add user&user=*&role=consumer&topic=t", "cannot be named *")
	ops.addUser(b, "shop", "&role=producer&topic=shop-orders, shop-pay")
	ops.expectResult(404, "/users", "do=Set password&user=shop+&password=p", "there is no user 'shop '")
	ops.post(200, "/users", "do=Delete user&user=shop&confirm=delete")
	ops.expectResult(428, "/users", "do=Add user&user=shop&role=none yet", "will inherit the existing ACL", "shop-pay")
	ops.post(201, "/users", "do=Add user&user=shop&role=none yet&confirm=shop")

	// Another tool has stored a name as a literal. Only the button in its row removes that ACL.
	literal := kadm.NewACLs().Deny("User:shop").DenyHosts().Topics("pay-*").Operations(kadm.OpWrite)
	literal.ResourcePatternType(kadm.ACLPatternLiteral)
	if _, err := kadm.NewClient(client).CreateACLs(t.Context(), literal); err != nil {
		t.Fatal(err)
	}
	ops.await(200, "/users", "topic pay-* (matches no topic) denied")
	const remove = "do=Remove ACL&principal=User:shop&permission=DENY&operation=WRITE&type=TOPIC&resource=pay-*"
	ops.post(404, "/acls", remove+"&confirm=delete")
	ops.post(200, "/acls", remove+"&confirm=delete&exact=1&host=*&pattern=LITERAL")
}

func TestAWarningAboutANewACLIsShownOnce(t *testing.T) {
	_, ops, _ := startSecured(t)
	const warning = `"User:a,b" is treated as a single principal`
	added := ops.expectResult(200, "/acls", "do=Add ACL&principal=a,b&operation=READ&type=TOPIC&resource=t", "Added: ")
	for _, body := range []string{added, ops.await(200, "/acls", "User:a,b")} {
		if n := strings.Count(body, warning); n != 1 {
			t.Errorf("the warning is shown %d times: %s", n, body)
		}
	}
}

func TestAUserWhoRemovesTheirOwnAccessSeesTheResult(t *testing.T) {
	testkit.SlowParallel(t)
	b, ops, _ := startSecured(t)
	admin := ops.addUser(b, "admin", "&role=none yet")
	ops.post(200, "/acls", "do=Add ACL&principal=admin&permission=ALLOW&operation=ALL&type=CLUSTER")
	admin.await(200, "/acls", "User:admin")
	const deny = "do=Add ACL&principal=admin&permission=DENY&operation=ALL&type=CLUSTER"
	admin.expectResult(403, "/acls", deny, "Added: Deny User:admin")
}
