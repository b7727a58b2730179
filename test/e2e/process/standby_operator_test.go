package process

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// This file has what the operator does, with the commands of docs/standby.md. The test's log is the
// list of steps. The seed decides all of them, but not how they interleave with the brokers' work.

// seededRun is the state that the services of one test share.
type seededRun struct {
	t      *testing.T
	random *rand.Rand
	seed   int
	store  string // a directory for an object store, which survives the brokers
	steps  int
	sites  [2]namedSite
}

type namedSite struct {
	e2ekit.ClusterDriver
	name string
}

// forEachSeed runs a test with two new sites for each seed. With every third seed, a site has three
// brokers. `-run 'TestName/seed=7$' -args -rounds=7` repeats one seed.
func forEachSeed(t *testing.T, first, second string, test func(*seededRun)) {
	for seed := 1; seed <= repeats(1); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			brokers, store := 1, t.TempDir()
			if seed%3 == 0 {
				brokers = 3
			}
			a, b := e2ekit.StartMirrorClusters(t, brokers, brokers, proc.Options{Settings: []string{
				"mirror.metadata.refresh.interval.ms=500", "log.cleaner.backoff.ms=100",
				"transaction.state.log.num.partitions=1", "authorizer.class.name=karst", "super.users=User:ANONYMOUS",
			}})
			test(&seededRun{
				t: t, random: rand.New(rand.NewPCG(uint64(seed), 0)), sites: [2]namedSite{{a, first}, {b, second}},
				seed: seed, store: store,
			})
		})
	}
}

func pickOne[T any](random *rand.Rand, choices []T) T { return choices[random.IntN(len(choices))] }

