package ops

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A change that revokes access is stored even if it matches no user, or if the user still has
// another way to authenticate. The status "done" would then be misleading, so the functions in this
// file warn of both cases. They query the brokers before the change, because it may end the
// caller's own access, and with a short timeout, because it may be urgent.

func (c Client) withShortTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	const limit = 2 * time.Second
	return context.WithTimeout(ctx, min(limit, cmp.Or(c.Timeout/4, limit)))
}

// askAuthorizers queries each broker about a principal, since each broker has its own authorizer
// settings. The entry of a broker that does not respond is nil.
func (c Client) askAuthorizers(ctx context.Context, ids []int32, principal string) []*kctlmsg.ACLDecision {
	q := kctlmsg.CheckACLRequest{
		Principal: principal, Operation: int8(acl.Describe), ResourceType: int8(acl.Cluster), Resource: acl.ClusterResourceName,
	}
	responses := make([]*kctlmsg.ACLDecision, len(ids))
	tasks.RunParallel(len(ids), len(ids), func(i int) {
		if d, err := kctlmsg.CheckACL.Call(ctx, c.Kafka.Broker(int(ids[i])), q); err == nil && d.Err() == nil {
			responses[i] = &d
		}
	})
	return responses
}

// SuperUsers returns those of the principals that any broker lists in super.users. It fails unless
// every live broker responds.
func (c Client) SuperUsers(ctx context.Context, principals []string) (found []string, _ error) {
	ids, err := c.Brokers(ctx)
	for _, principal := range principals {
		if !strings.HasPrefix(principal, "User:") {
			continue
		}
		responses := c.askAuthorizers(ctx, ids, principal)
		if slices.Contains(responses, nil) {
			return nil, operr.ErrMissingFromResponse
		}
		if slices.ContainsFunc(responses, func(d *kctlmsg.ACLDecision) bool { return d.Basis == string(acl.ReasonSuperUser) }) {
			found = append(found, principal)
		}
	}
	return found, err
}

// userStatus combines what the brokers report about one user.
type userStatus struct {
	principal   string
	authMethods []string // the methods that some broker accepts for this user
	unknown     bool     // some broker has not reported its methods
	superUser   bool
}

// userStatuses returns the status of each principal that is a single user. It omits users about
// which no broker can report, as with Apache Kafka.
func (c Client) userStatuses(ctx context.Context, principals ...string) []userStatus {
	principals = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(principals))), func(p string) bool {
		return p == acl.WildcardPrincipal || !strings.HasPrefix(p, "User:")
	})
	if len(principals) == 0 {
		return nil
	}
	ids, _ := c.Brokers(ctx) // the caller's own requests report an unreachable cluster
	all := make([]userStatus, len(principals))
	tasks.RunParallel(8, len(all), func(i int) {
		s := &all[i]
		for _, d := range c.askAuthorizers(ctx, ids, principals[i]) {
			s.unknown = s.unknown || d == nil || d.AuthMethods == nil
			if d != nil {
				s.principal, s.authMethods = principals[i], append(s.authMethods, d.AuthMethods...)
				s.superUser = s.superUser || d.Basis == string(acl.ReasonSuperUser)
			}
		}
		if s.principal == "" && ctx.Err() != nil {
			s.principal, s.unknown = principals[i], true
		}
		s.authMethods = slices.Compact(slices.Sorted(slices.Values(s.authMethods)))
	})
	return slices.DeleteFunc(all, func(s userStatus) bool { return s.principal == "" })
}

func (c Client) warnIfNoSuchUser(s userStatus) {
	switch {
	case len(s.authMethods) > 0:
	case s.unknown:
		c.Warn("cannot determine whether %q matches a user, because not every broker reports its authentication methods",
			s.principal)
	default:
		c.Warn("%q does not match any user that can authenticate; `kctl user list` shows the users", s.principal)
	}
}

func (c Client) warnIfSuperUser(s userStatus) {
	if s.superUser {
		c.Warn("%q still has all permissions, because it is in super.users", s.principal)
	}
}

func principalsOf(bindings []acl.Binding, p acl.Permission) (principals []string) {
	for _, b := range bindings {
		if b.Permission == p {
			principals = append(principals, b.Principal)
		}
	}
	return principals
}

// WarnOfNewACLs is WarnOfIneffectiveACLs for bindings that are about to be created. It also warns
// of a Deny ACL that blocks nobody. newUsers are the names of users that are created together with
// the bindings.
func (c Client) WarnOfNewACLs(ctx context.Context, bindings []acl.Binding, newUsers ...string) {
	c.WarnOfIneffectiveACLs(ctx, bindings)
	ctx, cancel := c.withShortTimeout(ctx)
	defer cancel()
	for _, s := range c.userStatuses(ctx, principalsOf(bindings, acl.Deny)...) {
		c.warnIfSuperUser(s)
		if !slices.Contains(newUsers, strings.TrimPrefix(s.principal, "User:")) {
			c.warnIfNoSuchUser(s)
		}
	}
}

