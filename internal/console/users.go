package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/aclrules"
	"github.com/karstlog/karst/internal/security/acl"
)

const (
	noRole         = "none yet"
	revocationHelp = "Closes the user's connections, ends their console sessions and invalidates their tokens on all brokers. "
)

func usersPage(v *request) error {
	users, err := v.ops().Users(v.ctx)
	if err != nil {
		return toHTTPError(err)
	}
	acls, err := v.ops().ACLs(v.ctx)
	open := errors.Is(err, kerr.SecurityDisabled)
	if !open {
		v.warnIfIncomplete(err)
	}
	v.addAction(addUserForm(open), func() (ops.Change, error) { return addUser(v, users, acls) })
	userForms(v, users)
	usersTable(v, users, func(name string) any {
		switch {
		case open:
			return "full access"
		case err != nil:
			return page.ID(-1)
		}
		return permissionsOf(acls, "User:"+name)
	})
	return nil
}

func userForms(v *request, users map[string]ops.Credentials) {
	field := page.Field{Name: "user", Label: "User"}
	user, badName := ops.ParseUserName(v.input("user"))
	if users[v.input("user")] != nil { // a row's name is exact
		user, badName = v.input("user"), nil
	}
	v.addAction(passwordForm(field), func() (ops.Change, error) {
		v.setSuccessMessage("The password of %s was changed.", user)
		if users[user] == nil {
			return ops.Change{}, cmp.Or(badName, ops.MissingUserError(user))
		}
		password := func() (string, error) { return v.input("password"), nil }
		ch := v.ops().PasswordChange(user, users[user], users[user].ForNewPassword(), password)
		ch.Apply = detachFromSession(ch.Apply)
		return ch, nil
	})
	var revocation ops.Revocation
	complete := func(context.Context) error {
		if revocation.Complete() {
			return nil
		}
		return httpErrorf(http.StatusGatewayTimeout, "The change was saved, but some brokers may still accept requests "+
			"from the user.")
	}
	v.addAction(deleteUserForm(field), func() (ops.Change, error) {
		v.setSuccessMessage("User %s was deleted. The user's ACLs were kept.", user)
		ch, err := v.ops().UserDeletion(user, users[user], &revocation)
		ch.ApprovalWord, ch.Apply = "delete", detachFromSession(ch.Apply.Then(complete))
		if err := cmp.Or(badName, err); err != nil {
			return ch, err
		}
		return v.confirmLockout(ch, ops.AccessChange{DeletedUsers: []string{user}}), nil
	})
	v.addAction(page.Form{
		Title: "Revoke user", Danger: true, Button: reviewButton, Fields: []page.Field{field},
		Help: revocationHelp + "The user can authenticate again with a valid password or certificate, or a new OAuth token.",
	}, func() (ops.Change, error) {
		q, err := ops.ParseRevokeRequest(v.input("user"), false)
		ch := v.ops().RevocationChange(q, &revocation)
		v.setSuccessMessage("The connections, sessions and tokens of %s were revoked.", ch.ApprovalWord)
		ch.ApprovalWord, ch.Apply = "revoke", detachFromSession(ch.Apply.Then(complete))
		return ch, err
	})
}

// usersTable has a row for each user, and in exports one for each credential.
func usersTable(v *request, users map[string]ops.Credentials, aclsCell func(name string) any) {
	var rows [][]any
	for _, name := range slices.Sorted(maps.Keys(users)) {
		mechanisms := slices.Sorted(maps.Keys(users[name]))
		if v.ExportFormat() == "" {
			rows = append(rows, []any{name, mechanisms, nil})
			continue
		}
		for _, m := range mechanisms {
			rows = append(rows, []any{name, m, users[name][m]})
		}
	}
	t := v.AddTable("SCRAM users", "User, Mechanism, Iterations", rows)
	t.Empty = "The cluster has no SCRAM users yet."
	t.HideColumns("Iterations")
	user := func(row []any) page.Field { return hiddenField("user", page.ExportText(row[0])) }
	t.AddColumn("Direct ACLs", func(row []any) any { return aclsCell(page.ExportText(row[0])) })
	t.AddColumn("Password", func(row []any) any { return v.rowFormCell("Change", passwordForm(user(row))) })
	t.AddColumn("Delete", func(row []any) any { return v.rowFormCell("Delete", deleteUserForm(user(row))) })
}

