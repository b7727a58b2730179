package console

import (
	"cmp"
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

	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
	"github.com/karstlog/karst/security/scram"
)

const (
	// scramIterations is the default of Kafka's tools.
	scramIterations = 4096
	noRole          = "none yet"
	endsLogins      = "Ends the user's connections, console sessions and tokens on all brokers. "
)

func usersPage(v *visit) error {
	users, err := v.ops().Users(v.ctx)
	if err != nil {
		return httpErrorOf(err)
	}
	acls, err := v.ops().ACLs(v.ctx)
	open := errors.Is(err, kerr.SecurityDisabled)
	if !open {
		v.warnIfIncomplete(err)
	}
	v.action(addUserForm(open), v.stored(func() error { return addUser(v, users, acls) }))
	user, field := v.input("user"), page.Field{Name: "user", Label: "User"}
	v.action(passwordForm(field), v.stored(func() error {
		if v.input("password") == "" {
			return invalid("A password is needed.")
		}
		v.setSuccessMessage("%s has a new password.", user)
		return setPassword(v, user, v.input("password"))
	}))
	v.destructiveAction(deleteUserForm(field), "delete", direct(func() error {
		if len(users[user]) == 0 {
			return refuse(http.StatusNotFound, "There is no SCRAM user %q.", user)
		}
		v.setSuccessMessage("User %s was deleted. Its ACLs stay.", user)
		return revokeUser(v, private.RevokeRequest{Principal: "User:" + user, Delete: true})
	}))
	v.destructiveAction(page.Form{
		Title: "Revoke user", Fields: []page.Field{field},
		Help: endsLogins + "A valid password or certificate, or a new OAuth token, can log in again.",
	}, "revoke", direct(func() error {
		v.setSuccessMessage("The connections, sessions and tokens of %s have ended.", user)
		return revokeUser(v, private.RevokeRequest{Principal: "User:" + user})
	}))
	usersTable(v, users, func(name string) any {
		switch {
		case open:
			return "everything"
		case err != nil:
			return page.ID(-1)
		}
		return permissionsOf(acls, "User:"+name)
	})
	return nil
}

// usersTable has a row for each user, and in exports one for each credential.
func usersTable(v *visit, users map[string]ops.Credentials, rights func(name string) any) {
	var rows [][]any
	for _, name := range slices.Sorted(maps.Keys(users)) {
		mechanisms := slices.Sorted(maps.Keys(users[name]))
		if v.Format() == "" {
			rows = append(rows, []any{name, mechanisms, nil})
			continue
		}
		for _, m := range mechanisms {
			rows = append(rows, []any{name, m, users[name][m]})
		}
	}
	t := v.Table("SCRAM users", "User, Mechanism, Iterations", rows)
	t.Empty = "No user has a password in the cluster yet."
	t.Hide("Iterations")
	user := func(row []any) page.Field { return hiddenField("user", page.Text(row[0])) }
	t.Add("Own ACLs", func(row []any) any { return rights(page.Text(row[0])) })
	t.Add("Password", func(row []any) any { return v.rowFormCell("Change", passwordForm(user(row))) })
	t.Add("Delete", func(row []any) any {
		return v.rowFormCell("Delete", v.withConfirmationField(deleteUserForm(user(row)), "delete"))
	})
}

// permissionsOf sums up a principal's ACLs by resource.
func permissionsOf(acls ops.ACLs, principal string) any {
	operations := map[string][]string{}
	for b := range acls {
		if b.Principal != principal {
			continue
		}
		resource := strings.ToLower(b.Type.String()) + " " + b.Name
		if b.Pattern == acl.Prefixed {
			resource += "*"
		}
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
		Title: "Set password", Help: "It serves SCRAM-SHA-256, SCRAM-SHA-512 and PLAIN.",
		Fields: []page.Field{user, {Name: "password", Label: "New password", Type: "password"}},
	}
}

func deleteUserForm(user page.Field) page.Form {
	return page.Form{Title: "Delete user", Help: endsLogins + "The user's ACLs stay.", Fields: []page.Field{user}}
}

