package life

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/test/internal/proc"
)

// step is one of the manual's procedures. It returns false if it does not apply just now.
type step struct {
	name string
	take func(*world) bool
}

// chores take a moment. A round has some of them, and then one procedure.
func chores() []step {
	return []step{
		{"trim", (*world).trim},
		{"trim", (*world).trim},
		{"change a policy", (*world).changePolicy},
		{"delete a group", (*world).deleteGroup},
		{"rewind a group", (*world).rewindGroup},
		{"grant or revoke", (*world).togglePermission},
		{"grant or revoke", (*world).togglePermission},
		{"search by time", (*world).searchByTime},
		{"use tokens", (*world).useTokens},
	}
}

func procedures() []step {
	return []step{
		{"restart", (*world).restart},
		{"add or remove a broker", (*world).resize},
		{"drain a broker", (*world).drainBroker},
		{"rotate", (*world).rotate},
		{"fill the metadata log", (*world).fillMetadataLog},
		{"create a topic again", (*world).recreate},
		{"restore a topic", (*world).restoreTopic},
		{"drill", (*world).drill},
		{"drill", (*world).drill},
		{"lose a disk", (*world).loseDisk},
		{"lose an object", (*world).loseObject},
		{"check the standby", (*world).checkStandby},
		{"fail over", (*world).failOver},
		{"fail over", (*world).failOver},
		{"cut over", (*world).cutOver},
	}
}

// returns lead back to a main site with a standby. They come before all else now and then.
func returns() []step {
	return []step{{"mirror again", (*world).mirrorAgain}, {"return", (*world).returnToMain}}
}

// take takes a step, and starts the applications that it has stopped.
func (w *world) take(s step) bool {
	taken := w.attempt(s)
	w.startApps()
	return taken
}

// attempt takes a step and counts it, or leaves it out if the binary lacks one of its commands.
func (w *world) attempt(s step) (taken bool) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case lacks:
			w.tally.add("left out, because the binary lacks them", s.name, 1)
			taken = true
		default:
			panic(p)
		}
		w.spared = nil
	}()
	if taken = s.take(w); taken {
		w.tally.add("steps", s.name, 1)
	}
	return taken
}

// changeable are the topics that the operator trims, changes and deletes.
var changeable = []string{orders, clicks, table, state, webTopic}

func (w *world) drawPolicy(name string) policy {
	brief := seconds(w.dice, 3, 15)
	switch name {
	case clicks:
		return policy{retention: brief}
	case table:
		return policy{compact: true}
	case state:
		return pick(w.dice, policy{compact: true}, policy{compact: true, retention: 4 * brief}, policy{})
	case webTopic:
		return pick(w.dice, policy{}, policy{retention: 3 * brief})
	}
	return policy{}
}

func (p policy) flags() []string {
	cleanup, retention := "delete", "-1"
	if p.retention > 0 {
		retention = ms(p.retention)
	}
	if p.compact && p.retention > 0 {
		cleanup = "compact,delete"
	} else if p.compact {
		cleanup = "compact"
	}
	return []string{"-c", "cleanup.policy=" + cleanup, "-c", "retention.ms=" + retention}
}

// createTopic draws a topic's settings. Only the main site has a store to tier it to.
func (w *world) createTopic(name string) {
	t := newTopic(name, 2, w.drawPolicy(name))
	args := slices.Concat([]string{"topic", "create", name, "-p", "2"}, t.policy().flags())
	if name == table || name == state {
		args = append(args, "-c", "max.compaction.lag.ms="+ms(erasedWithin))
	} else if t.policy().retention == 0 {
		args = append(args, "-c", "segment.ms=10000")
	}
	if (name == orders || name == webTopic || name == payments) && w.dice.IntN(2) == 0 && w.live == w.main {
		args = append(args, "-c", "remote.storage.enable=true", "-c", "local.retention.ms=3000")
	}
	w.kctl(w.live, args...)
	w.Lock()
	defer w.Unlock()
	w.topics[name] = t
}

