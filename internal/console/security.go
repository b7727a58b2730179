package console

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/aclrules"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func securityTab(tab string, show func(*request) error) func(*request) error {
	return func(v *request) error {
		v.Tab, v.Tabs = tab, []page.Link{link("Users", "/users"), link("ACLs", "/acls"), link("Quotas", "/quotas"), link("Tokens", "/tokens")}
		if !v.site.secured() && tab != "Quotas" { // quotas also apply to client IDs and addresses
			return explainSecurity(v)
		}
		return show(v)
	}
}

// explainSecurity replaces the pages about users, ACLs and tokens while security is off, and
// explains how to enable it. Exports and posted forms get status 404.
func explainSecurity(v *request) error {
	v.Live = false
	if v.ExportFormat() != "" || v.posted() {
		v.Status = http.StatusNotFound
	}
	v.SetHeadline(page.ToneInfo, "Security is disabled, so users, ACLs and tokens cannot be managed here.",
		"Anyone who can connect to a broker can read, write and delete all data.",
		"See docs/security.md to set up TLS, authentication and ACLs.")
	steps := v.AddCodeBlock("Enable security", "kctl user create admin --data karst-data --admin --generate --password-file admin.pw\n"+
		"kctl serve --data karst-data --listen SASL_PLAINTEXT://127.0.0.1:9092 \\\n"+
		"  --set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer")
	steps.Help = "These commands are for a single broker on this machine. Stop the broker first. Afterwards, the " +
		"console requires you to log in."
	return nil
}

// tokensPage shows the tokens that DescribeDelegationToken would. It reads the metadata, which does not hold their secrets.
func tokensPage(v *request) error {
	var rows [][]any
	for t := range v.Image().Security().Tokens.All() {
		if t.Owner == v.principal || t.Requester == v.principal || slices.Contains(t.Renewers, v.principal) ||
			v.may(acl.Describe, acl.DelegationToken, t.ID) || v.may(acl.DescribeTokens, acl.User, t.Owner) {
			rows = append(rows, []any{t.ID, t.Owner, t.Requester, t.Renewers, time.UnixMilli(t.ExpiresMillis), time.UnixMilli(t.MaxMillis)})
		}
	}
	v.AddTable("Delegation tokens", "Token, Owner, Requester, Renewers, Expires, Renewable until", rows).
		Empty = "No delegation tokens. Clients can request them after authenticating with SASL."
	return nil
}

func codeError(code int16, message *string) error {
	return withBrokerMessage(kerr.ErrorForCode(code), *cmp.Or(message, new("")))
}

func accessFields(resource page.Field) []page.Field {
	return []page.Field{
		{Name: "principal", Label: "Principal", Hint: "alice or Group:sales"},
		{Name: "operation", Label: "Operation", Options: strings.Fields(
			"READ WRITE CREATE DELETE ALTER DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS CLUSTER_ACTION IDEMPOTENT_WRITE ALL")},
		{Name: "type", Label: "Resource type", Options: strings.Fields("TOPIC GROUP CLUSTER TRANSACTIONAL_ID DELEGATION_TOKEN")},
		resource,
		{Name: "host", Label: "Host", Hint: "any"},
	}
}

// readResourceType also checks that the fields which every ACL has are filled in.
func readResourceType(get func(string) string) (acl.ResourceType, error) {
	t, err := aclrules.ParseEnum("resource type", get("type"), acl.Topic, acl.User)
	if err == nil && (get("principal") == "" || get("resource") == "" && t != acl.Cluster) {
		err = invalid("A principal and a resource are required.")
	}
	return t, err
}

// readRules reads an ACL form as `kctl acl` reads its flags. The form of a table row is exact, because
// it must also select an ACL that those flags cannot express, such as a literal name that ends in *.
func readRules(v *request) (aclrules.Rules, error) {
	is, get := aclrules.BoolFlags{Exact: v.input("exact") != "", Prefix: v.input("pattern") == "PREFIXED"}, v.input
	if !is.Exact {
		get = func(name string) string { return strings.TrimSpace(v.input(name)) }
	}
	t, err := readResourceType(get)
	if err != nil {
		return aclrules.Rules{}, err
	}
	is.Cluster = t == acl.Cluster
	flags := map[string][]string{
		strings.ToLower(cmp.Or(get("permission"), "allow")): {get("principal")}, "op": {get("operation")},
	}
	if get("host") != "" {
		flags["host"] = []string{get("host")}
	}
	for flag, of := range aclrules.ResourceFlags {
		if of == t {
			flags[flag] = []string{get("resource")}
		}
	}
	rules, err := aclrules.Parse(func(flag string) []string { return flags[flag] }, is)
	if err == nil && !rules.HasPrincipal() {
		err = invalid("The permission must be ALLOW or DENY.")
	}
	return rules, err
}

