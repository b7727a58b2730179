package mirror

import (
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// The settings of the source's brokers that say whether its ACLs are all of its permissions.
const (
	AuthorizerSetting   = "authorizer.class.name"
	AllowIfNoACLSetting = "allow.everyone.if.no.acl.found"
)

// ACLAnswer is how the source has answered the request for its ACLs.
type ACLAnswer int

// The values of ACLAnswer.
const (
	ACLsListed      ACLAnswer = iota
	ACLsDisabled              // it has no authorizer
	ACLsUnsupported           // it lacks the request
	ACLsDenied
	ACLsExcluded // the mirror copies none, so it has not asked
)

// ObservedAccess is what was seen of the permissions in both clusters.
type ObservedAccess struct {
	Err    error // why the rest is unknown
	Answer ACLAnswer
	Source []acl.Binding
	// Settings has those of the two settings above that the source shows. Apache Kafka shows
	// AllowIfNoACLSetting only if it is set, and then with an empty value.
	Settings map[string]string

	Config  config.Authorization
	Here    *acl.Set // with the changes that the mirror is about to make
	Copied  []acl.Binding
	NoLogin []string // the users in Copied who have no password here, sorted
}

// UnreadACLs is the entry about ACLs that the mirror's user may not list.
func UnreadACLs() private.Missing {
	return private.Missing{
		Kind: private.MissingPermissions, Unknown: true,
		Text:   "ACLs are not copied, because the source's ACLs cannot be read",
		Advice: "grant Describe on the cluster there",
	}
}

// UnenforcedACLs is the entry about ACLs that are copied into a cluster without an authorizer.
func UnenforcedACLs() private.Missing {
	return private.Missing{
		Kind:   private.MissingPermissions,
		Text:   "the source's ACLs are stored but not enforced, because this cluster has no authorizer",
		Advice: "set " + AuthorizerSetting + " before clients move",
	}
}

// hasOnlyACLs reports whether the source's authorizer is one of Kafka's, which know no roles.
func (a *ObservedAccess) hasOnlyACLs() bool {
	return strings.HasPrefix(strings.TrimPrefix(a.Settings[AuthorizerSetting], "org.apache."), "kafka.")
}

func (o Observed) missingPermissions() (all []private.Missing) {
	a := o.Access
	switch {
	case a == nil:
		return nil
	case a.Err != nil:
		return append(all, unchecked(private.MissingPermissions, "which permissions stay behind", a.Err))
	case a.Answer == ACLsDenied:
		all = append(all, UnreadACLs())
	case a.Answer == ACLsUnsupported, a.Answer == ACLsListed && len(a.Source) == 0 && !a.hasOnlyACLs():
		all = append(all, private.Missing{
			Kind: private.MissingPermissions, Unknown: true,
			Text:    "the source lists no ACLs, and permissions that it keeps elsewhere, as in roles, are not copied",
			Advice:  "give the clients their permissions here, and then tell the mirror to copy no ACLs",
			Command: humanize.Command("kctl mirror alter %s -c %s", o.Mirror.Name, humanize.ShellWord(ACLsExclude+"=.*")),
		})
	case len(a.Copied) > 0 && !a.Config.Enabled:
		all = append(all, UnenforcedACLs())
	}
	if !a.Config.Enabled {
		return all
	}
	var groups []string
	for _, g := range o.Groups.All {
		if len(g.Topics) > 0 {
			groups = append(groups, g.ID)
		}
	}
	registry := schemasTopic(o.View) // the registry reads it without an ACL
	topics := slices.DeleteFunc(slices.Clone(o.Topics), func(topic string) bool { return topic == registry })
	return slices.Concat(all, a.closed(acl.Topic, topics), a.closed(acl.Group, groups))
}

// namesPerCommand keeps a printed command short enough to be read.
const namesPerCommand = 20

// closed names the topics or groups that only super users can use here, unless the source is known
// to treat them so too.
func (a *ObservedAccess) closed(t acl.ResourceType, names []string) (all []private.Missing) {
	source := new(acl.Set).With(slices.DeleteFunc(slices.Clone(a.Source), func(b acl.Binding) bool {
		return b.Check() != nil
	})...)
	var reasons []openAtSource
	byReason := map[openAtSource][]string{}
	for _, name := range names {
		here := covering(a.Here, t, name)
		if len(here) == 0 && a.Config.AllowIfNoACL ||
			slices.ContainsFunc(here, func(b acl.Binding) bool { return allows(b) && a.whyIdle(b) == "" }) {
			continue
		}
		why := a.whyOpen(covering(source, t, name))
		if why.text != "" && byReason[why] == nil {
			reasons = append(reasons, why)
		}
		byReason[why] = append(byReason[why], name)
	}
	for _, why := range reasons {
		for some := range slices.Chunk(byReason[why], namesPerCommand) {
			all = append(all, closedEntry(t, some, why))
		}
	}
	return all
}

func closedEntry(t acl.ResourceType, names []string, why openAtSource) private.Missing {
	m := private.Missing{
		Kind: private.MissingPermissions, Unknown: why.unknown,
		Text:   "no ACL here lets a client use " + named(strings.ToLower(t.String()), names) + ", while " + why.text,
		Advice: "allow each user what it needs", Command: "kctl acl create --allow USER --op read",
	}
	if t == acl.Topic {
		m.Topics, m.Command = names, m.Command+",write"
	} else {
		m.Groups = names
	}
	for _, name := range names {
		m.Command += resourceFlag(t, name)
	}
	return m
}

// openAtSource says why clients can use a resource at the source, or may be able to.
type openAtSource struct {
	text    string
	unknown bool
}

// whyOpen returns the zero value if only super users can use a resource with these ACLs.
func (a *ObservedAccess) whyOpen(acls []acl.Binding) openAtSource {
	switch allowAll, isSet := a.Settings[AllowIfNoACLSetting]; {
	case a.Answer == ACLsDisabled:
		return openAtSource{text: "the source has no authorizer"}
	case a.Answer != ACLsListed:
		return openAtSource{"the source's permissions are not copied", true}
	case slices.ContainsFunc(acls, allows):
		return openAtSource{text: "an ACL at the source does"}
	case len(acls) == 0 && strings.EqualFold(allowAll, "true"):
		return openAtSource{text: "the source has " + AllowIfNoACLSetting + "=true"}
	case len(acls) == 0 && isSet && allowAll == "":
		return openAtSource{"the source sets " + AllowIfNoACLSetting + ", and does not show to what", true}
	case !a.hasOnlyACLs():
		return openAtSource{"the source may have roles, or " + AllowIfNoACLSetting + "=true", true}
	}
	return openAtSource{}
}

func allows(b acl.Binding) bool { return b.Permission == acl.Allow }

func covering(s *acl.Set, t acl.ResourceType, name string) []acl.Binding {
	return slices.Collect(s.Find(acl.Filter{
		Type: t, Name: &name, Pattern: acl.Match, Operation: acl.AnyOperation, Permission: acl.AnyPermission,
	}))
}

// resourceFlag returns the flag of `kctl acl create` for a resource, after a blank.
func resourceFlag(t acl.ResourceType, name string) string {
	if t == acl.Cluster {
		return " --cluster"
	}
	flags := map[acl.ResourceType]string{
		acl.Topic: "topic", acl.Group: "group", acl.TransactionalID: "txn-id", acl.DelegationToken: "token",
		acl.User: "token-owner",
	}
	return " --" + flags[t] + " " + humanize.ShellWord(name)
}

// Unescaped returns a name without the backslashes that it needs in a regular expression.
var Unescaped = strings.NewReplacer(`\.`, ".", `\-`, "-").Replace

// whyNobody says why no login here has the principal of an ACL, or returns "".
func (a *ObservedAccess) whyNobody(b acl.Binding) string {
	user := strings.TrimPrefix(b.Principal, "User:")
	switch _, noLogin := slices.BinarySearch(a.NoLogin, user); {
	case !b.HasKnownPrincipal():
		return "principals are User:NAME or Group:NAME"
	case b.ForGroup() && !a.Config.Groups:
		return "karst.sasl.oauthbearer.groups.claim.name is not set"
	case noLogin && Unescaped(user) != user:
		return "a backslash is no escape"
	case noLogin && strings.Trim(user, "0123456789") == "":
		return "no user has that number as its name"
	}
	return ""
}

// whyIdle says why an ACL never matches here, or returns "".
func (a *ObservedAccess) whyIdle(b acl.Binding) string {
	if metadata.ACL(b).NamesNoTopic() {
		return "no topic can have that name"
	}
	return a.whyNobody(b)
}

// idleACLs names the copied ACLs that match nothing here, until an ACL of this cluster's own stands
// in for each. To delete them is no cure: the source's clients need them, and the mirror would copy
// them again.
func (o Observed) idleACLs() (all []private.Missing) {
	a := o.Access
	if a == nil {
		return nil
	}
	own := a.Here.Without(a.Copied...)
	for _, b := range a.Copied {
		why := a.whyIdle(b)
		if why == "" || !a.Here.Has(b) {
			continue
		}
		meant, among := a.standIn(b), own
		if meant.Name != nil && meant.Principal != nil {
			among = a.Here
		}
		if slices.ContainsFunc(slices.Collect(among.Find(meant)), func(s acl.Binding) bool {
			return (s.Operation == b.Operation || s.Operation == acl.All) && a.whyIdle(s) == ""
		}) {
			continue
		}
		all = append(all, private.Missing{
			Kind: private.MissingACLs, Text: fmt.Sprintf("the ACL '%.300s' never matches here, because %s", b, why),
			Advice: "create it with the names that are meant", Command: createACL(b, meant),
		})
	}
	return all
}

// standIn selects the ACLs that can mean here what b means at the source. It leaves open a name or
// a principal that only the operator knows.
func (a *ObservedAccess) standIn(b acl.Binding) acl.Filter {
	f := acl.Filter{Type: b.Type, Pattern: acl.AnyPattern, Operation: acl.AnyOperation, Permission: b.Permission}
	b.Name, b.Principal = Unescaped(b.Name), Unescaped(b.Principal)
	if !metadata.ACL(b).NamesNoTopic() {
		f.Name, f.Pattern = &b.Name, b.Pattern
	}
	if a.whyNobody(b) == "" {
		f.Principal = &b.Principal
	}
	return f
}

func createACL(b acl.Binding, meant acl.Filter) string {
	principal, name := "USER", "TOPIC"
	if meant.Principal != nil {
		principal = humanize.ShellWord(*meant.Principal)
	}
	if meant.Name != nil {
		name = *meant.Name
	}
	command := fmt.Sprintf("kctl acl create --%s %s --op %s%s",
		strings.ToLower(b.Permission.String()), principal, b.Operation, resourceFlag(b.Type, name))
	if b.Pattern == acl.Prefixed {
		command += " --prefix"
	}
	if b.Host != acl.Wildcard {
		command += " --host " + humanize.ShellWord(b.Host)
	}
	return command
}