// setUp starts the sites and the applications. A world that begins with the last release is
// upgraded under load, before the standby is set up.
func (w *world) setUp() {
	w.explain(brokerAway, diskFills)
	w.start(w.brokers()...)
	for _, s := range []*site{w.main, w.standby} {
		w.until(recovers, func() error { return w.awaitBrokers(s) })
		w.check(os.WriteFile(filepath.Join(w.dir, "password"), []byte(password), 0o600))
		w.kctl(s, "user", "create", guest, "--password-file", filepath.Join(w.dir, "password"))
	}
	for _, name := range append([]string{payments, copies, jobs}, changeable...) {
		w.createTopic(name)
	}
	w.kctl(w.main, "topic", "create", probeTopic, "-p", fmt.Sprint(probePartitions), "-c", "retention.ms=30000",
		"-c", "segment.ms=10000", "-c", "karst.backup=false")
	w.kctl(w.main, "config", "set", "group", shareGroup, "share.auto.offset.reset=earliest")
	w.until(usable, func() error { return w.register(w.t.Context(), w.main.brokers[0].HTTP, "First") })
	for range secrets / 2 {
		w.togglePermission()
	}
	w.newApps()
	w.t.Cleanup(func() { w.stopApps() })
	w.startApps()
	if w.binary != proc.Binary(w.t) {
		w.pass(10 * time.Second) // the release writes some of everything
		w.take(step{"upgrade", (*world).upgrade})
	}
	w.take(step{"delay jobs", (*world).delayJobs})
	w.mirrorAgain()
	w.noteYouth()
}

// delayJobs draws how long the share group's records wait.
func (w *world) delayJobs() bool {
	dice := rand.New(rand.NewPCG(w.seed, math.MaxUint64))
	args := []string{
		"config", "set", "group", shareGroup, "karst.share.retry.backoff.ms=" + pick(dice, "0", "50", "300"),
		"karst.share.retry.backoff.max.ms=" + pick(dice, "300", "1000"),
		"karst.share.delivery.delay.ms=" + pick(dice, "0", "200", "1500"),
	}
	if a := w.run(w.live, args...); a.status != 0 && strings.Contains(a.said, "INVALID_CONFIG") &&
		!strings.Contains(a.said, "cluster level") {
		panic(lacks(a.command))
	}
	w.kctl(w.live, args...)
	return true
}

func (w *world) trim() bool {
	name := pick(w.dice, orders, orders, table, webTopic, clicks)
	var ends kadm.ListedOffsets
	w.until(usable, func() error {
		return w.as(w.live, admin, func(ctx context.Context, cl *kgo.Client) (err error) {
			ends, err = kadm.NewClient(cl).ListCommittedOffsets(ctx, name)
			return errors.Join(err, ends.Error())
		})
	})
	if w.topics[name].policy() == (policy{compact: true}) {
		return false // Kafka refuses that too
	}
	p := w.dice.Int32N(2)
	before := max(0, ends[name][p].Offset-pick[int64](w.dice, 0, 5, 30))
	args := []string{"topic", "trim", name, "--before-offset", fmt.Sprintf("%d:%d", p, before), "--yes"}
	w.noteTrim(strings.Join(args, " "))
	w.kctl(w.live, args...)
	w.Lock()
	w.topics[name].mustStart[p] = max(w.topics[name].mustStart[p], before)
	w.Unlock()
	w.killAtOnce(w.live)
	return true
}

var trimCommand = regexp.MustCompile(`topic trim (\S+) --before-offset[ =](\d+):(\d+)`)

// noteTrim gives up the records that a command line is about to trim, if it does.
func (w *world) noteTrim(line string) {
	m := trimCommand.FindStringSubmatch(line)
	if m == nil || w.topics[m[1]] == nil {
		return
	}
	w.explainDeletion()
	p, _ := strconv.ParseInt(m[2], 10, 32)
	before, _ := strconv.ParseInt(m[3], 10, 64)
	w.Lock()
	defer w.Unlock()
	t := w.topics[m[1]]
	t.mayStart[int32(p)] = max(t.mayStart[int32(p)], before)
	if t.name == payments { // a fix has given up records whose objects are lost
		w.exactFrom = w.values + 1
	}
}

func (w *world) changePolicy() bool {
	t := w.topics[pick(w.dice, clicks, state, webTopic)]
	w.Lock()
	t.policies = append(t.policies, w.drawPolicy(t.name))
	w.Unlock()
	w.explainDeletion()
	w.kctl(w.live, append([]string{"topic", "alter", t.name}, t.policy().flags()...)...)
	return true
}

// stopGroup stops a group that has offsets, and returns its name.
func (w *world) stopGroup() (name string, ok bool) {
	a := w.apps[len(w.apps)-1-w.dice.IntN(5)]
	w.stopApps(a.name)
	facts := map[string]string{}
	w.until(usable, func() error {
		return w.as(w.live, admin, func(ctx context.Context, cl *kgo.Client) error {
			return w.readOffsets(ctx, cl, facts)
		})
	})
	w.Lock()
	defer w.Unlock()
	name = offsetName(a.name, orders, 0)
	return a.name, facts[name] != "" && w.facts[name] != nil &&
		time.Since(w.facts[name].possible(time.Now())[0].sent) < offsetsLast/2 // so that it does not expire meanwhile
}