func aclsPage(v *request) error {
	all, err := v.ops().ACLs(v.ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		v.AddNote(page.ToneInfo, "Authorization is disabled because authorizer.class.name is not set. Every user has full access.")
		return nil
	}
	if err != nil {
		return toHTTPError(err)
	}
	var rows [][]any
	for _, b := range all.Sorted() { // with Kafka's names, which the forms accept
		permission := badge(page.ToneBad, kmsg.ACLPermissionType(b.Permission).String())
		if b.Permission == acl.Allow {
			permission.Tone = page.ToneGood
		}
		rows = append(rows, []any{
			b.Principal, permission, kmsg.ACLOperation(b.Operation), kmsg.ACLResourceType(b.Type),
			page.ValueWithHint{Value: b.Name, Hint: patternWarning(b)},
			kmsg.ACLResourcePatternType(b.Pattern), b.Host,
		})
	}
	t := v.AddTable("ACLs", "Principal, Permission, Operation, Resource type, Resource, Pattern, Host", rows)
	t.Empty = "No ACLs yet."
	t.AddColumn("Remove", func(row []any) any {
		f := page.Form{Title: "Remove ACL", Danger: true, Button: reviewButton, Fields: []page.Field{hiddenField("exact", "1")}}
		for i, name := range strings.Fields("principal permission operation type resource pattern host") {
			f.Fields = append(f.Fields, hiddenField(name, page.ExportText(row[i])))
		}
		return v.rowFormCell("Remove", f)
	})
	resource := page.Field{Name: "resource", Label: "Resource", Hint: "orders, shop-*", Help: "A name that ends in * is " +
		"a prefix. Separate several topics with commas."}
	fields := append(accessFields(resource),
		page.Field{Name: "pattern", Label: "Pattern", Options: []string{"LITERAL", "PREFIXED"}},
		page.Field{Name: "permission", Label: "Permission", Options: []string{"ALLOW", "DENY"}})
	v.addAction(page.Form{Title: "Add ACL", Fields: fields}, func() (ops.Change, error) { return addACLs(v, all) })
	v.addAction(page.Form{
		Title: "Remove ACL", Fields: append(slices.Clip(fields), hiddenField("exact", "")), Danger: true, Button: reviewButton,
	}, func() (ops.Change, error) { return removeACLs(v, all) })
	v.ops().WarnOfIneffectiveACLs(v.ctx, all.Sorted())
	memberOf := page.Field{Name: "groups", Label: "Member of", Hint: "sales; contractors"}
	v.addQueryForm("Check access", slices.Insert(accessFields(page.Field{Name: "resource", Label: "Resource"}), 1,
		memberOf)...)
	if v.param("operation") == "" {
		return nil
	}
	return checkAccess(v)
}

func checkAccess(v *request) error {
	get := func(name string) string { return strings.TrimSpace(v.param(name)) }
	t, badType := readResourceType(get)
	op, err := aclrules.ParseEnum("operation", get("operation"), acl.All, acl.TwoPhaseCommit)
	if err := cmp.Or(badType, err); err != nil {
		return toHTTPError(err)
	}
	d, err := kctlmsg.CheckACL.Call(v.ctx, v.client.SeedBrokers()[0], kctlmsg.CheckACLRequest{
		Principal: aclrules.Principal(get("principal")), Host: get("host"),
		Groups:    ops.GroupPrincipals(strings.Split(v.param("groups"), ";")),
		Operation: int8(op), ResourceType: int8(t), Resource: cmp.Or(get("resource"), acl.ClusterResourceName),
	})
	if err := cmp.Or(err, d.Err()); err != nil {
		return err
	}
	if d.Allowed {
		v.AddNote(page.ToneGood, "Allowed: "+cmp.Or(d.ACL, d.Basis))
	} else {
		v.AddNote(page.ToneWarn, "Denied: "+cmp.Or(d.ACL, "no ACL allows it"))
	}
	return nil
}

// patternWarning explains why an ACL does not match what it appears to match, or returns "".
func patternWarning(b acl.Binding) string {
	switch {
	case metadata.ACL(b).HasInvalidTopicName():
		return "matches no topic"
	case strings.Contains(b.Name, acl.Wildcard) && (b.Name != acl.Wildcard || b.Pattern != acl.Literal):
		return "this * is not a wildcard"
	}
	return ""
}

