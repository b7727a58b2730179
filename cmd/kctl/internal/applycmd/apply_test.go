package applycmd

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/security/acl"
)

func TestManifestListBecomesCommaSeparatedValue(t *testing.T) {
	const text = "topics: [{name: t, configs: {cleanup.policy: [compact, delete]}}]\n---\ntopics: [{name: u}]"
	s, _, _ := clitest.NewSession(text, nil)
	m, err := readManifests(s, "-")
	if err != nil || len(m.topics) != 2 || m.settings[ops.TopicResource("t")]["cleanup.policy"] != "compact,delete" {
		t.Errorf("%+v, %v", m, err)
	}
}

func TestInvalidManifestsAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"topics: [{name: t}, {name: t}]":                     "must be unique",
		"topics: [{name: t, partitions: -1}]":                "at least 1",
		"topics: [{name: t, partitons: 3}]":                  "partitons",
		"topics: [{name: t, configs: {retention.ms: null}}]": "expected a value",
		"topics: [{name: t, configs: {retention.ms: 6M}}]":   "180d",

		"users: [{name: a, password: hunter2}]":           "must not contain the password",
		"users: [{name: a, password: }]":                  "expected env:NAME",
		"users: [{name: a, password: 'env:UNSET'}]":       "empty or not set",
		"users: [{name: a, password: '@/dev/null'}]":      "empty or not set",
		"users: [{name: a, password: '@absent'}]":         "no such file",
		"users: [{name: a, password: @a.pw}]":             "in quotes",
		"acls: [{allow: a, role: admin, topic: }]":        "topic: expected a non-empty value",
		"acls: [{allow: a, role: admin, host: []}]":       "host: expected a non-empty value",
		"acls: [{allow: a, role: admin, cluster: false}]": "to true or omit",
		"acls: [{allow: a, topic: t}]":                    "entry 1 of acls: missing op or role",
		"quotas: [{user: , client_id: c, set: {}}]":       "either a single user",
		"quotas: [{user: a, set: {produce: }}]":           "greater than 0",
		"quotas: [{user: a}]":                             "set is missing",
	} {
		s, _, _ := clitest.NewSession(text, nil)
		_, err := readManifests(s, "-")
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

func TestAPasswordKeepsItsLineBreakWithAWarning(t *testing.T) {
	for password, warns := range map[string]bool{"hush\n": true, "hush\r": true, "hush": false} {
		s, _, stderr := clitest.NewSession(`users: [{name: app, password: "env:P"}]`, map[string]string{"P": password})
		w, err := readManifests(s, "-")
		if err != nil || w.passwords["app"] != password || strings.Contains(stderr.String(), "line break") != warns {
			t.Errorf("%q: %+v, %v, %s", password, w, err, stderr)
		}
	}
}

func mustRead(t *testing.T, content string) *desiredState {
	t.Helper()
	s, _, _ := clitest.NewSession(content, nil)
	w, err := readManifests(s, "-")
	if err != nil {
		t.Fatalf("%v in\n%s", err, content)
	}
	return w
}

func TestManifestDirectoriesAreMergedAndConflictsReported(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, content := range map[string]string{
		"all/a.yaml":      "topics: [{name: t, configs: {retention.ms: 1d}}]\nquotas: [{user: u, set: {produce: 1}}]",
		"all/team/b.JSON": `{"users": [{"name": "u", "password": "@u.pw"}]}`,
		"all/team/u.pw":   "secret\r\n",
		"all/.kctl.yaml":  "current: prod",
		"topic":           "topics: [{name: t}]",
		"setting":         "configs: [{resource: topic t, set: {retention.ms: 2d}}]",
		"quota":           "quotas: [{user: 'User:u', set: {producer_byte_rate: 2}}]",
		"user":            "users: [{name: u, password: '@topic'}]",
	} {
		if os.MkdirAll(filepath.Dir(name), 0o700) != nil || os.WriteFile(name, []byte(content), 0o600) != nil {
			t.Fatal("cannot write", name)
		}
	}
	s, _, _ := clitest.NewSession("", nil)
	if w, err := readManifests(s, "all", "./all/a.yaml"); err != nil || len(w.topics) != 1 || w.passwords["u"] != "secret" {
		t.Errorf("%+v, %v", w, err)
	}
	for file, want := range map[string]string{
		"topic": "a.yaml", "setting": "a.yaml", "quota": "a.yaml", "user": "b.JSON", t.TempDir(): "contains no .yaml",
	} {
		_, err := readManifests(s, "all", file)
		if err == nil || !strings.HasPrefix(err.Error(), file) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", file, err, want)
		}
	}
}

