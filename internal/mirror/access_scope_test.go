package mirror

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
)

// readRule returns an ACL for Read. A name that ends with * is a prefix.
func readRule(permission acl.Permission, user string, t acl.ResourceType, name string) metadata.ACL {
	a := mayRead(user, name)
	a.Permission, a.Type = permission, t
	if prefix, ok := strings.CutSuffix(name, "*"); ok && prefix != "" {
		a.Name, a.Pattern = prefix, acl.Prefixed
	}
	return a
}

func mayNotRead(user, topic string) metadata.ACL { return readRule(acl.Deny, user, acl.Topic, topic) }

// newPricesFixture has a mirror of the topic prices, and the local topic payroll.
func newPricesFixture(t *testing.T, local ...metadata.SecurityRecord) *accessFixture {
	r := newAccessFixture(t, local...)
	r.set(TopicsInclude, "prices")
	r.scope = AccessScope{Topics: []string{"prices"}, LocalTopics: []string{"payroll"}, Groups: []string{"shop"}}
	return r
}

func wantSentences(t *testing.T, got []string, texts ...string) {
	t.Helper()
	if !slices.EqualFunc(got, texts, strings.Contains) {
		t.Errorf("got %q, want %q", got, texts)
	}
}

func TestFilteredMirrorNarrowsOrReportsWideACLs(t *testing.T) {
	r := newPricesFixture(t)
	onCluster := readRule(acl.Allow, "a", acl.Cluster, acl.ClusterResourceName)
	source := sourceWith(mayRead("*", "*"), mayNotRead("b", "p*"), readRule(acl.Allow, "a", acl.Group, "*"), onCluster,
		readRule(acl.Allow, "a", acl.TransactionalID, "prices"), mayNotRead("admin", "payroll"),
		readRule(acl.Allow, "b", acl.Group, "payroll-app"), mayRead("a", "other"))
	narrowed := []metadata.SecurityRecord{
		mayRead("*", "prices"), mayNotRead("b", "prices"), readRule(acl.Allow, "a", acl.Group, "shop"),
	}
	wantSentences(t, r.round(source, narrowed...).Skipped, "skips 1 ACL", "copied only for 1 mirrored topic",
		"copied only for 1 mirrored topic", "copied only for 1 mirrored group", "covers more", "covers more",
		"covers a local topic of this cluster", "has no offsets")

	r.scope.Groups = nil // the group's coordinator moves
	r.round(source, narrowed...)
	r.round(sourceWith(mayNotRead("b", "p*")), mayNotRead("b", "prices"))
}

func TestPrefixedACLIsCopiedOnlyIfAllMatchingNamesAreMirrored(t *testing.T) {
	for _, c := range []struct {
		include, exclude, local string
		whole                   bool
	}{
		{`shop\..*`, "", "payroll", true},
		{`shop.*,clicks`, `.*\.tmp`, "payroll", false},
		{".*", "secret", "payroll", true},
		{".*", `shop\.secret`, "payroll", false},
		{`shop\.[a-z]`, "", "payroll", false},
		{`shop\..*`, "", "shop.local", false},
	} {
		r := newAccessFixture(t)
		r.set(TopicsInclude, c.include, TopicsExclude, c.exclude)
		r.scope = AccessScope{Topics: []string{"shop.a"}, LocalTopics: []string{c.local}}
		prefixed, want := readRule(acl.Allow, "a", acl.Topic, "shop.*"), mayRead("a", "shop.a")
		if c.whole {
			want = prefixed
		}
		r.round(sourceWith(prefixed), want)
	}
}

// Whatever the filters are, no user may do more here than at the source. A filter for topics must
// also give the source's decisions on the mirrored topics, and touch no local topic.
func TestCopiedACLsNeverAllowMoreThanTheSource(t *testing.T) {
	patterns, users := []string{"*", "p*", "pr*", "prices", "prices.eu", "prices*", "payroll"}, []string{"a", "b", "*"}
	filters := [][]string{
		{TopicsInclude, "prices"},
		{TopicsInclude, "pr.*"},
		{ACLsInclude, "p,prices"},
		{ACLsExclude, `\*,prices`},
		{TopicsInclude, "prices", ACLsExclude, "p,pr"},
	}
	for seed := range uint64(1000) {
		random, filter := rand.New(rand.NewPCG(seed, 0)), filters[seed%5]
		r, source := newPricesFixture(t), sourceWith()
		r.set(filter...)
		for range 5 {
			permission := acl.Deny + acl.Permission(random.IntN(2))
			a := readRule(permission, users[random.IntN(3)], acl.Topic, patterns[random.IntN(len(patterns))])
			source.ACLs = Present(append(source.ACLs.Value(), a))
		}
		r.apply(r.plan(source).Command)
		for _, topic := range []string{"prices", "prices.eu", "payroll", "x"} {
			q, policy := acl.Request{Principal: "User:a", Operation: acl.Read, Type: acl.Topic, Name: topic}, acl.Policy{}
			there := policy.Decide(new(acl.Set).With(FilterACLs(source.ACLs.Value())...), q)
			here := policy.Decide(r.im.Security().ACLs, q)
			if here.Allowed && !there.Allowed ||
				filter[0] == TopicsInclude && topic == "payroll" && here.Reason == acl.ReasonMatchingACL ||
				seed%5 < 2 && topic == "prices" && here.Allowed != there.Allowed {
				t.Fatalf("seed %d, %q, topic %s: %s here, and %s of %v", seed, filter, topic, here.Rule(), there.Rule(),
					source.ACLs.Value())
			}
		}
	}
}

