package mirror

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
)

// accessSite is a cluster that mirrors the other site. Its methods are about the mirror m.
type accessSite struct {
	*accessFixture
	id    string
	other *accessSite
}

func newAccessSites(t *testing.T) (a, b *accessSite) {
	a = &accessSite{accessFixture: &accessFixture{t: t, im: metadata.EmptyImage(), name: "m"}, id: "a"}
	b = &accessSite{accessFixture: &accessFixture{t: t, im: metadata.EmptyImage(), name: "m"}, id: "b", other: a}
	a.other = b
	return a, b
}

func (s *accessSite) createMirror(adopts bool) {
	s.deleteMirror()
	topic := metadata.MirrorTopic{Name: s.name + "-of-" + s.other.id}
	if adopts {
		topic.Adopted.Millis = 1
	}
	s.apply(metadata.AlterMirror{
		Name: s.name, Header: &metadata.MirrorHeader{SourceID: s.other.id}, Put: []metadata.MirrorTopic{topic},
		KeepOrigins: true,
	})
}

func (s *accessSite) endMirror() {
	m := s.mirror()
	c := EditTopics(s.im, m, slices.Collect(m.Topics()), func(mt *metadata.MirrorTopic) { mt.State = metadata.MirrorStateStopped })
	s.apply(withState(c, m, metadata.MirrorStateStopped))
}

func (s *accessSite) deleteMirror() {
	if s.mirror() == nil {
		return
	}
	a, err := TopicSelection{Image: s.im, Mirror: s.mirror(), WholeMirror: true}.Delete()
	if err != nil {
		s.t.Fatal(err)
	}
	s.apply(a.Change)
}

func (s *accessSite) rules() (all []metadata.SecurityRecord) {
	for b := range s.im.Security().ACLs.All() {
		all = append(all, metadata.ACL(b))
	}
	for q := range s.im.Security().Quotas.All() {
		all = append(all, q)
	}
	return all
}

// read returns what a mirror reads at the other site. Each call of between stands for the time
// between two of its requests.
func (s *accessSite) read(between func()) (source SourceAccess) {
	origins, err := ReadRulesWithOrigins(func() (Origins, error) { return OriginsOf(s.other.im, s.id), nil }, func() {
		between()
		source = sourceWith(s.other.rules()...)
		between()
	})
	if err != nil {
		s.t.Fatal(err)
	}
	source.Origins = origins
	return source
}

func (s *accessSite) follow(source SourceAccess) AccessPlan {
	p := PlanAccess(source, AccessScopeOf(s.im, s.mirror()), s.mirror(), s.im.Security())
	if !p.Command.IsEmpty() {
		s.apply(p.Command)
	}
	return p
}

func (s *accessSite) poll() AccessPlan { return s.follow(s.read(func() {})) }

func (s *accessSite) has(r metadata.SecurityRecord) bool { return hasRule(s.im.Security(), r) }

func (s *accessSite) grant(r ...metadata.SecurityRecord) { s.apply(metadata.AlterSecurity{Put: r}) }

func (s *accessSite) revoke(r ...metadata.SecurityRecord) { s.apply(metadata.AlterSecurity{Delete: r}) }

func (s *accessSite) toggle(r metadata.SecurityRecord) {
	if s.has(r) {
		s.revoke(r)
	} else {
		s.grant(r)
	}
}

func (s *accessSite) want(rules ...metadata.SecurityRecord) {
	s.t.Helper()
	if got := s.rules(); !slices.Equal(got, rules) {
		s.t.Fatalf("site %s has %v, want %v", s.id, got, rules)
	}
}

var someRules = []metadata.SecurityRecord{
	mayRead("a", "t"), mayRead("b", "t"), mayRead("c", "*"), mayNotRead("d", "t"),
	readRule(acl.Allow, "a", acl.Group, "g"), rateOf("a", 1), rateOf("b", 2),
}

