package mirror

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/internal/security/scram"
)

// accessFixture is a cluster with one mirror.
type accessFixture struct {
	name  string // of the mirror
	t     *testing.T
	im    *metadata.Image
	scope AccessScope
}

func newAccessFixture(t *testing.T, local ...metadata.SecurityRecord) *accessFixture {
	r := &accessFixture{t: t, im: metadata.EmptyImage(), name: "m"}
	r.apply(metadata.AlterMirror{Name: "m", Header: &metadata.MirrorHeader{}})
	r.apply(metadata.AlterSecurity{Put: local})
	return r
}

func (r *accessFixture) apply(c metadata.Command) {
	r.t.Helper()
	var err error
	if r.im, _, err = r.im.Apply(r.im.Index()+1, c); err != nil {
		r.t.Fatal(err)
	}
}

func (r *accessFixture) mirror() *metadata.Mirror {
	m, _ := metadata.MirrorsOf(r.im).Get(r.name)
	return m
}

// set replaces the mirror's settings by pairs of names and values.
func (r *accessFixture) set(pairs ...string) {
	c, head := r.mirror().NewAlterCommand(), r.mirror().MirrorHeader
	head.Settings, c.Header = map[string]string{}, &head
	for pair := range slices.Chunk(pairs, 2) {
		head.Settings[pair[0]] = pair[1]
	}
	r.apply(c)
}

func (r *accessFixture) plan(source SourceAccess) AccessPlan {
	return PlanAccess(source, r.scope, r.mirror(), r.im.Security())
}

// round applies a plan. It checks the cluster's rules, and that a second plan changes nothing.
func (r *accessFixture) round(source SourceAccess, want ...metadata.SecurityRecord) AccessPlan {
	r.t.Helper()
	p := r.plan(source)
	r.apply(p.Command)
	var got []metadata.SecurityRecord
	for b := range r.im.Security().ACLs.All() {
		got = append(got, metadata.ACL(b))
	}
	for q := range r.im.Security().Quotas.All() {
		got = append(got, q)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		r.t.Error(diff)
	}
	if again := r.plan(source); !again.Command.IsEmpty() {
		r.t.Errorf("a second round changes %+v", again)
	}
	return p
}

func mayRead(user, topic string) metadata.ACL {
	return metadata.ACL{
		Type: acl.Topic, Name: topic, Pattern: acl.Literal, Principal: "User:" + user, Host: "*",
		Operation: acl.Read, Permission: acl.Allow,
	}
}

func rateOf(user string, bytes float64) metadata.Quota {
	who := quota.Entity{User: quota.EntityName{Scope: quota.ScopeExact, Name: user}}
	return metadata.Quota{Entity: who, Key: "producer_byte_rate", Value: bytes}
}

func sourceWith(records ...metadata.SecurityRecord) SourceAccess {
	return SourceAccess{
		ACLs:   Present(slices.DeleteFunc(slices.Clone(records), isQuota)),
		Quotas: Present(slices.DeleteFunc(slices.Clone(records), isACL)),
	}
}

func TestMirrorRevokesOnlyRulesThatItCreated(t *testing.T) {
	ours, both, theirs := mayRead("a", "t"), mayRead("b", "t"), mayRead("c", "t")
	r := newAccessFixture(t, ours, both, rateOf("a", 1), rateOf("b", 2))
	p := r.round(sourceWith(both, theirs, theirs, rateOf("a", 5), rateOf("b", 2), rateOf("c", 3)),
		ours, both, theirs, rateOf("a", 1), rateOf("b", 2), rateOf("c", 3))
	if p.ACLs != 2 || p.Quotas != 2 || len(p.Skipped) != 1 || !strings.Contains(p.Skipped[0], "set to 1 in this cluster") {
		t.Errorf("%+v", p)
	}
	r.round(sourceWith(theirs, rateOf("c", 4)), ours, both, theirs, rateOf("a", 1), rateOf("b", 2), rateOf("c", 4))
	r.round(sourceWith(), ours, both, rateOf("a", 1), rateOf("b", 2))
}

func TestCopiedRulesRemainIfSourceCannotListThem(t *testing.T) {
	r := newAccessFixture(t)
	r.round(sourceWith(mayRead("a", "t"), rateOf("a", 1)), mayRead("a", "t"), rateOf("a", 1))
	r.round(SourceAccess{}, mayRead("a", "t"), rateOf("a", 1))
	r.round(sourceWith())
}

func TestLocallyDeletedRuleIsRecreatedAndChangedQuotaIsKept(t *testing.T) {
	r, source := newAccessFixture(t), sourceWith(mayRead("a", "t"), rateOf("a", 1), rateOf("b", 1))
	r.round(source, mayRead("a", "t"), rateOf("a", 1), rateOf("b", 1))
	r.apply(metadata.AlterSecurity{
		Delete: []metadata.SecurityRecord{mayRead("a", "t"), rateOf("b", 1)}, Put: []metadata.SecurityRecord{rateOf("a", 9)},
	})
	r.round(source, mayRead("a", "t"), rateOf("a", 9), rateOf("b", 1))
	r.round(sourceWith(), rateOf("a", 9))
}

func TestACLsOfMigratedTopicAreKept(t *testing.T) {
	r := newAccessFixture(t)
	r.round(sourceWith(mayRead("a", "moved"), mayRead("a", "t")), mayRead("a", "moved"), mayRead("a", "t"))
	c := r.mirror().NewAlterCommand()
	c.Put = []metadata.MirrorTopic{{Name: "moved", State: metadata.MirrorStateStopped}, {Name: "t"}}
	r.apply(c)
	r.round(sourceWith(mayRead("late", "moved")), mayRead("a", "moved"))
}

func TestFilteredAndInvalidRulesAreNotCopied(t *testing.T) {
	foreign := mayRead("a", "shop")
	foreign.Type = 99
	r, source := newAccessFixture(t), sourceWith(mayRead("a", "other"), mayRead("a", "shop"), foreign, rateOf("a", -1))
	r.round(source, mayRead("a", "other"), mayRead("a", "shop"))
	r.set(ACLsInclude, "shop")
	if p := r.round(source, mayRead("a", "shop")); len(p.Skipped) != 2 {
		t.Errorf("%q", p.Skipped)
	}
}

func TestUsersToCreateOmitsExistingAndPasswordlessPrincipals(t *testing.T) {
	r := newAccessFixture(t, metadata.CredentialKey("here", scram.SHA256))
	source := sourceWith(mayRead("plain", "t"), mayRead("*", "t"), mayRead("CN=app", "t"), mayRead("ANONYMOUS", "t"),
		mayRead("here", "t"))
	got := r.plan(source).Users
	if !slices.Equal(got, []string{"plain"}) {
		t.Error(got)
	}
}
