package acl

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// on builds a binding for User:a on topics. A name that ends with "-" is a prefix.
func on(p Permission, op Operation, name string) Binding {
	b := Binding{Type: Topic, Name: name, Pattern: Literal, Principal: "User:a", Host: Wildcard, Operation: op, Permission: p}
	if strings.HasSuffix(name, "-") {
		b.Pattern = Prefixed
	}
	return b
}

func (b Binding) by(principal, host string) Binding {
	b.Principal, b.Host = principal, host
	return b
}

func setOf(bindings ...Binding) *Set { return (*Set)(nil).With(bindings...) }

func request(op Operation, name string) Request {
	return Request{Principal: "User:a", Host: netip.MustParseAddr("10.0.0.7"), Operation: op, Type: Topic, Name: name}
}

// A Deny wins over every Allow; only an Allow implies Describe.
func TestDecisionsFollowKafkaRules(t *testing.T) {
	write, starPrefix := on(Allow, Write, "app-x"), on(Allow, Write, "*")
	starPrefix.Pattern = Prefixed
	for name, c := range map[string]struct {
		set  *Set
		want []Operation // of User:a on app-x
	}{
		"no ACL":                 {nil, nil},
		"Write implies Describe": {setOf(write), []Operation{Write, Describe}},
		"prefix":                 {setOf(on(Allow, Read, "app-")), []Operation{Read, Describe}},
		"wildcard":               {setOf(on(Allow, AlterConfigs, "*")), []Operation{DescribeConfigs, AlterConfigs}},
		"Create implies nothing": {setOf(on(Allow, Create, "*")), []Operation{Create}},
		"other names":            {setOf(on(Allow, All, "app"), on(Allow, All, "app-x-"), starPrefix), nil},
		"Deny implies nothing":   {setOf(write, on(Deny, Write, "app-")), []Operation{Describe}},
		"Deny of Describe":       {setOf(write, on(Deny, Describe, "app-x")), []Operation{Write}},
		"Deny for everyone":      {setOf(write, on(Deny, All, "*").by(WildcardPrincipal, "10.0.0.0/8")), nil},
		"other principals":       {setOf(write.by("User:a*", "*"), write.by("Group:a", "*"), write.by("User:A", "*")), nil},
		"address":                {setOf(write.by(WildcardPrincipal, "10.0.0.7")), []Operation{Write, Describe}},
		"network with host bits": {setOf(write.by(WildcardPrincipal, "10.0.0.5/24")), []Operation{Write, Describe}},
		"other hosts": {setOf(write.by(WildcardPrincipal, "10.0.0.*"), write.by(WildcardPrincipal, "10.0.0.8"),
			write.by(WildcardPrincipal, "::/0")), nil},
	} {
		for op := Read; op <= TwoPhaseCommit; op++ {
			if d := new(Policy).Decide(c.set, request(op, "app-x")); d.Allowed != slices.Contains(c.want, op) {
				t.Errorf("%s: %s allowed %t by %s", name, op, d.Allowed, d.Rule())
			}
			if !(&Policy{SuperUsers: []string{"User:a"}}).Decide(c.set, request(op, "app-x")).Allowed {
				t.Errorf("%s: %s is denied to a super user", name, op)
			}
		}
	}
}

func TestIPv6HostMatchesInEverySpelling(t *testing.T) {
	q := request(Read, "t")
	q.Host = netip.MustParseAddr("fe80::1%eth0")
	for _, host := range []string{"fe80:0:0:0:0:0:0:1", "FE80::1", "fe80::/10"} {
		if !new(Policy).Decide(setOf(on(Allow, Read, "t").by(WildcardPrincipal, host)), q).Allowed {
			t.Errorf("%s does not match", host)
		}
	}
}

func TestAllowsAny(t *testing.T) {
	for set, want := range map[*Set]bool{
		nil:                         false,
		setOf(on(Allow, Read, "t")): false,
		setOf(on(Allow, Write, "t"), on(Deny, Write, "s")):     true,
		setOf(on(Allow, Write, "a-t"), on(Deny, Write, "a-")):  false,
		setOf(on(Allow, Write, "a-"), on(Deny, Write, "a-b-")): true,
		setOf(on(Allow, Write, "a-"), on(Deny, All, "*")):      false,
		setOf(on(Allow, All, "*"), on(Deny, Write, "a-")):      true,
	} {
		if new(Policy).AllowsAnyResource(set, request(Write, "")) != want {
			t.Errorf("%v: want %t", slices.Collect(set.All()), want)
		}
	}
}

func TestDecideAllNames(t *testing.T) {
	for i, c := range []struct {
		set           *Set
		ifNoACL, want bool
	}{
		{nil, false, false},
		{nil, true, true},
		{setOf(on(Allow, Describe, "a-")), false, false},
		{setOf(on(Allow, Describe, "a-").by("User:b", Wildcard)), true, false},
		{setOf(on(Allow, All, "*"), on(Deny, Write, "t")), false, true},
		{setOf(on(Allow, All, "*"), on(Deny, Describe, "t")), false, false},
		{setOf(on(Allow, All, "*"), on(Deny, Describe, "a-"), on(Allow, Read, "b-")), false, false},
	} {
		q := request(Describe, "")
		q.AllNames = true
		if got := (&Policy{AllowIfNoACL: c.ifNoACL}).Decide(c.set, q).Allowed; got != c.want {
			t.Errorf("case %d: allowed is %t", i, got)
		}
	}
}