// WarnOfRemainingPermissions warns if the access that the bindings allow remains after their
// deletion: through other ACLs, super.users or allow.everyone.if.no.acl.found.
func (c Client) WarnOfRemainingPermissions(ctx context.Context, deleted []acl.Binding) {
	principals := principalsOf(deleted, acl.Allow)
	if len(principals) == 0 {
		return
	}
	ctx, cancel := c.withShortTimeout(ctx)
	defer cancel()
	have, err := c.ACLs(ctx)
	if err != nil {
		c.Warn("cannot determine which permissions remain; `kctl acl list` shows the ACLs")
		return
	}
	const shown = 10
	r := ACLReplacement{Have: have, Remove: deleted}
	left := append(r.openedResources(c.CallerIdentity(ctx)), r.stillAllowed()...)
	for _, line := range left[:min(len(left), shown)] {
		c.Warn("%s", line)
	}
	if len(left) > shown {
		c.Warn("%s about remaining access not shown; `kctl acl list` shows the ACLs",
			humanize.Count(len(left)-shown, "more warning"))
	}
	for _, s := range c.userStatuses(ctx, principals...) {
		c.warnIfSuperUser(s)
	}
}

// WarnOfRemainingAccess warns of the access that a user keeps after a revocation or a deletion.
// removed are the ACLs that the same command deletes.
func (c Client) WarnOfRemainingAccess(ctx context.Context, q kctlmsg.RevokePrincipalRequest, removed ...acl.Binding) {
	c.WarnOfPrincipalTypos(q.Principal)
	if q.Undo {
		return
	}
	ctx, cancel := c.withShortTimeout(ctx)
	defer cancel()
	if q.Delete {
		have, _ := c.ACLs(ctx) // there are none without an authorizer
		for _, b := range removed {
			delete(have, b)
		}
		if own := have.Select(func(b acl.Binding) bool { return b.Principal == q.Principal }); len(own) > 0 {
			c.Warn("%q still has %s, which would also apply to a new user with that name; see `kctl acl list --principal %s`",
				q.Principal, humanize.Count(len(own), "ACL"), humanize.ShellQuote(q.Principal))
		}
	}
	for _, s := range c.userStatuses(ctx, q.Principal) {
		if q.Delete {
			s.authMethods = slices.DeleteFunc(s.authMethods, func(kind string) bool { return kind == kctlmsg.AuthByPassword })
			c.warnIfSuperUser(s)
		} else {
			c.warnIfNoSuchUser(s)
		}
		switch {
		case len(s.authMethods) == 0:
		case !q.Delete && !s.unknown && !slices.ContainsFunc(s.authMethods, kctlmsg.AuthImpliesUserExists):
			c.Warn("%q has no password and may not exist; however, a client can still authenticate as this user "+
				"with %s issued for exactly this name", s.principal, strings.Join(s.authMethods, " or "))
		default:
			c.Warn("%q can still authenticate with %s", s.principal, strings.Join(s.authMethods, " or "))
		}
		if s.unknown && (q.Delete || len(s.authMethods) > 0) {
			c.Warn("cannot determine whether %q has other credentials, because not every broker reports its "+
				"authentication methods", s.principal)
		}
	}
}

// WarnOfRemainingCredentials warns of the access that a user keeps if only some credentials are
// changed, as Kafka's tools do. In changed, 0 stands for a deletion.
func (c Client) WarnOfRemainingCredentials(ctx context.Context, user string, changed Credentials) {
	users, _ := c.Users(ctx, user) // the change itself reports any error
	deleted, replaced := 0, false
	for _, m := range slices.Sorted(maps.Keys(users[user])) {
		switch iterations, named := changed[m]; {
		case !named:
			c.Warn("user %s still has a valid password for %s; use %s or %s to change or delete all of the user's "+
				"credentials",
				user, m, humanize.Command("`kctl user set-password %s`", user), humanize.Command("`kctl user delete %s`", user))
		case iterations == 0:
			deleted++
		default:
			replaced = true
		}
	}
	if replaced {
		c.warnOfRemainingSessions(user)
	}
	if deleted == len(users[user]) && deleted == len(changed) {
		c.WarnOfRemainingAccess(ctx, kctlmsg.RevokePrincipalRequest{Principal: "User:" + user, Delete: true})
	}
}

func (c Client) warnOfRemainingSessions(user string) {
	c.Warn("changing the password does not close open connections or expire delegation tokens; to do that, run %s",
		humanize.Command("`kctl user revoke %s`", user))
}