// permissionsOf sums up a principal's ACLs by resource.
func permissionsOf(acls ops.ACLs, principal string) any {
	operations := map[string][]string{}
	for b := range acls {
		if b.Principal != principal {
			continue
		}
		resource := formatResource(b)
		if b.Permission != acl.Allow {
			resource += " denied"
		}
		operations[resource] = append(operations[resource], b.Operation.String())
	}
	var parts []string
	for _, resource := range slices.Sorted(maps.Keys(operations)) {
		slices.Sort(operations[resource])
		parts = append(parts, resource+": "+strings.Join(slices.Compact(operations[resource]), ", "))
	}
	if len(parts) == 0 {
		return "none"
	}
	return link(strings.Join(parts, "; "), "/acls?acls.q="+url.QueryEscape(principal))
}

func passwordForm(user page.Field) page.Form {
	return page.Form{
		Title: "Set password", Help: "Replaces all of the user's credentials.",
		Fields: []page.Field{user, {Name: "password", Label: "New password", Type: "password"}},
	}
}

func deleteUserForm(user page.Field) page.Form {
	return page.Form{
		Title: "Delete user", Danger: true, Button: reviewButton, Fields: []page.Field{user},
		Help: revocationHelp + "The user's ACLs are kept.",
	}
}

// addUserForm returns the form that creates a user. If the parameter open is true, every user may
// do everything, so the form offers no roles.
func addUserForm(open bool) page.Form {
	f := page.Form{Title: "Add user", Help: "A password is generated and shown only once.", Fields: []page.Field{
		{Name: "user", Label: "Name"},
	}}
	if !open {
		roles := []string{"producer", "consumer", "producer and consumer", noRole}
		f.Fields = append(f.Fields,
			page.Field{Name: "role", Label: "Permissions", Options: roles},
			page.Field{Name: "topic", Label: "Topics", Hint: "orders, shop-*", Help: "A name that ends in * is a " +
				"prefix. Separate several topics with commas."},
			page.Field{Name: "group", Label: "Consumer group", Hint: "same as the user name", Help: "A prefix such as " +
				"billing* is also accepted."})
	}
	return f
}

// addUser creates a user. It responds with a page instead of a redirect, so that the password
// appears in no URL.
func addUser(v *request, users map[string]ops.Credentials, acls ops.ACLs) (ops.Change, error) {
	name, badName := ops.ParseUserName(v.input("user"))
	bindings, badRole := roleBindings(name, v.input("role"), v.input("topic"), v.input("group"))
	password, want := rand.Text(), users[name].ForNewPassword()
	ch, err := v.ops().UserCreation(name, users[name], want, func() (string, error) { return password, nil })
	ch.Apply = detachFromSession(ch.Apply).Then(func(ctx context.Context) error {
		users[name], v.Status = want, http.StatusCreated
		v.SetHeadline(page.ToneGood, fmt.Sprintf("User %s was added. Copy the password now: it will not be shown again.", name))
		showPassword(v, name, password)
		if err := v.ops().ACLChange(bindings, true, nil).Apply(ctx); err != nil {
			v.AddNote(page.ToneBad, "Some of the user's permissions could not be granted. Add them on the ACLs tab. "+
				toHTTPError(err).Error())
		} else if acls != nil {
			for _, b := range bindings {
				acls[b] = true
			}
		}
		return nil
	})
	return ch, cmp.Or(badName, err, badRole)
}

func showPassword(v *request, name, password string) {
	shown := v.AddCodeBlock("Password", password)
	shown.Key, shown.Half = "password", true
	if protocol, addresses := findListener(v, "SASL"); protocol != "" {
		quoted := strings.ReplaceAll(strconv.Quote(name), `\`, `\\`) // for JAAS, inside a properties file
		v.AddCodeBlock("Client settings", fmt.Sprintf("bootstrap.servers=%s\nsecurity.protocol=%s\nsasl.mechanism=SCRAM-SHA-512\n"+
			`sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=%s password="%s";`,
			addresses, protocol, quoted, password)).Half = true
	}
}

// roleBindings returns the ACLs of `kctl acl create --role`.
func roleBindings(user, roles, topics, group string) ([]acl.Binding, error) {
	if roles == "" || roles == noRole {
		return nil, nil
	}
	if strings.TrimSpace(topics) == "" {
		return nil, invalid("The %q role requires a topic. Enter * for all topics.", roles)
	}
	flags := map[string][]string{"allow": {"User:" + user}, "role": strings.Split(roles, " and "), "topic": {topics}}
	if group = strings.TrimSpace(group); group != "" || slices.Contains(flags["role"], "consumer") {
		flags["group"] = []string{cmp.Or(group, user)}
	}
	rules, err := aclrules.Parse(func(flag string) []string { return flags[flag] }, aclrules.BoolFlags{})
	if err != nil {
		return nil, err
	}
	return rules.Bindings()
}