func shuffled[T any](random *rand.Rand, all []T) []T {
	random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// stepAt logs a step, and returns its number.
func (r *seededRun) stepAt(site namedSite, format string, args ...any) int {
	r.t.Helper()
	r.steps++
	r.t.Logf("step %d, %s: %s", r.steps, site.name, fmt.Sprintf(format, args...))
	return r.steps
}

// maybeKill is called between steps. Now and then it kills a broker of a site that runs, and starts
// it again.
func (r *seededRun) maybeKill() {
	if site := pickOne(r.random, r.sites[:]); r.random.IntN(3) == 0 && site.Broker(1).Running() {
		r.restartBroker(site)
	}
}

func (r *seededRun) restartBroker(site namedSite) {
	id := 1 + r.random.IntN(len(site.Brokers))
	r.stepAt(site, "kill broker %d, and start it again", id)
	site.Broker(id).Kill()
	site.AwaitAllUp()
}

func (r *seededRun) killSite(site namedSite) {
	r.stepAt(site, "kill all brokers")
	for _, b := range site.Brokers {
		b.Kill()
	}
}

func (r *seededRun) startSite(site namedSite) {
	r.stepAt(site, "start all brokers")
	site.AwaitAllUp()
}

// operate runs a `kctl mirror` that must succeed.
func (r *seededRun) operate(site namedSite, args ...string) {
	r.t.Helper()
	r.stepAt(site, "kctl mirror %s", strings.Join(args, " "))
	launchMirror(site.ClusterDriver, args...).mustSucceed(r.t)
}

// mirrorJSON runs `kctl mirror` and decodes what it prints.
func mirrorJSON[T any](site namedSite, args ...string) (result T, err error) {
	out, printedText, status := site.Kctl(slices.Concat([]string{"mirror"}, args, []string{"-o", "json"})...)
	if status != 0 {
		return result, fmt.Errorf("kctl mirror %s on %s: status %d\n%s%s",
			strings.Join(args, " "), site.name, status, out, printedText)
	}
	return result, json.Unmarshal([]byte(out), &result)
}

// service is a set of topics with their groups and users, which clients use at one site at a time.
type service struct {
	*seededRun
	pairModel
	siteTraits
	defaults map[string]map[string]string // of topics, by site, where they differ

	prefix      string   // of the names of its topics, groups, users and client ids
	filters     []string // the flags of `kctl mirror create` that select it
	commonTopic string   // if not empty, a name that the filters of both directions select
	hasQuotas   bool

	home                namedSite // the site at which it begins and ends
	homeMirror          string    // the name of the mirror from that site
	returnMirror        string    // the name of the failback mirror
	liveSite, otherSite namedSite
	mirrored            bool // a mirror is replicating it now

	producer *kgo.Client // of the last transaction
	revoked  []fact      // permissions that can be granted again
}

func (r *seededRun) newService(home, away namedSite, returnMirror string) *service {
	return &service{
		seededRun: r, pairModel: newPairModel(), home: home, homeMirror: home.name, returnMirror: returnMirror,
		liveSite: home, otherSite: away,
	}
}

func (s *service) step(format string, args ...any) int {
	s.t.Helper()
	return s.stepAt(s.liveSite, format, args...)
}

func (s *service) atHome() bool { return s.liveSite.name == s.home.name }

// mirrorName returns the name of the mirror whose source is the live site.
func (s *service) mirrorName() string {
	if s.atHome() {
		return s.homeMirror
	}
	return s.returnMirror
}

// compare returns an error that lists every difference between a site and a model.
func (s *service) compare(role string, site namedSite, want siteModel) error {
	found, err := readSiteContent(site.ClusterDriver, s.prefix)
	if err != nil {
		return fmt.Errorf("after step %d, a client cannot read %s, %s: %w", s.steps, role, site.name, err)
	}
	if wrong := want.differences(found); len(wrong) > 0 {
		return fmt.Errorf("after step %d, on %s, %s:\n%s", s.steps, role, site.name, strings.Join(wrong, "\n"))
	}
	want.noteRead(found)
	return nil
}

// checkLiveSite checks that the live site matches the model. It has to poll, because markers are
// written, and other brokers learn of a change, only after the client has received its response.
func (s *service) checkLiveSite() {
	s.t.Helper()
	testkit.AwaitCostly(s.t, func() error { return s.compare("the live site", s.liveSite, s.live) })
}

func (s *service) failedTopics() (failed []string, err error) {
	status, err := mirrorJSON[struct {
		Topics []struct {
			Name  string `json:"name"`
			State string `json:"state"`
		} `json:"topics"`
	}](s.otherSite, "status", s.mirrorName())
	for _, t := range status.Topics {
		if t.State == "FAILED" {
			failed = append(failed, t.Name)
		}
	}
	return failed, err
}

// catchUp waits until the other site matches the model, and handles failed partitions as the manual
// advises. It does nothing while no mirror is running.
func (s *service) catchUp() {
	s.t.Helper()
	if !s.mirrored {
		return
	}
	s.deleteFailedMirrorTopics()
	s.stepAt(s.otherSite, "wait until the mirror %s has caught up", s.mirrorName())
	testkit.AwaitCostly(s.t, func() error {
		if s.smallStandby { // the model expects retention to delete the history
			s.otherSite.EndRetentionGracePeriod()
		}
		_, err := mirrorJSON[struct{}](s.otherSite, "status", s.mirrorName(), "--wait", "--timeout", "10s")
		if err != nil {
			return errors.Join(err, s.recoverIfAdvised(err.Error()))
		}
		next, err := s.caughtUp()
		if err != nil {
			return err
		}
		if err := s.compare("the copy", s.otherSite, next); err != nil {
			return err
		}
		s.noteMirrored(next)
		return nil
	})
}

// deleteFailedMirrorTopics deletes the mirror topics whose source topics the live site has deleted.
// Until then, the mirror must show them as failed, and must neither recover nor cut over.
func (s *service) deleteFailedMirrorTopics() {
	s.t.Helper()
	for _, topic := range s.deletedTopics() {
		testkit.AwaitCostly(s.t, func() error {
			failed, err := s.failedTopics()
			if err != nil {
				return err
			}
			return testkit.ErrorUnless(slices.Contains(failed, topic), "%s has deleted the topic %s, but the mirror on %s "+
				"does not show it as FAILED", s.liveSite.name, topic, s.otherSite.name)
		})
		for _, command := range []string{"recover", "cutover"} {
			s.requireRejection("the live site has deleted "+topic, command, s.mirrorName(), "--dry-run")
		}
		s.stepAt(s.otherSite, "kctl topic delete %s", topic)
		s.otherSite.MustKctl("topic", "delete", topic, "--yes")
		s.other.deleteTopic(topic)
	}
}

func (s *service) requireRejection(why string, args ...string) {
	s.t.Helper()
	if out, printedText, status := s.otherSite.Kctl(append([]string{"mirror"}, args...)...); status == 0 {
		s.t.Fatalf("after step %d, kctl mirror %s succeeds on %s, although %s\n%s%s",
			s.steps, strings.Join(args, " "), s.otherSite.name, why, out, printedText)
	}
}

// recoverIfAdvised runs `recover` if the status recommends it, and applies the losses that it lists
// to the model.
func (s *service) recoverIfAdvised(status string) error {
	s.t.Helper()
	if failed, err := s.failedTopics(); len(failed) == 0 && !strings.Contains(status, "kctl mirror recover") {
		return err
	}
	for _, flag := range []string{"--dry-run", "--yes"} {
		losses, err := mirrorJSON[[]listedLoss](s.otherSite, "recover", s.mirrorName(), flag)
		if err != nil {
			return err
		}
		for _, l := range losses {
			s.t.Logf("%s: kctl mirror recover %s lists %s-%d from %d to %d, anew %t: %s",
				s.otherSite.name, flag, l.Topic, l.Partition, l.From, l.To, l.Anew, l.Reason)
			if err := s.discard(l); err != nil {
				s.t.Errorf("after step %d, %v", s.steps, err)
			}
		}
	}
	return nil
}

// createMirror makes the other site a mirror of the live one.
func (s *service) createMirror() {
	args := append([]string{"create", s.mirrorName(), "--from", s.liveSite.BootstrapList()}, s.filters...)
	s.ownRetention = s.smallStandby && s.atHome()
	if s.ownRetention {
		args = append(args, "-c", "topic.properties.exclude=retention.*")
	}
	s.operate(s.otherSite, args...)
	s.adopt()
	s.mirrored = true
	s.maybeKill()
	s.catchUp()
	s.checkLiveSite()
}

// reverseMirror runs after a switch. After a failback, it first deletes the two mirrors that have
// ended.
func (s *service) reverseMirror() {
	if s.atHome() {
		s.operate(s.liveSite, "delete", s.returnMirror, "--yes")
		s.play(s.maybeKill)
		s.operate(s.otherSite, "delete", s.homeMirror, "--yes")
		s.play(s.maybeKill)
	}
	s.createMirror()
}

// switchPlanned cuts over. Users work until just before the cutover, and a transaction is open when
// it begins. The broker that has reported "done" may be killed immediately afterwards.
func (s *service) switchPlanned() {
	s.catchUp()
	s.operate(s.otherSite, "verify", s.mirrorName(), "--wait", "60s")
	s.play(s.maybeKill, s.trim)
	s.play(shuffled(s.random, s.quickSteps())[:5]...)
	args := []string{"cutover", s.mirrorName(), "--timeout", "60s"}
	keepRecords := s.random.IntN(3) == 0 && !s.shortensRetention()
	if keepRecords {
		args = append(args, "--keep-records")
	} else if partition, found := s.emptiedByCutover(); found {
		s.requireRejection("it would empty "+partition+" without --yes", args...)
		args = append(args, "--yes")
	} else if s.hasEmptyPartition() {
		args = append(args, "--yes")
	}
	s.play(s.beginTransaction)
	s.cutOverOrRecover(append(slices.Clone(args), "--no-wait"))
	s.play(s.endTransaction)
	s.cutOverOrRecover(args)
	if err := s.cutOver(keepRecords); err != nil {
		s.t.Fatalf("after step %d, the cut-over is done, although %v", s.steps, err)
	}
	s.liveSite, s.otherSite, s.mirrored = s.otherSite, s.liveSite, false
	if s.random.IntN(2) == 0 {
		s.restartBroker(s.liveSite)
	}
	s.checkLiveSite()
	s.checkOwnSettings()
}

// cutOverOrRecover runs a cutover. A compacted partition may fail at any time, because it keeps its
// tombstones for only a second. The operator then recovers it, and tries again.
func (s *service) cutOverOrRecover(args []string) {
	s.t.Helper()
	for left := 3; ; left-- {
		s.stepAt(s.otherSite, "kctl mirror %s", strings.Join(args, " "))
		out, printedText, status := s.otherSite.Kctl(append([]string{"mirror"}, args...)...)
		if status == 0 {
			return
		}
		if failed, err := s.failedTopics(); len(failed) == 0 || left == 0 {
			s.t.Fatalf("step %d ends with status %d; failed topics: %v, %v\n%s%s", s.steps, status, failed, err, out, printedText)
		}
		s.operate(s.otherSite, "cutover", s.mirrorName(), "--cancel")
		s.catchUp()
	}
}

// switchUnplanned loses the live site with changes that were never mirrored, and fails over. The
// other site is down while users make them. The lost site stays down.
func (s *service) switchUnplanned() {
	s.play(s.trim, s.writeOrders, s.beginTransaction)
	s.catchUp()
	s.killSite(s.otherSite)
	s.mirrored = false
	s.workUnmirrored()
	s.upload()
	s.killSite(s.liveSite)
	s.producer.Close()
	s.startSite(s.otherSite)
	s.stepAt(s.otherSite, "kctl mirror failover %s --yes", s.mirrorName())
	listed, err := mirrorJSON[[]listedLoss](s.otherSite, "failover", s.mirrorName(), "--yes", "--timeout", "60s")
	if err == nil {
		err = s.failOver(listed)
	}
	if err != nil {
		s.t.Fatalf("in step %d, %v", s.steps, err)
	}
	s.liveSite, s.otherSite = s.otherSite, s.liveSite
	s.maybeKill()
	s.checkLiveSite()
	s.checkOwnSettings()
	s.play(s.trimOldest)
}