func TestAllowACLIsSkippedIfItsDenyACLCannotBeStored(t *testing.T) {
	deny := mayNotRead("a", "t")
	deny.Pattern = 99
	p := newAccessFixture(t).round(sourceWith(mayRead("a", "t"), mayRead("b", "t"), deny), mayRead("b", "t"))
	wantSentences(t, p.Skipped, "a Deny ACL that restricts it cannot be stored", "pattern type")
}

func TestFilteredMirrorCopiesOnlyQuotasOfItsUsers(t *testing.T) {
	r := newPricesFixture(t, mayRead("clerk", "payroll"))
	r.scope.SuperUsers = []string{"User:root"}
	everyone := rateOf("", 1)
	everyone.Entity.User.Scope = quota.ScopeDefault
	p := r.round(sourceWith(mayRead("app", "prices"), mayRead("clerk", "prices"), mayRead("root", "prices"),
		rateOf("app", 1), rateOf("clerk", 1), rateOf("root", 1), rateOf("other", 1), everyone),
		mayRead("clerk", "payroll"), mayRead("app", "prices"), mayRead("clerk", "prices"), mayRead("root", "prices"),
		rateOf("app", 1))
	wantSentences(t, p.Skipped, slices.Repeat([]string{"may throttle clients of other topics"}, 4)...)
}

func TestAllRulesAreCopiedWithoutAFilterOrOnRequest(t *testing.T) {
	everyone := rateOf("", 1)
	everyone.Entity.User.Scope = quota.ScopeDefault
	all := []metadata.SecurityRecord{
		mayRead("a", "payroll"), mayRead("a", "prices"), readRule(acl.Allow, "a", acl.Group, "*"),
		readRule(acl.Allow, "a", acl.Cluster, acl.ClusterResourceName), everyone,
	}
	for _, settings := range [][]string{nil, {TopicsInclude, "prices", ACLsInclude, ".*"}} {
		r := newPricesFixture(t)
		r.set(settings...)
		wantSentences(t, r.round(sourceWith(all...), all...).Effects,
			"own topic payroll", "every resource name", "this entire cluster", "any user")
		if wide := ACLsBeyondScope(r.im, r.mirror()); len(wide) > 0 {
			t.Errorf("with %q, %v count as too wide", settings, wide)
		}
	}
}

func TestPreviouslyCopiedWideACLsRemainUntilRevoked(t *testing.T) {
	r, allow, deny := newPricesFixture(t), mayRead("a", "*"), mayNotRead("b", "*")
	r.set()
	r.round(sourceWith(deny, allow), allow, deny)
	r.set(TopicsInclude, "prices")
	r.round(sourceWith(deny, allow, mayRead("new", "*")),
		allow, deny, mayRead("a", "prices"), mayNotRead("b", "prices"), mayRead("new", "prices"))
	wide := ACLsBeyondScope(r.im, r.mirror())
	if len(wide) != 2 || wide[0].Text != acl.Binding(allow).String() || wide[1].Text != acl.Binding(deny).String() {
		t.Errorf("the wide ACLs are %+v", wide)
	}
	deleted, err := TopicSelection{Image: r.im, Mirror: r.mirror(), WholeMirror: true}.Delete()
	if notesText := fmt.Sprint(deleted.Response.Notes); err != nil || !strings.Contains(notesText, "5 ACLs and 0 quotas") ||
		!strings.Contains(notesText, acl.Binding(allow).String()) {
		t.Errorf("the deletion says %s, %v", notesText, err)
	}
	r.apply(metadata.AlterSecurity{Delete: []metadata.SecurityRecord{allow}})
	r.round(sourceWith(allow), mayRead("a", "prices"))
}