// failoverModel models an active site and its standby. The standby must have exactly the active
// site's rules, except for those that it changed itself before it was lost, which its mirror must
// report.
type failoverModel struct {
	*testing.T
	random        *rand.Rand
	live, standby *accessSite
	// grantedLate and revokedLate are the standby's changes that never reached the active site.
	grantedLate, revokedLate map[metadata.SecurityRecord]bool
}

func (w *failoverModel) changeRules() {
	for range w.random.IntN(4) {
		w.live.toggle(someRules[w.random.IntN(len(someRules))])
	}
}

func (w *failoverModel) pollAndCheck() {
	notes, before := strings.Join(w.standby.poll().Skipped, "\n"), w.live.rules()
	for _, r := range someRules {
		if w.live.has(r) {
			delete(w.grantedLate, r)
		} else {
			delete(w.revokedLate, r)
		}
		differs := w.grantedLate[r] || w.revokedLate[r]
		if (w.standby.has(r) != w.live.has(r)) != differs || strings.Contains(notes, describeRule(r)) != differs {
			w.Fatalf("%s: the live site has %v, the standby %v; the notes are %q", describeRule(r), before,
				w.standby.rules(), notes)
		}
	}
	w.standby.revoke(slices.Collect(maps.Keys(w.grantedLate))...) // the operator has read the list
	clear(w.grantedLate)
	if again := w.standby.poll(); !again.Command.IsEmpty() {
		w.Fatalf("a second poll changes %+v", again.Command)
	}
}

func (w *failoverModel) switchSites() {
	if w.random.IntN(2) == 0 { // the active site is lost with changes that were not copied
		w.changeRules()
	}
	// A rule that the lost site had once copied from the other one follows that site again.
	copied := OriginsOf(w.live.im, w.standby.id).Rules
	w.revokedLate = map[metadata.SecurityRecord]bool{}
	for _, r := range someRules {
		w.revokedLate[r] = w.standby.has(r) && !w.live.has(r)
		w.grantedLate[r] = w.live.has(r) && !w.standby.has(r) && !slices.Contains(copied, OriginRule{SecurityRecord: r})
	}
	maps.DeleteFunc(w.grantedLate, func(_ metadata.SecurityRecord, late bool) bool { return !late })
	w.standby.endMirror()
	w.live, w.standby = w.standby, w.live
	w.changeRules()
	if w.random.IntN(2) == 0 {
		w.live.deleteMirror()
	}
	w.standby.createMirror(true)
	w.changeRules()
	if w.random.IntN(2) == 0 { // the source does not list its rules at first
		w.standby.follow(SourceAccess{Origins: OriginsOf(w.live.im, w.standby.id)})
	}
}

func TestRevocationsSurviveRepeatedFailovers(t *testing.T) {
	for seed := range uint64(150) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := failoverModel{T: t, random: rand.New(rand.NewPCG(seed, 0)), grantedLate: map[metadata.SecurityRecord]bool{}}
			w.live, w.standby = newAccessSites(t)
			w.standby.createMirror(false)
			for range 5 {
				for range 1 + w.random.IntN(3) {
					w.changeRules()
					w.pollAndCheck()
				}
				w.switchSites()
			}
		})
	}
}

// Each rule is granted and revoked at one site, while both mirrors poll at any moment.
func TestActiveActiveSitesDoNotCopyRulesBack(t *testing.T) {
	for seed := range uint64(200) {
		random, granted := rand.New(rand.NewPCG(seed, 0)), map[metadata.SecurityRecord]bool{}
		east, west := newAccessSites(t)
		sites := []*accessSite{east, west}
		east.createMirror(false)
		west.createMirror(false)
		change := func() {
			i := random.IntN(len(someRules))
			sites[i%2].toggle(someRules[i])
			granted[someRules[i]] = !granted[someRules[i]]
		}
		for range 40 {
			change()
			s, pollsLeft := sites[random.IntN(2)], random.IntN(maxOriginsTries)
			s.follow(s.read(func() {
				if pollsLeft > 0 && random.IntN(4) > 0 {
					pollsLeft--
					s.other.poll()
				}
				change()
			}))
		}
		east.poll()
		west.poll()
		for _, r := range someRules {
			if east.has(r) != granted[r] || west.has(r) != granted[r] {
				t.Fatalf("seed %d: %s is granted: %v; east has %v, and west %v", seed, describeRule(r), granted[r],
					east.rules(), west.rules())
			}
		}
	}
}

