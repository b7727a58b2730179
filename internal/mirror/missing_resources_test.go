package mirror

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
)

func topicRule(p acl.Permission, principal, topic string) acl.Binding {
	return acl.Binding{
		Type: acl.Topic, Name: topic, Pattern: acl.Literal, Principal: principal, Host: "*",
		Operation: acl.Read, Permission: p,
	}
}

func (a *ObservedAccess) copyRule(b acl.Binding) {
	a.Source, a.Copied, a.Local = append(a.Source, b), append(a.Copied, b), a.Local.With(b)
}

// completeMigration is a migration from Apache Kafka in which nothing is missing. Only super users
// use the topic "admin".
func completeMigration() ObservedResources {
	o := ObservedResources{
		View:   controller.View{Image: metadata.EmptyImage()},
		Mirror: &metadata.Mirror{Name: "old", Settings: map[string]string{}},
		Topics: []string{"admin", "t"}, WholeMirror: true,
		Others: []SourceTopic{{Name: metadata.OffsetsTopic}, {Name: tieringTopic}},
		Access: &ObservedAccess{
			Config:   config.Authorization{Enabled: true},
			Settings: map[string]string{AuthorizerSetting: "kafka.security.authorizer.AclAuthorizer"},
		},
		Schemas: map[string][]SchemaUse{"admin": nil, "t": nil},
	}
	o.Access.copyRule(topicRule(acl.Allow, "User:app", "t"))
	return o
}

// missingCase makes one entry appear in the report of a completeMigration, and then fixes its
// cause.
type missingCase struct {
	want       string
	cause, fix func(*ObservedResources)
}

func checkMissing(t *testing.T, cases []missingCase) {
	t.Helper()
	for _, c := range cases {
		o := completeMigration()
		c.cause(&o)
		if got := FindMissingResources(o); len(got) != 1 || !strings.Contains(got[0].String(), c.want) {
			t.Errorf("want one entry with %q, got %s", c.want, got)
		}
		c.fix(&o)
		if got := FindMissingResources(o); len(got) > 0 {
			t.Errorf("after the cure of %q: %s", c.want, got)
		}
	}
}

func TestMissingPermissionsAreReportedUntilFixed(t *testing.T) {
	own := func(p acl.Permission, principal, topic string) func(*ObservedResources) {
		return func(o *ObservedResources) { o.Access.Local = o.Access.Local.With(topicRule(p, principal, topic)) }
	}
	copied := func(p acl.Permission, principal, topic string) func(*ObservedResources) {
		return func(o *ObservedResources) {
			o.Access.copyRule(topicRule(p, principal, topic))
			o.Access.NoCredentials = []string{strings.TrimPrefix(principal, "User:")}
		}
	}
	allowAll := func(v string) func(*ObservedResources) {
		return func(o *ObservedResources) { o.Access.Settings[AllowIfNoACLSetting] = v }
	}
	open := grant(allowRule("User:x", acl.All, acl.Topic, "admin"))
	checkMissing(t, []missingCase{
		{"topic admin, whereas the source has allow.everyone", allowAll("true"), open},
		{"that it does not disclose", allowAll(""), func(o *ObservedResources) { o.Access.Config.AllowIfNoACL = true }},
		{"may use roles", func(o *ObservedResources) { o.Access.Settings = nil }, open},
		{"has no authorizer", func(o *ObservedResources) { o.Access.Result = ACLsDisabled }, open},
		{
			"lists no ACLs", func(o *ObservedResources) { o.Access = &ObservedAccess{} },
			func(o *ObservedResources) { o.Access.Result = ACLsExcluded },
		},
		{"--deny USER --op Read --topic t", copied(acl.Deny, "RedpandaRole:interns", "t"), own(acl.Deny, "User:ian", "t")},
		{"--allow User:a-b --op Read --topic c.d", copied(acl.Allow, `User:a\-b`, `c\.d`), own(acl.Allow, "User:a-b", "c.d")},
		{"that numeric name", copied(acl.Allow, "User:3820900", "t"), own(acl.Allow, "User:shop", "t")},
		{"claim.name", copied(acl.Deny, "Group:g", "t"), func(o *ObservedResources) { o.Access.Config.Groups = true }},
	})
}