func (w *world) deleteGroup() bool {
	name, ok := w.stopGroup()
	if ok {
		w.kctl(w.live, "group", "delete", name, "--yes")
		w.forget(" " + name + " ")
		w.killAtOnce(w.live)
	}
	return ok
}

func (w *world) rewindGroup() bool {
	name, ok := w.stopGroup()
	if !ok {
		return false
	}
	type row struct {
		Topic     string
		Partition int32
		To        int64
	}
	for _, r := range decode[[]row](w, w.kctl(w.live, "group", "reset", name, "--to", "start", "--yes", "-o", "json")) {
		w.ask(offsetName(name, r.Topic, r.Partition), fmt.Sprint(r.To))()
	}
	w.killAtOnce(w.live)
	return true
}

// togglePermission changes what the guest may do, which must show at once.
func (w *world) togglePermission() bool {
	resource := secretTopic(w.dice.IntN(secrets))
	name, rule := permissionKind+resource, []string{"--allow", guest, "--op", "describe", "--topic", resource}
	args, value := append([]string{"acl", "create"}, rule...), "granted"
	w.Lock()
	if f := w.facts[name]; f != nil && f.changes[len(f.changes)-1].value != "" {
		args, value = append([]string{"acl", "delete", "--yes", "--if-exists"}, rule...), ""
	}
	w.Unlock()
	confirm := w.ask(name, value)
	w.kctl(w.live, args...)
	confirm()
	seen := map[string]string{}
	if w.fault == nil && w.readPermissions(w.live, seen) == nil && w.fault == nil && seen[name] != value {
		w.refute(truthful, w.live.name, fmt.Sprintf("the %s is %q just after the command", name, seen[name]))
	}
	return true
}

// searchByTime looks for a timestamp among late, early and equal ones.
func (w *world) searchByTime() bool {
	back := seconds(w.dice, 0, 10)
	var wrong []string
	w.until(usable, func() error {
		return w.as(w.live, admin, func(ctx context.Context, cl *kgo.Client) error {
			wanted := time.Now().Add(-back).Truncate(time.Millisecond)
			before, err := readTopic(ctx, cl, clicks, 2)
			found, listed := kadm.NewClient(cl).ListOffsetsAfterMilli(ctx, wanted.UnixMilli(), clicks)
			after, again := readTopic(ctx, cl, clicks, 2)
			if err = errors.Join(err, listed, found.Error(), again); err != nil {
				return err
			}
			for p, l := range before {
				at := found[clicks][int32(p)].Offset
				for _, r := range l.records {
					if after[p].start <= r.Offset && r.Offset < at && !r.stamp.Before(wanted) {
						wrong = append(wrong, fmt.Sprintf("a search by time passes over %d of clicks-%d", r.Offset, p))
					}
				}
			}
			return nil
		})
	})
	w.refute(keeps, w.live.name, wrong...)
	return true
}

type token struct {
	ID, Password string
	site         *site
	made         time.Time
}

// useTokens makes a delegation token, which must work. The last one must not, if it has expired.
func (w *world) useTokens() bool {
	logIn := func(t token) error {
		return w.as(t.site, scram.Auth{User: t.ID, Pass: t.Password, IsToken: true},
			func(ctx context.Context, cl *kgo.Client) error { return cl.Ping(ctx) })
	}
	if old := w.token; old.site != nil && !old.site.lost && time.Since(old.made) > tokensLast+5*time.Second {
		if err := logIn(old); err == nil {
			w.refute(keeps, old.site.name, "a delegation token works after it has expired")
		} else if errors.Is(err, kerr.SaslAuthenticationFailed) {
			w.period("a token expires", old.ID)
		}
	}
	asked := time.Now()
	w.token = decode[token](w, w.kctl(w.live, "token", "create", "-o", "json"))
	w.token.site, w.token.made = w.live, time.Now()
	err := logIn(w.token)
	if errors.Is(err, kerr.SaslAuthenticationFailed) && w.healed.Before(asked) && w.fault == nil &&
		time.Since(asked) < tokensLast {
		w.refute(truthful, w.live.name, "a new delegation token is refused")
	}
	return true
}

// recreate deletes a topic and creates it again. The copy must be recovered before a failover.
func (w *world) recreate() bool {
	name := pick(w.dice, changeable...)
	w.deleteTopic(name)
	w.createTopic(name)
	w.startApps()
	w.catchUp()
	return true
}

func (w *world) deleteTopic(name string) {
	w.stopApps(name)
	w.explainDeletion()
	w.kctl(w.live, "topic", "delete", name, "--yes")
	w.forget(" in " + name + "-")
}

func (w *world) topicNames() []string { return slices.Sorted(maps.Keys(w.topics)) }
