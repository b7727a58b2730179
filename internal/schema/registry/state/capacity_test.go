package state

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const testLimit = 64 << 10

// testRegistry is a registry whose topic is a slice.
type testRegistry struct {
	*State
	log   []Record
	names int // counts the subjects that fill has made
}

func (r *testRegistry) change(principal string, c Change) error {
	c.Principal = principal
	d, err := r.PlanChange(c)
	if err == nil {
		err = r.CheckSpace(c, d, testLimit)
	}
	if err == nil {
		r.log = append(r.log, d.Records...)
		r.Apply(d.Records...)
	}
	return err
}

func registration(subject string) Change {
	return Change{Kind: ChangeRegister, Subject: subject, Schema: Schema{Text: `"int"`}}
}

// fill repeats a change until it is rejected, and returns the number of successes.
func (r *testRegistry) fill(t *testing.T, principal string, change func(subject string) Change) int {
	t.Helper()
	for n := range 10_000 {
		r.names++
		if err := r.change(principal, change(fmt.Sprint("s", r.names))); err != nil {
			if AsError(err).Code != CodeTooLarge {
				t.Fatal(err)
			}
			return n
		}
	}
	t.Fatal("there is no limit")
	return 0
}

// compacted returns the state of a broker that reads only the last record of each key.
func (r *testRegistry) compacted() *testRegistry {
	other := &testRegistry{State: New(0), names: r.names}
	for i, record := range r.log {
		replaces := func(later Record) bool { return string(later.Key) == string(record.Key) }
		if !slices.ContainsFunc(r.log[i+1:], replaces) {
			other.log = append(other.log, record)
		}
	}
	other.Apply(other.log...)
	return other
}

func TestOnePrincipalCannotExhaustRegistryCapacity(t *testing.T) {
	for name, change := range map[string]func(string) Change{
		"versions": registration,
		"configs":  func(s string) Change { return Change{Kind: ChangeSetConfig, Subject: s, Config: Config{Level: "NONE"}} },
		"modes": func(s string) Change {
			return Change{Kind: ChangeSetMode, Subject: ":." + s + ":t", Mode: ModeReadOnly}
		},
	} {
		for _, greedy := range []string{"", "ann"} { // "" is unauthenticated, or stored by an earlier release
			r := &testRegistry{State: New(0)}
			r.fill(t, greedy, change)
			if stored := r.StoredBytes(); stored < testLimit || stored > testLimit+2*versionOverhead {
				t.Errorf("%s: %q alone stores %d bytes", name, greedy, stored)
			}
			r = r.compacted()
			if n := r.fill(t, greedy, change); n != 0 {
				t.Errorf("%s: %q adds %d after a restart", name, greedy, n)
			}
			for _, other := range []string{"bob", "eve"} {
				if n := r.fill(t, other, registration); n != 3 {
					t.Errorf("%s: %s registers %d beside %q", name, other, n, greedy)
				}
			}
			if err := r.change(greedy, Change{Kind: ChangeSetMode, Mode: ModeReadOnly}); err != nil {
				t.Errorf("%s: the mode of a full registry: %v", name, err)
			}
		}
	}
}

func TestSpaceStaysChargedUntilAPermanentDeletion(t *testing.T) {
	r := &testRegistry{State: New(0)}
	must := func(principal string, c Change) {
		t.Helper()
		if err := r.change(principal, c); err != nil {
			t.Fatal(err)
		}
	}
	must("ann", Change{Kind: ChangeSetConfig, Subject: "a", Config: Config{Level: "NONE"}})
	r.fill(t, "ann", registration)
	must("ann", Change{Kind: ChangeSetConfig, Subject: "a", Config: Config{Level: "BACKWARD_TRANSITIVE"}})
	must("bob", registration("b"))
	r.fill(t, "bob", registration)
	must("ann", Change{Kind: ChangeDeleteVersion, Subject: "b", Version: 1})
	if r = r.compacted(); r.fill(t, "bob", registration) != 0 {
		t.Error("a soft deletion by another user has freed space")
	}
	must("ann", Change{Kind: ChangeDeleteVersion, Subject: "b", Version: 1, Permanent: true})
	if n := r.fill(t, "bob", registration); n != 1 {
		t.Errorf("a permanent deletion has made room for %d", n)
	}
}

func TestContextCountIsLimited(t *testing.T) {
	r := &testRegistry{State: New(0)}
	inContext := func(name string) Change { return registration(":." + name + strings.Repeat("x", 4000) + ":t") }
	for i := 0; ; i++ {
		c := inContext(fmt.Sprint(i))
		if err := r.change("ann", c); err != nil {
			if !strings.Contains(err.Error(), "too many contexts") {
				t.Fatal(err)
			}
			break
		}
		r.Apply(r.tombstones(key{Type: keySchema, Subject: c.Subject, Version: 1})...)
		if i > 1000 {
			t.Fatal("there is no limit")
		}
	}
	if err := r.change("bob", inContext("b")); err != nil {
		t.Error(err)
	}
}

func TestLargestSubjectsOmitsUnauthorizedSubjects(t *testing.T) {
	r := &testRegistry{State: New(0)}
	for _, subject := range []string{"s", "secret-value", "longer", "longest"} {
		if err := r.change("ann", registration(subject)); err != nil {
			t.Fatal(err)
		}
	}
	got := UserView{State: r.State, Allowed: func(n Permission) bool { return n.Topic != "secret" }}.LargestSubjects(2)
	if len(got) != 2 || got[0].Subject != "longest" || got[1].Subject != "longer" {
		t.Errorf("%+v", got)
	}
}
