package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ParseUserName reads a text of the form NAME or User:NAME.
func ParseUserName(given string) (string, error) {
	if name := strings.TrimPrefix(given, "User:"); name != "" {
		return name, nil
	}
	return "", operr.Invalidf("missing user name")
}

// CheckNewUser rejects a name that a new user must not have.
func CheckNewUser(name string) error {
	switch {
	case name == acl.Wildcard:
		return operr.Invalidf("a user cannot be named *, because the ACLs of %s apply to all users", acl.WildcardPrincipal)
	case name != strings.TrimSpace(name):
		return operr.Invalidf("the user name %q begins or ends with a space", name)
	}
	return nil
}

// MissingUserError is the error for a name that has no credentials.
func MissingUserError(name string) error {
	return &operr.Error{
		Kind: operr.KindNotFound, Text: "there is no user " + humanize.ShellQuote(name),
		Advice: "`kctl user list` shows the existing users",
	}
}

// ForNewPassword returns the credentials to store for a new password: all that the user has, so
// that none keeps the old password, or every mechanism for a new user.
func (have Credentials) ForNewPassword() Credentials {
	want := Credentials{}
	for _, m := range scram.Mechanisms {
		if have[m] != 0 || len(have) == 0 {
			want[m] = cmp.Or(have[m], scram.MinIterations)
		}
	}
	return want
}

