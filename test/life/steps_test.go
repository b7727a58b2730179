package life

import (
	"cmp"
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
)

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

func (p policy) settings() map[string]string {
	cleanup, retention := "delete", "-1"
	if p.retention > 0 {
		retention = ms(p.retention)
	}
	if p.compact && p.retention > 0 {
		cleanup = "compact,delete"
	} else if p.compact {
		cleanup = "compact"
	}
	return map[string]string{"cleanup.policy": cleanup, "retention.ms": retention}
}

var tiering = map[string]string{"remote.storage.enable": "true", "local.retention.ms": "3000"}

// configure runs `kctl topic create` or `alter` with some settings, which must show at once.
func (w *world) configure(t *topic, settings map[string]string, args ...string) {
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		args = append(args, "-c", name+"="+settings[name])
	}
	maps.Copy(t.settings, settings)
	w.expect(w.live, w.kctl(w.live, args...), func(ctx context.Context, cl *kgo.Client) error {
		own, err := readSettings(ctx, cl, t.name)
		for name, value := range settings {
			err = cmp.Or(err, holds(own[name] == value, "%s has %s=%q", t.name, name, own[name]))
		}
		return err
	})
}

func (w *world) applyPolicy(t *topic) {
	w.configure(t, t.policy().settings(), "topic", "alter", t.name)
}

// createTopic draws a topic's settings. Only the main site has a store to tier it to.
func (w *world) createTopic(name string) {
	t := newTopic(name, 2, w.drawPolicy(name))
	args, settings := []string{"topic", "create", name, "-p", "2"}, t.policy().settings()
	if name == table || name == state {
		settings["max.compaction.lag.ms"] = ms(erasedWithin)
	} else if t.policy().retention == 0 {
		settings["segment.ms"] = "10000"
	}
	if (name == orders || (name == webTopic || name == payments) && w.dice.IntN(2) == 0) && atMain(w) {
		maps.Copy(settings, tiering)
	}
	if name == notes {
		args, settings["karst.durability"] = append(args, "-r", "3"), "fsync"
		settings["min.insync.replicas"] = "1"
	}
	w.configure(t, settings, args...)
	w.Lock()
	defer w.Unlock()
	if old := w.topics[name]; old != nil && !atMain(w) && old.settings["remote.storage.enable"] != "" {
		maps.Copy(t.settings, tiering) // the main site's topic is adopted, and keeps its own tiering
	}
	w.topics[name], t.reborn = t, true
}

// setUp starts the sites, the applications and the mirror. A world that begins with the previous
// release is then upgraded under load.
func (w *world) setUp() {
	w.start(w.brokers()...)
	for _, s := range []*site{w.main, w.standby} {
		w.until(recovers, func() error { return w.awaitBrokers(s) })
		w.check(os.WriteFile(filepath.Join(w.dir, "password"), []byte(password), 0o600))
		w.kctl(s, "user", "create", guest, "--password-file", filepath.Join(w.dir, "password"))
	}
	for _, name := range append([]string{payments, copies, jobs, notes}, changeable...) {
		w.createTopic(name)
	}
	w.kctl(w.main, "topic", "create", probeTopic, "-p", fmt.Sprint(probePartitions), "-c", "retention.ms=30000",
		"-c", "segment.ms=10000", "-c", "karst.backup=false")
	w.kctl(w.main, "topic", "create", annals, "-p", "1", "-c", "karst.backup=false")
	w.kctl(w.main, "config", "set", "group", shareGroup, "share.auto.offset.reset=earliest")
	w.until(usable, func() error { return w.registerAt(w.main) })
	for i := range secrets {
		w.ask(permissionKind+secretTopic(i), "")()
	}
	for range secrets / 2 {
		toggle(granted)(w)
	}
	w.newApps()
	w.writeNotes(50)
	w.t.Cleanup(func() { w.stopApps() })
	w.startApps()
	w.attempt(setUpHeading, step{name: "delay jobs", take: (*world).delayJobs})
	w.mirrorAgain()
	if w.requires(setUpHeading, upgrade.name) {
		w.attempt(setUpHeading, upgrade)
	}
	if w.requires(finaleHeading, refusalIsTold) {
		w.beginRefusal()
	}
	w.noteYouth()
}