func TestActiveActiveFailoverDoesNotRestoreRevokedRules(t *testing.T) {
	east, west := newAccessSites(t)
	revokedEast, revokedWest, movedWest := mayRead("a", "t"), mayRead("b", "t"), mayRead("c", "t")
	east.createMirror(false)
	west.createMirror(false)
	east.grant(revokedEast, revokedWest, movedWest)
	west.poll()
	east.poll()
	east.revoke(movedWest)
	west.poll()
	west.grant(movedWest)
	east.poll()
	east.want(revokedEast, revokedWest, movedWest)

	east.revoke(revokedEast)
	west.endMirror()
	west.revoke(revokedWest)
	for range 2 {
		wantSentences(t, east.poll().Skipped, "is not copied back")
		east.want(movedWest)
	}
}

func TestRuleManagedByBothSitesMirrorsCanBeRevoked(t *testing.T) {
	east, west := newAccessSites(t)
	for _, s := range []*accessSite{east, west} {
		s.createMirror(false)
		c, head := s.mirror().NewAlterCommand(), s.mirror().MirrorHeader
		head.Managed, c.Header = someRules[:1], &head
		s.apply(c)
		s.grant(someRules[0])
	}
	east.poll()
	east.want(someRules[0])
	east.revoke(someRules[0])
	east.poll()
	west.poll()
	east.want()
	west.want()
}

func TestQuotaValuesFollowTheActiveSite(t *testing.T) {
	main, standby := newAccessSites(t)
	main.grant(rateOf("a", 1))
	standby.createMirror(false)
	standby.poll()
	for value := range 4 {
		standby.endMirror()
		standby.grant(rateOf("a", float64(10+value)))
		main, standby = standby, main
		standby.createMirror(true)
		wantSentences(t, standby.poll().Skipped)
		standby.want(rateOf("a", float64(10+value)))
	}
}

func TestWithheldRuleIsMirroredAgainOnceCreatedLocally(t *testing.T) {
	main, standby := newAccessSites(t)
	allow, deny, limited := mayRead("a", "t"), mayNotRead("b", "t"), mayRead("b", "*")
	main.grant(allow, deny, limited)
	standby.createMirror(false)
	standby.poll()
	standby.endMirror()
	main.revoke(allow, deny)
	main.createMirror(true)
	wantSentences(t, main.poll().Skipped, "is not copied back", "is copied anyway")
	main.grant(allow)
	wantSentences(t, main.poll().Skipped)
	standby.revoke(allow)
	main.poll()
	main.want(limited, deny)
}

func TestNewMirrorInheritsRulesExceptThoseOfMigratedTopics(t *testing.T) {
	old, here := newAccessSites(t)
	old.grant(mayRead("a", "moved"), mayRead("a", "t"))
	here.createMirror(false)
	here.poll()
	here.endMirror()
	here.createMirror(false)
	scope := AccessScopeOf(here.im, here.mirror())
	scope.LocalTopics = []string{"moved"}
	p := PlanAccess(sourceWith(), scope, here.mirror(), here.im.Security())
	wantSentences(t, p.Effects, `Topic:LITERAL:t" is removed from this cluster`)
	here.apply(p.Command)
	here.want(mayRead("a", "moved"))
}

