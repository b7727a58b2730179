package mirror

import (
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// These broker settings of the source determine whether its ACLs are its only permissions.
const (
	AuthorizerSetting   = "authorizer.class.name"
	AllowIfNoACLSetting = "allow.everyone.if.no.acl.found"
)

// ACLListResult is the outcome of requesting the source's ACLs.
type ACLListResult int

// The values of ACLListResult.
const (
	ACLsListed      ACLListResult = iota
	ACLsDisabled                  // the source has no authorizer
	ACLsUnsupported               // the source does not support DescribeAcls
	ACLsDenied
	ACLsExcluded // the mirror copies no ACLs, so it has not requested them
)

// ObservedAccess is what was seen of the permissions in both clusters.
type ObservedAccess struct {
	Err    error // why the rest is unknown
	Result ACLListResult
	Source []acl.Binding
	// Settings has the values of AuthorizerSetting and AllowIfNoACLSetting, as far as the source
	// reports them. Apache Kafka reports AllowIfNoACLSetting only if it is set, and then with an
	// empty value.
	Settings map[string]string
	// TransactionalIDs are the ids that the source lists, sorted. TransactionsErr explains why some
	// may be missing.
	TransactionalIDs []string
	TransactionsErr  error

	Config        config.Authorization
	Local         *acl.Set // with the changes that the mirror is about to make
	Copied        []acl.Binding
	NoCredentials []string // the users in Copied who have no password here, sorted
}

// UnreadableACLsEntry is the entry about ACLs that the mirror's user may not list.
func UnreadableACLsEntry() kctlmsg.UnmirroredItem {
	return kctlmsg.UnmirroredItem{
		Kind: kctlmsg.UnmirroredPermissions, Unknown: true,
		Text:   "ACLs are not copied, because they cannot be read from the source",
		Advice: "grant Describe on the source cluster",
	}
}

// UnenforcedACLsEntry is the entry about ACLs that are copied into a cluster without an authorizer.
func UnenforcedACLsEntry() kctlmsg.UnmirroredItem {
	return kctlmsg.UnmirroredItem{
		Kind:   kctlmsg.UnmirroredPermissions,
		Text:   "the source's ACLs are stored but not enforced, because this cluster has no authorizer",
		Advice: "set " + AuthorizerSetting + " before you move the clients",
	}
}

// hasOnlyACLs reports whether the source's authorizer is Karst's or Kafka's, which know no roles.
func (a *ObservedAccess) hasOnlyACLs() bool {
	class := a.Settings[AuthorizerSetting]
	return class == "karst" || strings.HasPrefix(strings.TrimPrefix(class, "org.apache."), "kafka.")
}

func (o ObservedResources) missingPermissions() (all []kctlmsg.UnmirroredItem) {
	a := o.Access
	switch {
	case a == nil:
		return nil
	case a.Err != nil:
		return append(all, uncheckedEntry(kctlmsg.UnmirroredPermissions, "whether all permissions are copied", a.Err))
	case a.Result == ACLsDenied:
		all = append(all, UnreadableACLsEntry())
	case a.Result == ACLsUnsupported, a.Result == ACLsListed && len(a.Source) == 0 && !a.hasOnlyACLs():
		all = append(all, kctlmsg.UnmirroredItem{
			Kind: kctlmsg.UnmirroredPermissions, Unknown: true,
			Text: "the source lists no ACLs; if it stores permissions elsewhere, such as in roles, they are " +
				"not copied",
			Advice:  "grant the clients their permissions in this cluster, and then exclude all ACLs from the mirror",
			Command: humanize.Command("kctl mirror alter %s -c %s", o.Mirror.Name, humanize.ShellQuote(ACLsExclude+"=.*")),
		})
	case len(a.Copied) > 0 && !a.Config.Enabled:
		all = append(all, UnenforcedACLsEntry())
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
	source := a.sourceSet()
	settings, _ := ParseSettings(o.Mirror.Settings) // they were validated before they were stored
	ids := slices.DeleteFunc(slices.Clone(a.TransactionalIDs), func(id string) bool {
		// An id with an ACL is left to ineffectiveACLs, which knows whether its user writes to
		// these topics.
		return slices.ContainsFunc(covering(source, acl.TransactionalID, id), allows) ||
			a.Result != ACLsExcluded && settings.ACLs.Excludes(id)
	})
	if a.TransactionsErr != nil && a.grantAtSource(nil).text != "" {
		all = append(all, uncheckedEntry(kctlmsg.UnmirroredPermissions, "which transactional IDs are in use", a.TransactionsErr))
	}
	return slices.Concat(all, a.inaccessible(source, acl.Topic, topics, acl.Read, acl.Write),
		a.inaccessible(source, acl.Group, groups, acl.Read), a.inaccessible(source, acl.TransactionalID, ids, acl.Write))
}

func (a *ObservedAccess) sourceSet() *acl.Set {
	return new(acl.Set).With(slices.DeleteFunc(slices.Clone(a.Source), func(b acl.Binding) bool {
		return b.Check() != nil
	})...)
}

// isForAdmin reports whether an ACL is an Allow for a super user, or allows all operations to a
// principal who is also allowed all operations on one of the two clusters.
func (a *ObservedAccess) isForAdmin(source *acl.Set, b acl.Binding) bool {
	onCluster := b
	onCluster.Type, onCluster.Name, onCluster.Pattern = acl.Cluster, acl.ClusterResourceName, acl.Literal
	return allows(b) && b.Principal != acl.WildcardPrincipal && (slices.Contains(a.Config.SuperUsers, b.Principal) ||
		b.Operation == acl.All && (a.Local.Has(onCluster) || source.Has(onCluster)))
}

// allowsClient reports whether an ACL allows an operation to somebody other than an administrator.
func (a *ObservedAccess) allowsClient(source *acl.Set, b acl.Binding, op acl.Operation) bool {
	return allows(b) && coversOperation(b, op) && !a.isForAdmin(source, b)
}

func coversOperation(b acl.Binding, op acl.Operation) bool {
	return b.Operation == op || b.Operation == acl.All
}

// namesPerCommand keeps a printed command short enough to be read.
const namesPerCommand = 20

// accessGap describes the operations on a resource that clients can perform at the source but not
// locally.
type accessGap struct {
	operations string // as for --op
	sourceGrant
}

// inaccessible reports the resources on which only administrators may perform one of the operations
// locally, unless the source is known to restrict them in the same way. If the source has Allow
// ACLs for a resource, they determine which operations are needed.
func (a *ObservedAccess) inaccessible(source *acl.Set, t acl.ResourceType, names []string, needs ...acl.Operation,
) (all []kctlmsg.UnmirroredItem) {
	var reasons []accessGap
	byReason := map[accessGap][]string{}
	for _, name := range names {
		here, there := covering(a.Local, t, name), covering(source, t, name)
		if len(here) == 0 && a.Config.AllowIfNoACL {
			continue
		}
		here = slices.DeleteFunc(here, func(b acl.Binding) bool { return a.matchProblem(b) != "" })
		var missingOps []string
		for _, op := range needs {
			lets := func(b acl.Binding) bool { return a.allowsClient(source, b, op) }
			needed := slices.ContainsFunc(there, lets) || !slices.ContainsFunc(there, allows)
			if needed && !slices.ContainsFunc(here, lets) {
				missingOps = append(missingOps, strings.ToLower(op.String()))
			}
		}
		why := accessGap{strings.Join(missingOps, ","), a.grantAtSource(there)}
		if len(missingOps) > 0 && why.text != "" && byReason[why] == nil {
			reasons = append(reasons, why)
		}
		byReason[why] = append(byReason[why], name)
	}
	for _, why := range reasons {
		for some := range slices.Chunk(byReason[why], namesPerCommand) {
			all = append(all, inaccessibleEntry(t, some, why))
		}
	}
	return all
}

func inaccessibleEntry(t acl.ResourceType, names []string, why accessGap) kctlmsg.UnmirroredItem {
	m := kctlmsg.UnmirroredItem{
		Kind: kctlmsg.UnmirroredPermissions, Unknown: why.unknown,
		Advice: "grant each user the permissions that it needs", Command: "kctl acl create --allow USER --op " + why.operations,
	}
	var what string
	switch t {
	case acl.Topic:
		m.Topics, what = names, strings.ReplaceAll(why.operations, ",", " or ")+" "+listNames("topic", names)
		if why.operations != "read" { // not every source lists its transactional ids
			m.Advice += ", including permissions on the transactional IDs that it uses"
		}
	case acl.Group:
		m.Groups, what = names, "use "+listNames("group", names)
	default:
		m.TransactionalIDs, what = names, "use "+listNames("transactional ID", names)
		m.Advice += "; use --prefix if a user's transactional IDs vary"
	}
	m.Text = "no ACL in this cluster allows a client to " + what + ", whereas " + why.text
	for _, name := range names {
		m.Command += resourceFlag(t, name)
	}
	return m
}

// sourceGrant describes why clients can, or might be able to, use a resource at the source.
type sourceGrant struct {
	text    string
	unknown bool
}

// grantAtSource returns why clients can use a source resource that has these ACLs. It returns the
// zero value if only super users can.
func (a *ObservedAccess) grantAtSource(acls []acl.Binding) sourceGrant {
	switch allowAll, isSet := a.Settings[AllowIfNoACLSetting]; {
	case a.Result == ACLsDisabled:
		return sourceGrant{text: "the source has no authorizer"}
	case a.Result != ACLsListed:
		return sourceGrant{"the source may allow access (its permissions are not copied)", true}
	case slices.ContainsFunc(acls, allows):
		return sourceGrant{text: "an ACL on the source allows it"}
	case len(acls) == 0 && strings.EqualFold(allowAll, "true"):
		return sourceGrant{text: "the source has " + AllowIfNoACLSetting + "=true"}
	case len(acls) == 0 && isSet && allowAll == "":
		return sourceGrant{"the source may allow access: it sets " + AllowIfNoACLSetting +
			" to a value that it does not disclose", true}
	case !a.hasOnlyACLs():
		return sourceGrant{"the source may use roles or " + AllowIfNoACLSetting + "=true to allow access", true}
	}
	return sourceGrant{}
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
	return " --" + flags[t] + " " + humanize.ShellQuote(name)
}

// UnescapePattern removes from a name the backslashes that it needs in a regular expression.
var UnescapePattern = strings.NewReplacer(`\.`, ".", `\-`, "-").Replace

// principalProblem explains why no client of this cluster can authenticate as the principal of an
// ACL, or returns "".
func (a *ObservedAccess) principalProblem(b acl.Binding) string {
	user := strings.TrimPrefix(b.Principal, "User:")
	switch _, noCredentials := slices.BinarySearch(a.NoCredentials, user); {
	case !b.HasKnownPrincipalType():
		return "its principal does not have the form User:NAME or Group:NAME"
	case b.HasGroupPrincipal() && !a.Config.Groups:
		return "Group: principals require karst.sasl.oauthbearer.groups.claim.name, which is not set"
	case noCredentials && UnescapePattern(user) != user:
		return "the backslash in its user name is not treated as an escape character"
	case noCredentials && strings.Trim(user, "0123456789") == "":
		return "no user has that numeric name"
	}
	return ""
}

// matchProblem explains why an ACL never matches in this cluster, or returns "".
func (a *ObservedAccess) matchProblem(b acl.Binding) string {
	if metadata.ACL(b).HasInvalidTopicName() {
		return "its resource name is not a valid topic name"
	}
	return a.principalProblem(b)
}

// ineffectiveACLs reports the copied ACLs that match nothing in this cluster, and the uncopied ones
// that producers need, until each has been replaced by a local ACL. Deleting them at the source is
// not a fix, because the source's clients need them, and the mirror would recreate them if they
// were deleted locally.
func (o ObservedResources) ineffectiveACLs() (all []kctlmsg.UnmirroredItem) {
	a := o.Access
	if a == nil {
		return nil
	}
	source := a.sourceSet()
	idle := slices.DeleteFunc(slices.Clone(a.Copied), func(b acl.Binding) bool {
		return a.matchProblem(b) == "" || !a.Local.Has(b)
	})
	own := a.Local.Without(a.Copied...)
	replaces := map[acl.Binding]string{} // one ACL can replace the ACL of only one principal
	for _, b := range append(idle, o.uncopiedTransactionACLs(source)...) {
		meant, among := a.replacementFilter(b), own
		if meant.Name != nil && meant.Principal != nil {
			among = a.Local
		}
		fitting := slices.DeleteFunc(slices.Collect(among.Find(meant)), func(s acl.Binding) bool {
			return a.matchProblem(s) != "" || s.Operation != b.Operation && (s.Operation != acl.All || a.isForAdmin(source, s))
		})
		if assignReplacement(replaces, fitting, b, meant) {
			continue
		}
		m := kctlmsg.UnmirroredItem{
			Kind: kctlmsg.UnmirroredACLs, Text: fmt.Sprintf("the ACL '%.300s' never matches in this cluster, because %s",
				b, a.matchProblem(b)),
			Advice: "create an ACL with the correct principal and resource name", Command: createACLCommand(b, meant),
		}
		if !a.Local.Has(b) {
			m.Kind, m.Advice = kctlmsg.UnmirroredPermissions, "create the ACL in this cluster"
			m.Text = fmt.Sprintf("the ACL '%.300s' is not copied, but applies to a producer of the mirror's topics", b)
		}
		if len(fitting) > 0 { // only the operator knows which principal it is meant for
			m.Advice += fmt.Sprintf("; the existing ACL for %.100s can replace the source's ACL for either %.100s "+
				"or %.100s, but not both",
				fitting[0].Principal, replaces[fitting[0]], b.Principal)
		}
		all = append(all, m)
	}
	return all
}

// assignReplacement reports whether one of the fitting ACLs is not already the replacement for a
// principal other than b's, and assigns that ACL to b's principal. An ACL for all users, or for
// exactly the intended user, always qualifies.
func assignReplacement(replaces map[acl.Binding]string, fitting []acl.Binding, b acl.Binding, meant acl.Filter) bool {
	// An ACL for all operations is assigned last, because another principal may need exactly that
	// one.
	slices.SortStableFunc(fitting, func(x, y acl.Binding) int { return int(y.Operation - x.Operation) })
	for _, holder := range []string{b.Principal, ""} {
		for _, s := range fitting {
			if replaces[s] == holder || s.Principal == acl.WildcardPrincipal || meant.Principal != nil {
				replaces[s] = b.Principal
				return true
			}
		}
	}
	return false
}

// uncopiedTransactionACLs returns the source's ACLs that grant transactional ids to the producers
// of the topics, and the Deny ACLs that restrict them, unless they are excluded or already in
// effect locally.
func (o ObservedResources) uncopiedTransactionACLs(source *acl.Set) []acl.Binding {
	a := o.Access
	if !a.Config.Enabled {
		return nil
	}
	producers := map[string]bool{}
	for _, topic := range o.Topics {
		there := covering(source, acl.Topic, topic)
		if len(there) == 0 && a.grantAtSource(nil).text != "" {
			producers[acl.WildcardPrincipal] = true
		}
		for _, b := range there {
			if a.allowsClient(source, b, acl.Write) {
				producers[b.Principal] = true
			}
		}
	}
	settings, _ := ParseSettings(o.Mirror.Settings) // they were validated before they were stored
	var denied, allowed []acl.Binding
	for b := range source.All() {
		switch {
		case b.Type != acl.TransactionalID || !coversOperation(b, acl.Write) || a.isForAdmin(source, b):
		case !allows(b):
			denied = append(denied, b)
		case settings.ACLs.Excludes(b.Name):
		case producers[b.Principal], producers[acl.WildcardPrincipal], b.Principal == acl.WildcardPrincipal && len(producers) > 0:
			allowed = append(allowed, b)
		}
	}
	denied = slices.DeleteFunc(denied, func(deny acl.Binding) bool {
		return !slices.ContainsFunc(allowed, func(b acl.Binding) bool { _, meets := intersectDeny(deny, b); return meets })
	})
	return slices.DeleteFunc(append(denied, allowed...), func(b acl.Binding) bool {
		return slices.ContainsFunc(covering(a.Local, b.Type, b.Name), func(s acl.Binding) bool {
			return s.Permission == b.Permission && coversOperation(s, acl.Write) && includes(s, b) &&
				(s.Principal == b.Principal || s.Principal == acl.WildcardPrincipal)
		})
	})
}

// replacementFilter returns a filter for the local ACLs that can have the meaning that b has at the
// source. It does not constrain a resource name or a principal that only the operator can know.
func (a *ObservedAccess) replacementFilter(b acl.Binding) acl.Filter {
	f := acl.Filter{Type: b.Type, Pattern: acl.AnyPattern, Operation: acl.AnyOperation, Permission: b.Permission}
	b.Name, b.Principal = UnescapePattern(b.Name), UnescapePattern(b.Principal)
	if !metadata.ACL(b).HasInvalidTopicName() {
		f.Name, f.Pattern = &b.Name, b.Pattern
	}
	if a.principalProblem(b) == "" {
		f.Principal = &b.Principal
	}
	return f
}

func createACLCommand(b acl.Binding, meant acl.Filter) string {
	principal, name := "USER", "TOPIC"
	if meant.Principal != nil {
		principal = humanize.ShellQuote(*meant.Principal)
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
		command += " --host " + humanize.ShellQuote(b.Host)
	}
	return command
}