// delayJobs draws how long the share group's records wait.
func (w *world) delayJobs() {
	dice := rand.New(rand.NewPCG(w.seed, math.MaxUint64))
	draw := func(choices ...time.Duration) time.Duration { return pick(dice, choices...) * time.Millisecond }
	pause, longest, delay := draw(0, 50, 300), draw(300, 1000), draw(0, 200, 1500)
	if *withWrong { // no seed may hide that a binary drops the delay
		delay = 1500 * time.Millisecond
	}
	w.kctl(w.live, "config", "set", "group", shareGroup, "karst.share.retry.backoff.ms="+ms(pause),
		"karst.share.retry.backoff.max.ms="+ms(longest), "karst.share.delivery.delay.ms="+ms(delay))
	w.Lock()
	defer w.Unlock()
	w.queue.delay, w.queue.pause, w.queue.delayedFrom = delay, pause, time.Now().Add(catchingUp)
}

// bounds returns where a partition begins, and how far it is committed.
func (w *world) bounds(name string, p int32) (start, end int64) {
	w.until(usable, func() error {
		return w.as(w.live, admin, func(ctx context.Context, cl *kgo.Client) error {
			starts, first := kadm.NewClient(cl).ListStartOffsets(ctx, name)
			ends, second := kadm.NewClient(cl).ListCommittedOffsets(ctx, name)
			start, end = starts[name][p].Offset, ends[name][p].Offset
			return errors.Join(first, second, starts.Error(), ends.Error())
		})
	})
	return start, end
}

func (w *world) trim() {
	name, p := pick(w.dice, orders, orders, webTopic, clicks), w.dice.Int32N(2)
	start, end := w.bounds(name, p)
	w.trimBefore(name, p, max(min(start+1, end), end-pick[int64](w.dice, 0, 5, 30)))
	w.killAtOnce(w.live)
}

func (w *world) trimBefore(name string, p int32, before int64) {
	args := []string{"topic", "trim", name, "--before-offset", fmt.Sprintf("%d:%d", p, before), "--yes"}
	w.noteTrim(strings.Join(args, " "))
	w.expect(w.live, w.kctl(w.live, args...), func(ctx context.Context, cl *kgo.Client) error {
		starts, err := kadm.NewClient(cl).ListStartOffsets(ctx, name)
		start := starts[name][p].Offset
		return cmp.Or(err, starts.Error(), holds(start >= before, "%s-%d starts at %d", name, p, start))
	})
	w.Lock()
	defer w.Unlock()
	w.topics[name].mustStart[p] = max(w.topics[name].mustStart[p], before)
}

var trimCommand = regexp.MustCompile(`topic trim (\S+) --before-offset[ =](\d+):(\d+)`)

// noteTrim gives up the records that a command line is about to trim, if it does.
func (w *world) noteTrim(line string) {
	m := trimCommand.FindStringSubmatch(line)
	if m == nil || w.topics[m[1]] == nil {
		return
	}
	p, _ := strconv.ParseInt(m[2], 10, 32)
	before, _ := strconv.ParseInt(m[3], 10, 64)
	w.Lock()
	defer w.Unlock()
	t := w.topics[m[1]]
	t.mayStart[int32(p)], t.trimmed = max(t.mayStart[int32(p)], before), true
	t.copied = interval{}
	if t.name == payments { // a fix has given up records whose objects are lost
		w.exactFrom = w.values + 1
	}
}

func (w *world) changePolicy() {
	t := w.topics[pick(w.dice, clicks, state, webTopic)]
	next := w.drawPolicy(t.name)
	for next == t.policy() {
		next = w.drawPolicy(t.name)
	}
	w.Lock()
	t.policies, t.copied = append(t.policies, reign{policy: next}), interval{}
	w.Unlock()
	w.applyPolicy(t)
}

// settledGroups lists the groups that have an offset in orders which will not expire soon.
func (w *world) settledGroups() (names []string) {
	w.Lock()
	defer w.Unlock()
	for _, a := range w.apps {
		if f := w.facts[offsetName(a.name, orders, 0)]; f != nil {
			if last := f.possible(time.Now())[0]; last.value != "" && time.Since(last.sent) < offsetsLast/2 {
				names = append(names, a.name)
			}
		}
	}
	return names
}

// changeGroup stops a group, and runs a command that changes its offsets. note enters in the ledger
// what the command has said.
func (w *world) changeGroup(note func(group string, done answer), verb string, flags ...string) {
	group := pick(w.dice, w.settledGroups()...)
	w.stopApps(group)
	done := w.kctl(w.live, append([]string{"group", verb, group, "--yes"}, flags...)...)
	note(group, done)
	w.expect(w.live, done, func(ctx context.Context, cl *kgo.Client) error {
		seen, name := map[string]string{}, offsetName(group, orders, 0)
		err := w.readOffsets(ctx, cl, seen)
		w.Lock()
		defer w.Unlock()
		told := w.facts[name].values(time.Now())
		return cmp.Or(err, holds(slices.Contains(told, seen[name]), "the %s is %q", name, seen[name]))
	})
	w.killAtOnce(w.live)
}