func TestRevocationAfterActiveActiveFailbackAppliesToBothSites(t *testing.T) {
	east, west := newAccessSites(t)
	ofEast, ofWest, ofFailover := mayRead("a", "t"), mayRead("b", "t"), mayRead("c", "t")
	deniedByEast, deniedByWest := mayNotRead("d", "t"), mayNotRead("e", "t")
	pollBoth := func() {
		for range 2 {
			east.poll()
			west.poll()
		}
	}
	east.createMirror(false)
	west.createMirror(false)
	west.grant(deniedByWest)
	for range 2 {
		east.grant(ofEast, deniedByEast, rateOf("a", 1))
		west.grant(ofWest)
		pollBoth()
		west.endMirror()
		west.grant(ofFailover)
		pollBoth()
		west.createMirror(true)
		pollBoth()
		west.want(east.rules()...)

		east.revoke(ofEast, ofFailover, deniedByEast, deniedByWest, rateOf("a", 1))
		west.revoke(ofWest)
		pollBoth()
		east.want(deniedByWest) // only the site that made a Deny can remove it
		west.want(deniedByWest)
	}
}

func TestFailbackReportsWideACLWhoseNarrowedCopyWasRevoked(t *testing.T) {
	r := newAccessFixture(t, mayRead("a", "*"), mayRead("b", "*"))
	r.set(TopicsInclude, "t")
	r.scope = AccessScope{Topics: []string{"t"}, Adopted: true, AdoptACLs: true}
	source := sourceWith(mayRead("b", "t"))
	source.Origins = Origins{Known: true, Rules: []OriginRule{{SecurityRecord: mayRead("a", "t")}, {SecurityRecord: mayRead("b", "t")}}}
	wantSentences(t, r.plan(source).Skipped, `still applies to "t"`, "exists only in this cluster")
}

func TestACLThatRemainsInEffectIsNotReportedAsSkipped(t *testing.T) {
	r, later := newAccessFixture(t), mayRead("a", "shop.later")
	r.set(TopicsInclude, `shop\..*`)
	r.round(sourceWith(later), later)
	r.scope.LocalTopics = []string{"shop.later"}
	wantSentences(t, r.round(sourceWith(later), later).Skipped, "remains in effect")
}

// withMirror runs a function on another mirror of the site than m.
func (s *accessSite) withMirror(name string, do func()) {
	s.name = name
	do()
	s.name = "m"
}

// While the east site's topics fail back, it has two mirrors of the west site, and either may copy
// a rule. A revocation must take effect at both sites, whenever it happens and whenever the mirrors
// poll.
func TestRuleCopiedByFailbackStillFollowsItsOriginalSite(t *testing.T) {
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		east, west := newAccessSites(t)
		pollSome := func() {
			for range random.IntN(3) {
				s := []*accessSite{east, west}[random.IntN(2)]
				s.withMirror([]string{"m", "return"}[random.IntN(2)], func() {
					if m := s.mirror(); m != nil && !m.State.MirroringEnded() {
						s.poll()
					}
				})
			}
		}
		east.createMirror(false)
		west.createMirror(false)
		west.endMirror()
		steps := []func(){
			func() { west.grant(someRules...) },
			func() { east.withMirror("return", func() { east.createMirror(true) }) },
			func() { east.withMirror("return", func() { east.poll(); east.endMirror() }) },
			func() { east.withMirror("return", east.deleteMirror) },
			func() { west.createMirror(true) },
			func() { west.poll() },
		}
		if random.IntN(2) == 0 { // the failback mirror is deleted last
			steps = append(slices.Concat(steps[:3], steps[4:]), steps[3])
		}
		revoke := func() { west.revoke(someRules...) }
		for _, step := range slices.Insert(steps, 1+random.IntN(len(steps)), revoke) {
			step()
			pollSome()
		}
		for range 2 {
			east.poll()
			west.poll()
		}
		if left := slices.Concat(east.rules(), west.rules()); len(left) > 0 {
			t.Fatalf("seed %d: after the revocation, east has %v, and west %v", seed, east.rules(), west.rules())
		}
	}
}

func TestRuleRevokedDuringFailbackStaysRevoked(t *testing.T) {
	main, standby := newAccessSites(t)
	rule := mayRead("a", "t")
	main.grant(rule)
	standby.createMirror(false)
	standby.poll()
	standby.endMirror()
	main.createMirror(true)
	main.poll()
	main.revoke(rule)
	for range 2 {
		wantSentences(t, main.poll().Skipped, "is not copied back")
		main.want()
	}
}
