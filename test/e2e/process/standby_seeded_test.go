package process

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// TestStandbyFailsOverAndBackTwice switches the clients from the primary site to the standby and
// back, twice. Two of the switches are planned, and the primary is lost at least once. Users work
// before and after each new mirror is created.
func TestStandbyFailsOverAndBackTwice(t *testing.T) {
	testkit.SlowParallel(t)
	forEachSeed(t, "main", "standby", func(r *seededRun) {
		s := r.newService(r.sites[0], r.sites[1], "standby")
		s.hasQuotas = true
		s.drawTraits()
		s.setUp()
		s.createMirror()
		if s.smallStandby {
			s.dropHistory()
		}
		switches := []bool{false, true, false, true} // whether each is planned
		for again := r.seed > 1; again; again = switches[0] && switches[2] {
			shuffled(r.random, switches)
		}
		for i, planned := range switches {
			workOn(s)
			if planned {
				s.switchPlanned()
				workOn(s)
			} else {
				s.switchUnplanned()
				workOn(s)
				s.play(s.eraseKey)
				if s.restored && (i == 2 || i == 0 && switches[2]) {
					s.restoreHome()
				}
				r.startSite(s.otherSite)
			}
			s.reverseMirror()
		}
		workOn(s)
		finishService(s)
	})
}

// TestTwoActiveSites gives each site its own topics, groups and users, and mirrors them in opposite
// directions. The east site is lost, and its topics fail over and return.
func TestTwoActiveSites(t *testing.T) {
	testkit.SlowParallel(t)
	for _, filter := range []string{"include", "exclude"} {
		t.Run(filter, func(t *testing.T) {
			t.Parallel()
			forEachSeed(t, "east", "west", func(r *seededRun) {
				east := r.newActiveService(r.sites[0], r.sites[1], filter)
				west := r.newActiveService(r.sites[1], r.sites[0], filter)
				east.createMirror()
				west.createMirror()
				workOn(east, west)

				west.catchUp()
				west.mirrored = false
				east.switchUnplanned()
				workOn(east, west)
				r.startSite(east.home)
				west.mirrored = true
				east.reverseMirror()
				workOn(east, west)

				east.switchPlanned()
				east.reverseMirror()
				workOn(east, west)
				finishService(east)
				finishService(west)
				east.checkLiveSite()
			})
		})
	}
}

// newActiveService sets up a service whose names begin with the name of its site. Its mirrors
// include those names, or exclude the other site's topics. Quotas have no filter, so it has none.
func (r *seededRun) newActiveService(home, away namedSite, filter string) *service {
	s := r.newService(home, away, home.name+"-return")
	s.prefix = home.name + "-"
	s.filters = []string{"--topics", s.prefix + ".*", "--groups", s.prefix + ".*"}
	if filter == "exclude" {
		s.filters = []string{"--exclude-topics", "__.*," + away.name + "-.*", "--groups", s.prefix + ".*"}
		s.commonTopic = "common"
	}
	s.setUp()
	return s
}

// workOn runs every kind of step for each service, in a random order. It checks all services after
// each step.
func workOn(services ...*service) {
	var steps []func()
	for _, s := range services {
		steps = slices.Concat(steps, s.allSteps())
	}
	for _, step := range shuffled(services[0].random, steps) {
		step()
		for _, s := range services {
			s.checkLiveSite()
		}
	}
}

// finishService checks that the mirror is ready for the next switch.
func finishService(s *service) {
	s.catchUp()
	s.operate(s.otherSite, "verify", s.mirrorName(), "--wait", "60s")
	s.checkLiveSite()
}