func allowRule(principal string, op acl.Operation, t acl.ResourceType, name string) acl.Binding {
	b := topicRule(acl.Allow, principal, name)
	b.Operation, b.Type = op, t
	return b
}

func adminRules() []acl.Binding {
	return []acl.Binding{
		allowRule("User:adm", acl.All, acl.Cluster, acl.ClusterResourceName), allowRule("User:adm", acl.All, acl.Topic, "*"),
		allowRule("User:adm", acl.All, acl.TransactionalID, "*"),
	}
}

func grant(rules ...acl.Binding) func(*ObservedResources) {
	return func(o *ObservedResources) { o.Access.Local = o.Access.Local.With(rules...) }
}

func TestIneffectiveACLsNeedAReplacementForEachPrincipal(t *testing.T) {
	for _, p := range []acl.Permission{acl.Allow, acl.Deny} {
		oneOfTwo := func(o *ObservedResources) {
			o.Access.NoCredentials = []string{"1", "2"}
			o.Access.copyRule(topicRule(p, "User:1", "t"))
			o.Access.copyRule(topicRule(p, "User:2", "t"))
			grant(topicRule(p, "User:ann", "t"))(o)
		}
		checkMissing(t, []missingCase{
			{"User:ann can replace the source's ACL for either User:1 or User:2", oneOfTwo, grant(topicRule(p, "User:bob", "t"))},
		})
	}
}

func TestMissingPermissionsAreCheckedPerOperationForNonAdmins(t *testing.T) {
	only := func(rules ...acl.Binding) func(*ObservedResources) {
		return func(o *ObservedResources) {
			o.Access = &ObservedAccess{Result: ACLsDisabled, Config: o.Access.Config}
			grant(rules...)(o)
		}
	}
	read, write := allowRule("User:x", acl.Read, acl.Topic, "*"), allowRule("User:y", acl.Write, acl.Topic, "*")
	checkMissing(t, []missingCase{
		{"--op read,write --topic admin --topic t", only(adminRules()...), grant(read, write)},
		{"--op write --topic admin", only(read), grant(write)},
		{"--op read --topic admin", only(write), grant(read)},
	})
}

func TestMissingTransactionalIDPermissionsAreReported(t *testing.T) {
	id := allowRule("User:app", acl.Write, acl.TransactionalID, "tx")
	deny := id
	deny.Permission = acl.Deny
	listed := func(o *ObservedResources) {
		o.Topics, o.Access.TransactionalIDs = []string{"t"}, []string{"tx"}
		o.Access.Settings[AllowIfNoACLSetting] = "true"
	}
	uncopied := func(o *ObservedResources) {
		o.Access.copyRule(allowRule("User:app", acl.Write, acl.Topic, "t"))
		o.Access.Source = append(o.Access.Source, id, allowRule("User:stays", acl.Write, acl.TransactionalID, "other"))
		o.Access.TransactionalIDs = []string{"other", "tx"}
	}
	limited := func(o *ObservedResources) {
		uncopied(o)
		o.Access.Source, o.Access.Local = append(o.Access.Source, deny), o.Access.Local.With(id)
	}
	exclude := func(o *ObservedResources) { o.Mirror.Settings[ACLsExclude] = "tx" }
	checkMissing(t, []missingCase{
		{"--allow USER --op write --txn-id tx", listed, grant(id)},
		{"use transactional ID tx", listed, exclude},
		{"--allow User:app --op Write --txn-id tx", uncopied, grant(id)},
		{"is not copied", uncopied, exclude},
		{"--deny User:app", limited, grant(deny)},
	})
}

