package applycmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/aclrules"
	"github.com/karstlog/karst/internal/security/acl"
)

type manifestUser struct {
	Name     exactString `yaml:"name"`
	Password yaml.Node   `yaml:"password,omitempty"`
}

func (r *manifestReader) addUser(u manifestUser) error {
	name := strings.TrimPrefix(string(u.Name), userPrefix)
	if name == "" {
		return errors.New("the name is missing")
	}
	if u.Password.IsZero() {
		if _, known := r.passwords[name]; !known {
			r.passwords[name] = ""
		}
		return nil
	}
	what := "the password of user " + name
	password, err := r.resolvePassword(u.Password)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	r.passwords[name] = password
	return r.define(what, password)
}

const userPrefix = "User:"

// resolvePassword returns the password that env:NAME or @FILE refers to. Errors never quote any
// other value, because it may be a literal password.
func (r *manifestReader) resolvePassword(n yaml.Node) (password string, err error) {
	reference, _ := oneText(n) // anything else is rejected below
	variable, isVariable := strings.CutPrefix(reference, "env:")
	file, isFile := strings.CutPrefix(reference, "@")
	switch {
	case isVariable:
		password = r.s.Getenv(variable)
		if strings.TrimRight(password, "\r\n") != password {
			r.s.WarnOnce("%s ends with a line break, which becomes part of the password", reference)
		}
	case isFile && filepath.IsAbs(file):
		password, err = r.s.ReadPassword(file)
	case isFile:
		password, err = r.s.ReadPassword(filepath.Join(filepath.Dir(r.file), file))
	default:
		return "", errors.New(`expected env:NAME or "@FILE"; a manifest must not contain the password itself`)
	}
	if err == nil && strings.TrimSpace(password) == "" {
		err = fmt.Errorf("%s is empty or not set", reference)
	}
	return password, err
}

func oneText(n yaml.Node) (string, bool) {
	if texts, _ := textsOf(n); len(texts) == 1 {
		return texts[0], true
	}
	return "", false
}

// manifestACL has the flags of `kctl acl create`. Each takes a value or a list.
type manifestACL struct {
	Allow      yaml.Node `yaml:"allow,omitempty"`
	Deny       yaml.Node `yaml:"deny,omitempty"`
	Principal  yaml.Node `yaml:"principal,omitempty"`
	Role       yaml.Node `yaml:"role,omitempty"`
	Op         yaml.Node `yaml:"op,omitempty"`
	Topic      yaml.Node `yaml:"topic,omitempty"`
	Group      yaml.Node `yaml:"group,omitempty"`
	TxnID      yaml.Node `yaml:"txn_id,omitempty"`
	Token      yaml.Node `yaml:"token,omitempty"`
	TokenOwner yaml.Node `yaml:"token_owner,omitempty"`
	Cluster    yaml.Node `yaml:"cluster,omitempty"`
	Host       yaml.Node `yaml:"host,omitempty"`
	Prefix     bool      `yaml:"prefix,omitempty"`
	Exact      bool      `yaml:"exact,omitempty"`
}

func (a *manifestACL) byFlag() map[string]*yaml.Node {
	return map[string]*yaml.Node{
		"allow": &a.Allow, "deny": &a.Deny, "principal": &a.Principal, "role": &a.Role, "op": &a.Op, "host": &a.Host,
		"topic": &a.Topic, "group": &a.Group, "txn-id": &a.TxnID, "token": &a.Token, "token-owner": &a.TokenOwner,
	}
}

// flagsAsFields replaces the flag names in an error message with the manifest's field names.
var flagsAsFields = strings.NewReplacer(" --", " ", "txn-id", "txn_id", "token-owner", "token_owner",
	"repeat the flag", "use a list with one item")

// bindings converts the entry to ACL bindings. It rejects an empty field, because a rule without a
// host or a resource can apply to all hosts or resources.
func (a *manifestACL) bindings() (all []acl.Binding, _ error) {
	given, fields := map[string][]string{}, a.byFlag()
	for _, flag := range slices.Sorted(maps.Keys(fields)) {
		given[flag], _ = textsOf(*fields[flag])
		if !fields[flag].IsZero() && (len(given[flag]) == 0 || slices.Contains(given[flag], "")) {
			return nil, fmt.Errorf("%s: expected a non-empty value or a list of non-empty values", flagsAsFields.Replace(flag))
		}
	}
	is := aclrules.BoolFlags{Prefix: a.Prefix, Exact: a.Exact}
	if !a.Cluster.IsZero() && (a.Cluster.Decode(&is.Cluster) != nil || !is.Cluster) {
		return nil, errors.New("cluster: set this field to true or omit it")
	}
	rules, err := aclrules.Parse(func(flag string) []string { return given[flag] }, is)
	if err == nil {
		all, err = rules.Bindings()
	}
	if err != nil {
		return nil, errors.New(flagsAsFields.Replace(err.Error()))
	}
	return all, nil
}

func (r *manifestReader) addACL(a manifestACL) error {
	all, err := a.bindings()
	for _, b := range all {
		r.acls[b] = true
	}
	return err
}