func TestUnusualNamesRoundTripThroughExport(t *testing.T) {
	for _, name := range []string{
		"plain", "null", "~", "no", "010", "1e3", "2020-01-01", "*", "a*", "a,b", "CN=a, O=b", "a: b", " a ", "\n a\n",
		"\ta\n", "#a", "<<", "<default>", "User:a", "-1", "é\u2028\x1b", "\xff", "a,User:b",
	} {
		m := manifest{
			Users:   []manifestUser{{Name: exactString(escapeUserName(name))}},
			Configs: []manifestConfig{{Resource: exactString("group " + name)}},
		}
		acls := ops.ACLs{}
		for _, kind := range []acl.ResourceType{acl.Topic, acl.Group, acl.User} {
			for how, host := range map[acl.PatternType]string{acl.Literal: "*", acl.Prefixed: name} {
				b := acl.Binding{
					Type: kind, Name: name, Pattern: how, Principal: "User:" + name, Host: host,
					Operation: acl.Read, Permission: acl.Deny,
				}
				entry, _ := aclEntry([]acl.Binding{b})
				m.ACLs, acls[b] = append(m.ACLs, entry), true
			}
		}
		q := ops.Quota{
			Entity: ops.QuotaEntity{"user": &name, "client-id": nil},
			Values: map[string]float64{"producer_byte_rate": 1<<40 + 1, "request_percentage": 1.0 / 3},
		}
		entry, _ := quotaEntry(q)
		m.Quotas = append(m.Quotas, entry)
		content := new(strings.Builder)
		if err := output.EncodeYAML(content, m); err != nil {
			t.Fatal(err)
		}
		w := mustRead(t, content.String())
		if _, user := w.passwords[name]; !user || w.resources[0].Name != name || !maps.Equal(w.acls, acls) ||
			!maps.Equal(w.quotas[entityKey(q.Entity)].Values, q.Values) {
			t.Errorf("%q came back as %+v from\n%s", name, w, content)
		}
	}
}

func TestPruneAffectsOnlyPrincipalsInManifest(t *testing.T) {
	have := mustRead(t, "acls: [{allow: [a, b, c, '*', 'Group:a'], op: read, topic: t}]").acls
	w := mustRead(t, "{users: [{name: b}], acls: [{allow: a, op: read, topic: u}], quotas: [{user: c, set: {}}]}")
	want := mustRead(t, "acls: [{allow: [a, b], op: read, topic: t}]").acls.Sorted()
	if got := w.compareACLs(have).Remove; !slices.Equal(got, want) {
		t.Errorf("removes %v", got)
	}
}

// The test replaces every subset of four rules with every other subset, and checks the access
// decision after each single ACL change.
func TestACLReplacementNeverGrantsOrDeniesAccessTemporarily(t *testing.T) {
	rules := mustRead(t, "acls: [{allow: a, deny: a, op: read, topic: [t, t*]}]").acls.Sorted()
	subset := func(bits int) ops.ACLs {
		set := ops.ACLs{}
		for i, b := range rules {
			if bits>>i&1 == 1 {
				set[b] = true
			}
		}
		return set
	}
	allows := func(set ops.ACLs) bool {
		q := acl.Request{Principal: "User:a", Operation: acl.Read, Type: acl.Topic, Name: "t"}
		return new(acl.Policy).Decide(new(acl.Set).With(set.Sorted()...), q).Allowed
	}
	for bits := range 256 {
		before, now := subset(bits), subset(bits)
		w := desiredState{acls: subset(bits >> 4), passwords: map[string]string{"a": ""}}
		for _, s := range w.compareACLs(before).Steps() {
			for _, b := range s.Bindings {
				now[b] = true
				if !s.Create {
					delete(now, b)
				}
				if allows(now) != allows(before) && allows(now) != allows(w.acls) {
					t.Fatalf("from %v to %v by way of %v", before, w.acls, now)
				}
			}
		}
		if !maps.Equal(now, w.acls) {
			t.Fatalf("ends with %v, want %v", now, w.acls)
		}
	}
}

func TestRejectedACLStopsRemainingAccessChanges(t *testing.T) {
	ending := func(err error) ops.Change { return ops.Change{Apply: func(context.Context) error { return err }} }
	p := plan{stages: []*stage{
		{Change: ending(os.ErrInvalid)},
		{Change: ending(nil), access: true},
		{Change: ending(os.ErrInvalid), access: true},
		{Change: ending(nil), access: true},
	}}
	if err := p.run(t.Context(), ops.ChangeRunner{}); err == nil || p.stages[1].status != ops.ChangeDone || p.stages[3].status != "" {
		t.Errorf("%v; before the refusal %q, after it %q", err, p.stages[1].status, p.stages[3].status)
	}
}