// formatResource formats the resource of an ACL in the syntax that the forms accept.
func formatResource(b acl.Binding) string {
	text := strings.ToLower(b.Type.String()) + " " + b.Name
	if b.Pattern == acl.Prefixed {
		text += acl.Wildcard
	}
	if caveat := patternWarning(b); caveat != "" {
		text += " (" + caveat + ")"
	}
	return text
}

func formatACLs(bindings []acl.Binding) string {
	var texts []string
	for _, b := range bindings {
		texts = append(texts, fmt.Sprintf("%s %s to %s %s", b.Permission, b.Principal, b.Operation, formatResource(b)))
	}
	return strings.Join(texts, "; ")
}

func addACLs(v *request, have ops.ACLs) (ch ops.Change, _ error) {
	rules, err := readRules(v)
	if err != nil {
		return ch, err
	}
	bindings, err := rules.Bindings()
	if err != nil {
		return ch, err
	}
	v.setSuccessMessage("Added: %s.", formatACLs(bindings))
	if !slices.ContainsFunc(bindings, func(b acl.Binding) bool { return !have[b] }) {
		v.setNeutralMessage("Already present: %s.", formatACLs(bindings))
	}
	return v.confirmLockout(v.ops().ACLChange(bindings, true, nil), ops.AccessChange{Add: bindings}), nil
}

func removeACLs(v *request, have ops.ACLs) (ch ops.Change, _ error) {
	rules, err := readRules(v)
	if err != nil {
		return ch, err
	}
	found, err := have.SelectForDeletion(rules.MatchesBinding)
	v.setSuccessMessage("Removed: %s.", formatACLs(found))
	return v.confirmLockout(v.ops().ACLChange(found, false, nil), ops.AccessChange{Remove: found}), err
}

// confirmLockout returns ch, which requires a confirmation if it would lock out the last
// administrator.
func (v *request) confirmLockout(ch ops.Change, change ops.AccessChange) ops.Change {
	v.ops().ConfirmLockout(v.ctx, &ch, change, func() *kctlmsg.Caller { return &kctlmsg.Caller{Principal: v.principal} })
	return ch
}

func quotasPage(v *request) error {
	quotas, err := v.ops().Quotas(v.ctx, nil)
	if err != nil {
		return toHTTPError(err)
	}
	var rows [][]any
	for _, q := range quotas {
		for key, value := range q.Values {
			rows = append(rows, []any{q.Entity.Parts(), key, page.ValueWithHint{Value: value, Hint: ops.FormatQuota(key, value)}})
		}
	}
	slices.SortFunc(rows, func(a, b []any) int { return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	v.AddTable("Quotas", "Entity, Quota, Value", rows).Empty = "No quotas are set, so no clients are throttled."
	v.addAction(page.Form{Title: "Set quota", Help: "An empty value removes the quota.", Fields: []page.Field{
		{Name: "type", Label: "For", Options: []string{"user", "client-id", "ip"}},
		{Name: "entity", Label: "Name", Hint: "empty for the default quota"},
		{Name: "quota", Label: "Quota", Options: strings.Fields(
			"producer_byte_rate consumer_byte_rate request_percentage controller_mutation_rate connection_creation_rate")},
		{Name: "value", Label: "Value", Hint: "10MiB/s, 50%, 20/s"},
	}}, func() (ops.Change, error) { return setQuota(v) })
	return nil
}

func setQuota(v *request) (ch ops.Change, _ error) {
	entity, name := ops.QuotaEntity{v.input("type"): nil}, strings.TrimSpace(v.input("entity"))
	if name != "" {
		entity.Set(v.input("type"), name)
	} else if v.input("entity") != "" {
		return ch, invalid("The name is blank. For the default quota, leave it empty.")
	}
	key, err := ops.QuotaKey(v.input("quota"))
	if err != nil {
		return ch, err
	}
	text := strings.TrimSpace(v.input("value"))
	if text == "" {
		v.setSuccessMessage("%s of %s was removed.", key, entity)
		_, ch, err := v.ops().QuotaRemoval(v.ctx, entity, key)
		return ch, err
	}
	limit, err := ops.ParseQuota(key, text)
	if err != nil {
		return ch, err
	}
	v.setSuccessMessage("%s of %s is now %s.", key, entity, ops.FormatQuota(key, limit))
	return v.ops().QuotaChange(ops.Quota{Entity: entity, Values: map[string]float64{key: limit}}), nil
}