// aclEntry is the inverse of bindings, for sorted ACLs that differ only in their operations. It
// returns false if a manifest cannot express them, for example if they use a type that only a newer
// Kafka version has.
func aclEntry(same []acl.Binding) (manifestACL, bool) {
	var operations []string
	for _, b := range same {
		operations = append(operations, b.Operation.String())
	}
	for _, exact := range []bool{false, true} {
		a, b := manifestACL{Op: nodeOf(operations...), Exact: exact}, same[0]
		a.Allow, a.Prefix = nodeOf(b.Principal), b.Pattern == acl.Prefixed
		if b.Permission == acl.Deny {
			a.Allow, a.Deny = a.Deny, a.Allow
		}
		if b.Host != acl.Wildcard {
			a.Host = nodeOf(b.Host)
		}
		if b.Type == acl.Cluster {
			a.Cluster = nodeOf("true")
		}
		for flag, t := range aclrules.ResourceFlags {
			if t == b.Type {
				*a.byFlag()[flag] = nodeOf(b.Name)
			}
		}
		if back, _ := a.bindings(); slices.Equal(back, same) {
			return a, true
		}
	}
	return manifestACL{}, false
}

// manifestQuota has the flags and the limits of `kctl quota set`.
type manifestQuota struct {
	User            yaml.Node            `yaml:"user,omitempty"`
	DefaultUser     bool                 `yaml:"default_user,omitempty"`
	ClientID        yaml.Node            `yaml:"client_id,omitempty"`
	DefaultClientID bool                 `yaml:"default_client_id,omitempty"`
	IP              yaml.Node            `yaml:"ip,omitempty"`
	DefaultIP       bool                 `yaml:"default_ip,omitempty"`
	Set             map[string]yaml.Node `yaml:"set" required:"true"`
}

func (q *manifestQuota) fieldsOf(entityType string) (name *yaml.Node, isDefault *bool) {
	switch entityType {
	case "user":
		return &q.User, &q.DefaultUser
	case "ip":
		return &q.IP, &q.DefaultIP
	}
	return &q.ClientID, &q.DefaultClientID
}

func (q *manifestQuota) entity() (ops.QuotaEntity, error) {
	e := ops.QuotaEntity{}
	for _, t := range ops.QuotaEntityTypes {
		node, isDefault := q.fieldsOf(t)
		name, ok := oneText(*node)
		if t == "user" {
			name = strings.TrimPrefix(name, userPrefix)
		}
		switch {
		case node.IsZero() && *isDefault:
			e[t] = nil
		case node.IsZero():
		case *isDefault || !ok || name == "" && t != "client-id": // a client may have no id
			return nil, fmt.Errorf("specify either a single %s or default_%[1]s", strings.ReplaceAll(t, "-", "_"))
		default:
			e[t] = &name
		}
	}
	if len(e) == 0 {
		return nil, errors.New("missing user, client_id or ip (or default_user, default_client_id or default_ip)")
	}
	return e, nil
}

// entityKey returns a unique map key for a quota entity. It quotes the names, so that a name cannot
// be mistaken for the default entity or for two components.
func entityKey(e ops.QuotaEntity) string {
	quoted := maps.Clone(e)
	for t, name := range e {
		if name != nil {
			quoted[t] = new(strconv.Quote(*name))
		}
	}
	return quoted.String()
}

func (r *manifestReader) addQuota(q manifestQuota) error {
	e, err := q.entity()
	if err != nil {
		return err
	}
	id := entityKey(e)
	if r.quotas[id].Values == nil {
		r.quotas[id] = ops.Quota{Entity: e, Values: map[string]float64{}}
	}
	for _, name := range slices.Sorted(maps.Keys(q.Set)) {
		key, err := ops.QuotaKey(name)
		if err != nil {
			return err
		}
		value, _ := oneText(q.Set[name]) // an empty value is rejected below
		limit, err := ops.ParseQuota(key, value)
		if err = cmp.Or(err, r.define(key+" of "+id, formatLimit(limit))); err != nil {
			return err
		}
		r.quotas[id].Values[key] = limit
	}
	return nil
}

// quotaEntry is the reverse of addQuota. It returns false if a manifest cannot express the quota.
func quotaEntry(of ops.Quota) (manifestQuota, bool) {
	q := manifestQuota{Set: map[string]yaml.Node{}}
	for t, name := range of.Entity {
		node, isDefault := q.fieldsOf(t)
		switch {
		case name == nil:
			*isDefault = true
		case t == "user":
			*node = nodeOf(escapeUserName(*name))
		default:
			*node = nodeOf(*name)
		}
	}
	for key, limit := range of.Values {
		q.Set[key] = nodeOf(formatLimit(limit))
	}
	back := manifestReader{quotas: map[string]ops.Quota{}, definitions: map[string]definition{}}
	return q, back.addQuota(q) == nil && maps.Equal(back.quotas[entityKey(of.Entity)].Values, of.Values)
}

func formatLimit(limit float64) string { return strconv.FormatFloat(limit, 'f', -1, 64) }

// escapeUserName adds the prefix "User:" to a name that already begins with it, because reading a
// manifest strips that prefix once.
func escapeUserName(name string) string {
	if strings.HasPrefix(name, userPrefix) {
		return userPrefix + name
	}
	return name
}