func TestCheckRejectsInvalidBindings(t *testing.T) {
	good := on(Allow, Read, "t")
	for _, b := range []Binding{
		{},
		on(Allow, Read, ""), on(Allow, AnyOperation, "t"), on(AnyPermission, Read, "t"), on(Allow, Read, strings.Repeat("t", 1<<15)),
		good.by("a", "*"), good.by("User:a", ""), good.by("User:a", "10.0.0.0/99"), good.by("User:a", "::ffff:10.0.0.0/104"),
	} {
		if err := b.Check(); !errors.Is(err, ErrInvalid) {
			t.Errorf("%.80s: %v", b, err)
		}
	}
	if err := good.by("User:", "notanip").Check(); err != nil {
		t.Error(err)
	}
}

func TestFilterPatterns(t *testing.T) {
	s := setOf(on(Allow, Read, "app-x"), on(Allow, Read, "app-"), on(Allow, Read, "*"), on(Allow, Read, "b"), on(Allow, All, "app-x"))
	for pattern, want := range map[PatternType]int{Match: 3, AnyPattern: 1, Literal: 1, Prefixed: 0, 99: 0} {
		f := Filter{Type: Topic, Name: new("app-x"), Pattern: pattern, Operation: Read, Permission: AnyPermission}
		if got := slices.Collect(s.Find(f)); len(got) != want {
			t.Errorf("%s finds %v", pattern, got)
		}
	}
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// TestSetMatchesALinearScan compares the index with a scan of all bindings, after each random change.
func TestSetMatchesALinearScan(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	names := []string{"a", "ab", "abc", "b", "*"}
	var s *Set
	var list []Binding
	for range 5000 {
		before, had := s, slices.Collect(s.All())
		if i := r.IntN(20); i < len(list) {
			s = s.Without(list[i], list[i])
			list = slices.Delete(list, i, i+1)
		} else {
			b := Binding{
				pick(r, Topic, Group), pick(r, names...), pick(r, Literal, Prefixed), pick(r, "User:a", "User:b", WildcardPrincipal),
				pick(r, "*", "10.0.0.7", "10.0.0.8"), pick(r, All, Read, Write), pick(r, Allow, Allow, Deny),
			}
			s = s.With(b)
			if !slices.Contains(list, b) {
				list = append(list, b)
			}
		}
		if s.Len() != len(list) || len(slices.Collect(s.All())) != len(list) || !slices.Equal(had, slices.Collect(before.All())) {
			t.Fatalf("the set differs from %v, or its predecessor changed", list)
		}
		p, q := Policy{AllowIfNoACL: pick(r, true, false)}, request(Read, pick(r, names...))
		covered, found := false, map[Permission]bool{}
		for _, b := range list {
			if b.Type == Topic && b.MatchesResourceName(q.Name) {
				covered = true
				found[b.Permission] = found[b.Permission] || b.Principal != "User:b" && b.Host != "10.0.0.8" && b.Operation != Write
			}
		}
		if want := found[Allow] && !found[Deny] || !covered && p.AllowIfNoACL; p.Decide(s, q).Allowed != want {
			t.Fatalf("%v on %v: want %t", q, list, want)
		}
	}
}

func TestDecideDoesNotAllocate(t *testing.T) {
	s := setOf(on(Allow, Write, "app-"), on(Deny, Read, "*"))
	for i := range 100 {
		s = s.With(on(Allow, Read, fmt.Sprint("app-", i, "-")))
	}
	p, q := &Policy{SuperUsers: []string{"User:root"}}, request(Write, "app-7-"+strings.Repeat("x", 200))
	if n := testing.AllocsPerRun(100, func() { p.Decide(s, q) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestACLsForUserGroups(t *testing.T) {
	allow, deny := on(Allow, Read, "app-"), on(Deny, All, "app-x")
	staff, contractors := allow.by("Group:staff", "*"), deny.by("Group:contractors", "*")
	for name, c := range map[string]struct {
		set     *Set
		groups  string
		allowed bool
		decided string
	}{
		"a member":              {setOf(staff, contractors), "Group:other Group:staff", true, "Group:staff"},
		"no member":             {setOf(staff), "Group:Staff Group:staff-2", false, ""},
		"one group's Deny":      {setOf(staff, contractors), "Group:staff Group:contractors", false, "Group:contractors"},
		"against an own Allow":  {setOf(on(Allow, All, "app-x"), contractors), "Group:contractors", false, "Group:contractors"},
		"an own Deny":           {setOf(staff, deny), "Group:staff", false, ""},
		"another host":          {setOf(staff, deny.by("Group:staff", "10.0.0.8")), "Group:staff", true, "Group:staff"},
		"any group":             {setOf(allow, deny.by("Group:*", "*")), "Group:staff", false, "Group:*"},
		"any group, and has no": {setOf(allow, deny.by("Group:*", "*")), "", true, ""},
	} {
		q := request(Read, "app-x")
		q.Groups = strings.Fields(c.groups)
		if d := new(Policy).Decide(c.set, q); d.Allowed != c.allowed || d.GroupPrincipal() != c.decided {
			t.Errorf("%s: allowed %t by %s", name, d.Allowed, d.Rule())
		}
	}
}