func TestNothingIsMissingWithLeastPrivilegeMirrorUser(t *testing.T) {
	o := completeMigration()
	o.Access.Settings, o.Groups.All = nil, []ObservedGroup{{ID: "g", Topics: []string{"t"}}}
	for _, b := range append(adminRules(),
		allowRule("User:mirror", acl.Read, acl.Topic, "*"), allowRule("User:mirror", acl.Describe, acl.Group, "*"),
		allowRule("User:app", acl.Write, acl.Topic, "t"), allowRule("User:app", acl.Write, acl.TransactionalID, "tx"),
	) {
		o.Access.copyRule(b)
	}
	if got := FindMissingResources(o); len(got) > 0 {
		t.Error(got)
	}
}

func TestHiddenTopicDoesNotBlockCutover(t *testing.T) {
	o := completeMigration()
	o.Hidden = []HiddenTopic{{Name: "pay"}}
	if got := FindMissingResources(o); len(got) != 1 || got[0].BlocksCutover || !strings.Contains(got[0].Command, "exclude=__.*,pay") {
		t.Error(got)
	}
}

func TestMissingTopicsGroupsAndSchemasAreReportedUntilFixed(t *testing.T) {
	uses := func(topic string, u SchemaUse) func(*ObservedResources) {
		return func(o *ObservedResources) { o.Schemas[topic] = []SchemaUse{u} }
	}
	jobs := func(n int64) func(*ObservedResources) {
		return func(o *ObservedResources) {
			o.Groups.All = []ObservedGroup{{ID: "w", Finished: map[string]int64{"t": n}}}
		}
	}
	fine := SchemaUse{ID: "1", Known: true, Decodes: true}
	lent := SchemaUse{ID: "1", Known: true, Decodes: true, Owners: []string{"admin"}}
	checkMissing(t, []missingCase{
		{"about 99 already processed records of topic t", jobs(99), jobs(0)},
		{
			"groups.include=GROUPS", func(o *ObservedResources) { o.Groups.OnlyActive = true },
			func(o *ObservedResources) { o.Groups.OnlyActive = false },
		},
		{"does not report how many", jobs(-1), jobs(0)},
		{"ID 1, which this cluster's schema registry does not have", uses("t", SchemaUse{ID: "1"}), uses("t", fine)},
		{"cannot decode", uses("t", SchemaUse{ID: "1", Known: true}), uses("t", fine)},
		{"unrelated topic", uses("t", lent), uses("admin", fine)},
		{
			"does not copy the source's schemas",
			func(o *ObservedResources) { o.Others[1].Name, o.Mirror.Settings[TopicsInclude] = "_schemas", "admin,t" },
			uses("t", fine),
		},
		{
			"cannot determine which schemas are used in topic t",
			func(o *ObservedResources) {
				o.Schemas, o.SchemasErr = map[string][]SchemaUse{"admin": nil}, errors.New("no")
			},
			uses("t", fine),
		},
		{
			"prevents mirroring of topic __connect", func(o *ObservedResources) { o.Others[0].Name = "__connect" },
			func(o *ObservedResources) { o.Mirror.Settings[TopicsExclude] = "__.*,__connect" },
		},
	})
}

func TestAdviceOnHiddenGroupsKeepsTheKnownGroupsAndTheACLs(t *testing.T) {
	names := []string{" a,b", `c\*`, "d.e+{"}
	if got := LiteralNames(strings.Join(literalPatterns(names), ",")); !slices.Equal(got, names) {
		t.Errorf("the patterns spell %q", got)
	}
	o := completeMigration()
	o.Groups = ObservedGroups{Hidden: true, All: []ObservedGroup{{ID: "a"}, {ID: "b"}}}
	got := fmt.Sprint(FindMissingResources(o))
	if !strings.Contains(got, "groups.include=a,b") || !strings.Contains(got, "acls.include") {
		t.Error(got)
	}
}