// each changes the credentials one after the other. If one fails, the error reports which have
// already changed.
func (have Credentials) each(change func(scram.Mechanism) error) error {
	mechanisms := slices.Sorted(maps.Keys(have))
	for i, m := range mechanisms {
		if err := change(m); err != nil && i > 0 {
			return operr.Wrap(fmt.Sprintf("changed %s but not %s", mechanisms[0], m), err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// UserCreation is PasswordChange for a user who must not have credentials yet. ACLs remain when
// their user is deleted, so an interactive user is first prompted with the ACLs that the name
// already has. A script only gets a warning, because it may create ACLs before users on purpose.
func (c Client) UserCreation(user string, have, want Credentials, password func() (string, error)) (Change, error) {
	if len(have) > 0 {
		return Change{}, &operr.Error{
			Kind: operr.KindConflict, Text: "user " + user + " already exists", Advice: "use `kctl user set-password` to change " +
				"the password",
		}
	}
	ch := c.PasswordChange(user, have, want, password)
	ch.ApprovalWord, ch.Explicit, ch.Reversible = user, true, true
	ch.Losses = func(ctx context.Context) ([]string, error) {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		acls, err := c.BestEffort().ACLs(ctx)
		if err != nil && !errors.Is(err, kerr.SecurityDisabled) && !operr.IsDenied(err) { // Apply reports a denial
			c.Warn("cannot determine whether user %s will inherit ACLs: %s", user, operr.Text(err))
		}
		return acls.InheritedBy(user), nil
	}
	return ch, CheckNewUser(user)
}

// InheritedBy describes the ACLs that would apply to a new user because of its name.
func (a ACLs) InheritedBy(user string) (lines []string) {
	const shown = 20
	principal := "User:" + user
	own := a.Select(func(b acl.Binding) bool { return b.Principal == principal })
	if len(own) == 0 {
		return nil
	}
	for _, b := range own[:min(len(own), shown)] {
		lines = append(lines, fmt.Sprintf("user %s will inherit the existing ACL %s", user, b))
	}
	if len(own) > shown {
		lines = append(lines, fmt.Sprintf("user %s will inherit %s", user, humanize.Count(len(own)-shown, "more ACL")))
	}
	return append(lines, "if these ACLs were meant for an earlier user, delete them with `kctl acl delete --principal "+
		humanize.ShellQuote(principal)+"`")
}

// PasswordChange stores a user's credentials. A dry run does not call password. That function may
// prompt the user, so the timeout begins when it has returned.
func (c Client) PasswordChange(user string, have, want Credentials, password func() (string, error)) Change {
	return Change{
		NoTimeout: true,
		Apply: func(ctx context.Context) error {
			text, err := password()
			if err != nil || text == "" {
				return cmp.Or(err, operr.Invalidf("the password is empty"))
			}
			ctx, cancel := context.WithTimeout(ctx, c.Timeout)
			defer cancel()
			err = want.each(func(m scram.Mechanism) error { return c.SetPassword(ctx, user, m, want[m], text) })
			if err == nil && len(have) > 0 {
				c.warnOfRemainingSessions(user)
			}
			return err
		},
		Confirm: func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, c.Timeout)
			defer cancel()
			if err := c.WaitForUser(ctx, user, want); err != nil {
				return err
			}
			return c.WaitForMetadata(ctx)
		},
	}
}

// UserDeletion deletes a user and ends its sessions, and stores the brokers' response in result.
// Brokers that cannot end sessions only delete the credentials. removed is as for
// WarnOfRemainingAccess.
func (c Client) UserDeletion(user string, have Credentials, result *Revocation, removed ...acl.Binding,
) (Change, error) {
	if len(have) == 0 {
		return Change{}, MissingUserError(user)
	}
	revoke := c.RevocationChange(kctlmsg.RevokePrincipalRequest{Principal: "User:" + user, Delete: true}, result, removed...)
	onlyCredentials := false
	return Change{
		Losses: KnownLosses("user " + user + " will no longer be able to log in"), ApprovalWord: user, DryRun: revoke.DryRun,
		Apply: func(ctx context.Context) error {
			err := revoke.Apply(ctx)
			if onlyCredentials = errors.Is(err, ErrCannotRevoke); !onlyCredentials {
				return err
			}
			c.Warn("this cluster's brokers do not close a deleted user's open connections or expire its delegation " +
				"tokens; delete the user's ACLs to end its access")
			return have.each(func(m scram.Mechanism) error { return c.DeleteCredential(ctx, user, m) })
		},
		Confirm: func(ctx context.Context) error {
			if onlyCredentials {
				return c.WaitForUser(ctx, user, Credentials{scram.SHA256: 0, scram.SHA512: 0})
			}
			return revoke.Confirm(ctx)
		},
	}, nil
}

// ParseRevokeRequest parses the name of a user to revoke. It rejects a name that probably matches
// no user, because the change would report "done" and leave the intended user connected.
func ParseRevokeRequest(given string, undo bool) (kctlmsg.RevokePrincipalRequest, error) {
	name, err := ParseUserName(given)
	q := kctlmsg.RevokePrincipalRequest{Principal: "User:" + name, Undo: undo}
	bare := name
	if kind, rest, typed := strings.Cut(name, ":"); typed && strings.EqualFold(strings.TrimSpace(kind), "User") {
		bare = rest
	}
	switch meant := strings.TrimPrefix(acl.NormalizePrincipal("User:"+bare), "User:"); {
	case err != nil || undo:
	case name == acl.Wildcard || strings.HasPrefix(given, acl.GroupPrincipalPrefix): // only ACLs have these spellings
		err = operr.Invalidf("%s is not a single user; revoke each user separately, or block them all with `kctl acl "+
			"create --deny`", given)
	case meant != name && given == name:
		err = operr.Invalidf("user names must match exactly; did you mean %q? To use the name as typed, specify %q",
			meant, q.Principal)
	}
	return q, err
}

// RevocationChange returns Revoke as a Change, which stores the brokers' response in result.
func (c Client) RevocationChange(q kctlmsg.RevokePrincipalRequest, result *Revocation, removed ...acl.Binding) Change {
	ch := Change{
		ApprovalWord: strings.TrimPrefix(q.Principal, "User:"), Explicit: true,
		DryRun: func(ctx context.Context) error {
			c.WarnOfRemainingAccess(ctx, q, removed...)
			return nil
		},
		Apply: func(ctx context.Context) (err error) {
			c.WarnOfRemainingAccess(ctx, q, removed...)
			if *result, err = c.Revoke(ctx, q); errors.Is(err, ErrCannotRevoke) {
				return &operr.Error{
					Kind: operr.KindPrecondition, Err: err, Advice: "with Apache Kafka, add a Deny ACL for the user instead",
				}
			}
			if remarks := result.Warning(); remarks != "" {
				c.Warn("%s", remarks)
			}
			return err
		},
		Confirm: func(context.Context) error {
			if len(result.Unreachable) == 0 {
				return nil
			}
			return &operr.Error{
				Kind: operr.KindTimeout, Text: "the change was saved, but has not been confirmed by " +
					health.FormatBrokerIDs(result.Unreachable),
				Advice: "`kctl cluster status` shows the brokers",
			}
		},
	}
	if !q.Undo {
		ch.Losses = KnownLosses(ch.ApprovalWord + " will lose its connections, console sessions and tokens, but can authenticate " +
			"again with a valid password or certificate, or with a newly issued OAuth token")
	}
	return ch
}