func (w *world) deleteGroup() {
	w.changeGroup(func(group string, _ answer) { w.forget(" " + group + " ") }, "delete")
}

func (w *world) rewindGroup() {
	type row struct {
		Topic     string
		Partition int32
		To        int64
	}
	w.changeGroup(func(group string, done answer) {
		rows := decode[[]row](w, done)
		if len(rows) == 0 {
			w.refute(truthful, w.live.name, fmt.Sprint("no offset is reset: ", done))
		}
		for _, r := range rows {
			w.ask(offsetName(group, r.Topic, r.Partition), fmt.Sprint(r.To))()
			if start, _ := w.bounds(r.Topic, r.Partition); r.To > start {
				w.refute(truthful, w.live.name, fmt.Sprintf("a reset to the start goes to %d, not %d: %s", r.To, start, done))
			}
		}
	}, "reset", "--to", "start", "-o", "json")
}

// lacking lists the topics for which the guest's permission does not have a value.
func (w *world) lacking(value string) (topics []string) {
	w.Lock()
	defer w.Unlock()
	for i := range secrets {
		if w.facts[permissionKind+secretTopic(i)].values(time.Now())[0] != value {
			topics = append(topics, secretTopic(i))
		}
	}
	return topics
}

func canToggle(value string) func(*world) bool {
	return func(w *world) bool { return len(w.lacking(value)) > 0 }
}

// toggle changes what the guest may do, which must show at once.
func toggle(value string) func(*world) {
	return func(w *world) {
		resource, args := pick(w.dice, w.lacking(value)...), []string{"acl", "delete", "--yes", "--if-exists"}
		if value == granted {
			args = []string{"acl", "create"}
		}
		name := permissionKind + resource
		confirm := w.ask(name, value)
		done := w.kctl(w.live, append(args, "--allow", guest, "--op", "describe", "--topic", resource)...)
		confirm()
		w.expect(w.live, done, func(ctx context.Context, _ *kgo.Client) error {
			seen := map[string]string{}
			return cmp.Or(w.readPermissions(ctx, w.live, seen), holds(seen[name] == value, "the %s is %q", name, seen[name]))
		})
	}
}

// searchByTime looks for a timestamp among late, early and equal ones.
func (w *world) searchByTime() {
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
}

type token struct {
	ID, Password string
	site         *site
	made         time.Time
}

// betweenBadLogins is so long that the brokers take each for a slip, and rightly raise no alarm.
const betweenBadLogins = 2 * time.Minute

// useTokens makes a delegation token, which must work. The last one must not, if it has expired.
func (w *world) useTokens() {
	logIn := func(t token) error {
		return w.as(t.site, scram.Auth{User: t.ID, Pass: t.Password, IsToken: true},
			func(ctx context.Context, cl *kgo.Client) error { return cl.Ping(ctx) })
	}
	old := w.token
	hasExpired := old.site != nil && !old.site.lost && time.Since(old.made) > tokensLast+5*time.Second
	if hasExpired && time.Since(w.triedExpired) > betweenBadLogins {
		w.triedExpired = time.Now()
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
	if errors.Is(err, kerr.SaslAuthenticationFailed) && !w.disturbed(asked.Add(-requestTime)) &&
		time.Since(asked) < tokensLast {
		w.refute(truthful, w.live.name, "a new delegation token is refused")
	}
}

// recreate deletes a topic and creates it again. The copy must be recovered before a failover.
func (w *world) recreate() {
	name := pick(w.dice, changeable...)
	w.deleteTopic(name)
	w.forget(" in " + name + "-")
	w.createTopic(name)
	w.startApps()
	w.catchUp()
}

func (w *world) deleteTopic(name string) {
	w.stopApps(name)
	w.expect(w.live, w.kctl(w.live, "topic", "delete", name, "--yes"), func(ctx context.Context, cl *kgo.Client) error {
		topics, err := kadm.NewClient(cl).ListTopics(ctx)
		return cmp.Or(err, holds(!topics.Has(name), "%s still exists", name))
	})
}

func (w *world) topicNames() []string { return slices.Sorted(maps.Keys(w.topics)) }