// addUserForm returns the form that creates a user. If the parameter open is true, every user may
// do everything, so the form offers no roles.
func addUserForm(open bool) page.Form {
	f := page.Form{Title: "Add user", Help: "The password is generated, and shown once.", Fields: []page.Field{
		{Name: "user", Label: "Name"},
	}}
	if !open {
		roles := []string{"producer", "consumer", "producer and consumer", noRole}
		f.Fields = append(f.Fields,
			page.Field{Name: "role", Label: "Permissions", Options: roles},
			page.Field{Name: "topic", Label: "Topic", Hint: "orders", Help: "orders* covers all that begin so."},
			page.Field{Name: "group", Label: "Group of a consumer", Hint: "the user's name", Help: "billing* works too."})
	}
	return f
}

// addUser creates a user. It responds with a page instead of a redirect, so that the password
// appears in no URL.
func addUser(v *visit, users map[string]ops.Credentials, acls ops.ACLs) error {
	name := strings.TrimSpace(v.input("user"))
	if name == "" {
		return invalid("A name is needed.")
	}
	if len(users[name]) > 0 {
		return refuse(http.StatusConflict, "User %s exists. Change its password in its row.", name)
	}
	bindings, err := roleBindings(name, v.input("role"), v.input("topic"), v.input("group"))
	if err != nil {
		return err
	}
	password := rand.Text()
	if err := setPassword(v, name, password); err != nil {
		return err
	}
	users[name] = ops.Credentials{}
	for _, m := range scram.Mechanisms {
		users[name][m] = scramIterations
	}
	v.Status = http.StatusCreated
	v.Lead(page.Good, fmt.Sprintf("User %s was added. Copy its password now: it is not shown again.", name))
	for i, err := range v.ops().CreateACLs(v.ctx, bindings) {
		if err != nil {
			v.Note(page.Bad, "It lacks some of its permissions. Add them under ACLs. "+httpErrorOf(err).Error())
			break
		}
		if acls != nil {
			acls[bindings[i]] = true
		}
	}
	showPassword(v, name, password)
	return nil
}

func showPassword(v *visit, name, password string) {
	shown := v.Code("Password", password)
	shown.Key, shown.Half = "password", true
	if protocol, addresses := findListener(v, "SASL"); protocol != "" {
		quoted := strings.ReplaceAll(strconv.Quote(name), `\`, `\\`) // for JAAS, inside a properties file
		v.Code("Client settings", fmt.Sprintf("bootstrap.servers=%s\nsecurity.protocol=%s\nsasl.mechanism=SCRAM-SHA-512\n"+
			`sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=%s password="%s";`,
			addresses, protocol, quoted, password)).Half = true
	}
}

// roleBindings returns the ACLs of kctl's roles. A name that ends in * is a prefix.
func roleBindings(user, roles, topic, group string) ([]acl.Binding, error) {
	if roles == "" || roles == noRole {
		return nil, nil
	}
	names := map[acl.ResourceType]string{acl.Topic: strings.TrimSpace(topic), acl.Group: strings.TrimSpace(group)}
	if names[acl.Topic] == "" {
		return nil, invalid("A %s needs a topic. Write * for all.", roles)
	}
	all := ops.ACLs{}
	for role := range strings.SplitSeq(roles, " and ") {
		if role != "producer" && role != "consumer" {
			return nil, invalid("%q is neither producer nor consumer.", role)
		}
		for kind, name := range names {
			b := acl.Binding{Type: kind, Name: cmp.Or(name, user), Pattern: acl.Literal, Permission: acl.Allow}
			if prefix, ok := strings.CutSuffix(name, "*"); ok && prefix != "" {
				b.Name, b.Pattern = prefix, acl.Prefixed
			}
			b.Principal, b.Host = "User:"+user, acl.Wildcard
			for _, b.Operation = range ops.Roles[role][kind] {
				all[b] = true
			}
		}
	}
	return all.Sorted(), nil
}

func setPassword(v *visit, user, password string) (err error) {
	ctx, cancel := v.outlastLogin()
	defer cancel()
	for _, m := range scram.Mechanisms {
		err = cmp.Or(err, v.ops().SetPassword(ctx, user, m, scramIterations, password))
	}
	return httpErrorOf(err)
}

func revokeUser(v *visit, q private.RevokeRequest) error {
	ctx, cancel := v.outlastLogin()
	defer cancel()
	r, err := v.ops().Revoke(ctx, q)
	if err == nil && !r.Complete() {
		return refuse(http.StatusGatewayTimeout, "The change is stored, but %s.", r.Remarks())
	}
	return err
}
