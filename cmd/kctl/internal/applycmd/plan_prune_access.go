package applycmd

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// If no file mentions a user, ACL or quota, it was either deleted from the files or belongs to
// another team's files. Only the operator knows which. So --prune only reports it, and
// --prune-access removes it.

// surplus holds the users, ACLs and quotas that exist in the cluster but not in the files.
type surplus struct {
	users  map[string]ops.Credentials // stored users that no section mentions
	acls   []acl.Binding
	quotas []ops.Quota
}

// principals returns the owners of the users and ACLs, sorted.
func (s *surplus) principals() (all []string) {
	for name := range s.users {
		all = append(all, userPrefix+name)
	}
	for _, b := range s.acls {
		all = append(all, b.Principal)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// accessState holds all users, ACLs and quotas of a cluster.
type accessState struct {
	users  map[string]ops.Credentials
	acls   ops.ACLs // nil without an authorizer
	quotas []ops.Quota
}

// listAccess lists the cluster's users, ACLs and quotas. With an error, it still returns those that
// it could list.
func listAccess(ctx context.Context, c ops.Client) (accessState, error) {
	users, usersErr := c.Users(ctx)
	acls, aclsErr := c.ACLs(ctx)
	if errors.Is(aclsErr, kerr.SecurityDisabled) {
		acls, aclsErr = nil, nil
	}
	quotas, quotasErr := c.Quotas(ctx, nil)
	return accessState{users, acls, quotas},
		cmp.Or(exit.Wrap("users", usersErr), exit.Wrap("ACLs", aclsErr), exit.Wrap("quotas", quotasErr))
}

// surplusOf returns the users, ACLs and quotas in have that the manifests do not list. Like an
// export, it omits any that a manifest cannot express.
func (w *desiredState) surplusOf(have accessState) *surplus {
	s, named := &surplus{users: maps.Clone(have.users)}, w.principals()
	for _, q := range w.quotas {
		named[quotaPrincipal(q)] = true
	}
	maps.DeleteFunc(s.users, func(name string, _ ops.Credentials) bool { return named[userPrefix+name] })
	for _, b := range have.acls.Select(func(b acl.Binding) bool { return !w.acls[b] }) {
		if _, ok := aclEntry([]acl.Binding{b}); ok {
			s.acls = append(s.acls, b)
		}
	}
	for _, q := range have.quotas {
		if _, ok := quotaEntry(q); ok && w.quotas[entityKey(q.Entity)].Entity == nil {
			s.quotas = append(s.quotas, q)
		}
	}
	return s
}

// quotaPrincipal returns the principal that a quota applies to, or "" if it has no named user.
func quotaPrincipal(q ops.Quota) string {
	if user := q.Entity["user"]; user != nil {
		return userPrefix + *user
	}
	return ""
}

// warnOfUnmentioned warns about the principals and quotas that no file mentions, which --prune
// leaves unchanged. A missing permission causes only a warning.
func (p *plan) warnOfUnmentioned() {
	ctx, cancel := p.withTimeout()
	defer cancel()
	have, err := listAccess(ctx, p.BestEffort())
	if err != nil {
		p.Warn("cannot check for users, ACLs and quotas that no file mentions: %s", operr.Text(err))
	}
	s, named := p.want.surplusOf(have), p.want.principals()
	var principals, quotas []string
	for _, principal := range s.principals() {
		if !named[principal] {
			principals = append(principals, strconv.Quote(principal))
		}
	}
	for _, q := range s.quotas {
		if !named[quotaPrincipal(q)] {
			quotas = append(quotas, "the quota of "+entityKey(q.Entity))
		}
	}
	const shown = 20
	for _, names := range [][]string{principals, quotas} {
		if more := len(names) - shown; more > 0 {
			names = append(names[:shown], "and "+strconv.Itoa(more)+" more")
		}
		if len(names) > 0 {
			p.Warn("no file mentions %s; --prune leaves such principals and quotas unchanged. If the files "+
				"describe the whole cluster, use --prune-access to remove them",
				strings.Join(names, ", "))
		}
	}
}

// findSurplus returns what --prune-access removes. self is admin.Client.ConfiguredSASLUser.
func (p *plan) findSurplus(self func() *kctlmsg.Caller) (*surplus, error) {
	ctx, cancel := p.withTimeout()
	defer cancel()
	have, err := listAccess(ctx, p.Client)
	if err != nil {
		return nil, err
	}
	s := p.want.surplusOf(have)
	principals := s.principals()
	switch {
	case len(p.want.principals()) == 0 && len(principals) > 0:
		return nil, exit.Usagef("the files define no users or ACLs, so --prune-access would remove every user and " +
			"ACL in the cluster")
	case len(p.want.principals())+len(p.want.quotas) == 0 && len(s.quotas) > 0:
		return nil, exit.Usagef("the files define no users, ACLs or quotas, so --prune-access would remove every " +
			"quota in the cluster")
	case len(principals) == 0:
		return s, nil
	}
	caller, superUsers := p.CallerIdentity(ctx), []string(nil)
	if have.acls == nil {
		caller = self()
	}
	if caller == nil {
		return nil, &exit.Error{
			Status: exit.PreconditionFailed,
			Text:   "the brokers did not report your principal, so --prune-access could remove your own access",
			Advice: "use --prune instead, which reports the principals that are not in the files. Then remove their " +
				"access with `kctl user delete` and `kctl acl delete`",
		}
	}
	if have.acls != nil {
		if superUsers, err = p.SuperUsers(ctx, principals); err != nil {
			return nil, exit.Wrap("super users", err)
		}
	}
	p.protect(s, "it is your own principal", caller.Principal)
	p.protect(s, "it is in super.users", superUsers...)
	p.protectAdmins(s, have, caller)
	return s, nil
}

// protect removes the passwords and ACLs of the given principals from the surplus, so that they are
// not deleted. A principal's Deny rules are kept too, unless the files mention that principal.
func (p *plan) protect(s *surplus, why string, principals ...string) {
	named := p.want.principals()
	for _, principal := range principals {
		before := len(s.users) + len(s.acls)
		maps.DeleteFunc(s.users, func(name string, _ ops.Credentials) bool { return userPrefix+name == principal })
		s.acls = slices.DeleteFunc(s.acls, func(b acl.Binding) bool {
			return b.Principal == principal && (b.Permission == acl.Allow || !named[principal])
		})
		if len(s.users)+len(s.acls) < before {
			p.Warn("%q keeps access that is not in the files, because %s", principal, why)
		}
	}
}

// protectAdmins removes from the surplus the last admins, and the shared ACLs that the caller needs
// to manage the cluster.
func (p *plan) protectAdmins(s *surplus, have accessState, caller *kctlmsg.Caller) {
	r := p.want.compareACLs(have.acls)
	r.Remove = s.acls
	before, after := r.Admins()
	isReal := func(principal string) bool { // a new name without a password may be misspelt
		name := strings.TrimPrefix(principal, userPrefix)
		return principal == caller.Principal || slices.Contains(before, principal) ||
			have.users[name] != nil || p.want.passwords[name] != ""
	}
	if !slices.ContainsFunc(after, isReal) {
		p.protect(s, "the files define no other admin who is known to have credentials", before...)
	}
	r.Remove = s.acls
	for _, b := range r.RemovedACLsNeededBy(caller) {
		p.Warn("%q keeps an ACL that is not in the files, because your own access depends on it: %s", b.Principal, b)
		s.acls = slices.DeleteFunc(s.acls, func(other acl.Binding) bool { return other == b })
	}
}

// planUserDeletions plans the deletion of the surplus users. It must be called before the ACL
// changes are planned, so that a user is deleted before its Deny rules are.
func (p *plan) planUserDeletions() error {
	return exit.ForEach(slices.Sorted(maps.Keys(p.surplus.users)), func(name string) error {
		change, err := p.UserDeletion(name, p.surplus.users[name], new(ops.Revocation), p.surplus.acls...)
		p.accessChange.DeletedUsers = append(p.accessChange.DeletedUsers, name)
		s := step{resource: "user " + name, action: "delete", key: "password", from: new("[hidden]")}
		s.stage = &stage{Change: change, access: true}
		p.steps, p.stages = append(p.steps, s), append(p.stages, s.stage)
		return err
	})
}
