package soak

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

// changeableTopics are the topics that the operator trims, changes and deletes.
var changeableTopics = []string{orders, clicks, table, state, webTopic}

func (w *world) randomPolicy(name string) cleanupPolicy {
	brief := randomSeconds(w.rng, 3, 15)
	switch name {
	case clicks:
		return cleanupPolicy{retention: brief}
	case table:
		return cleanupPolicy{compact: true}
	case state:
		return pick(w.rng, cleanupPolicy{compact: true}, cleanupPolicy{compact: true, retention: 4 * brief}, cleanupPolicy{})
	case webTopic:
		return pick(w.rng, cleanupPolicy{}, cleanupPolicy{retention: 3 * brief})
	}
	return cleanupPolicy{}
}

func (p cleanupPolicy) settings() map[string]string {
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

// configure runs `kctl topic create` or `alter` with some settings, which must be visible
// immediately.
func (w *world) configure(t *topic, settings map[string]string, args ...string) {
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		args = append(args, "-c", name+"="+settings[name])
	}
	maps.Copy(t.settings, settings)
	w.expectEffect(w.live, w.kctl(w.live, args...), func(ctx context.Context, cl *kgo.Client) error {
		own, err := readSettings(ctx, cl, t.name)
		for name, value := range settings {
			err = cmp.Or(err, assertEffect(own[name] == value, "%s has %s=%q", t.name, name, own[name]))
		}
		return err
	})
}

func (w *world) applyPolicy(t *topic) {
	w.configure(t, t.policy().settings(), "topic", "alter", t.name)
}

// createTopic creates a topic with random settings. Only the main site has an object store for
// tiering.
func (w *world) createTopic(name string) {
	t := newTopic(name, 2, w.randomPolicy(name))
	args, settings := []string{"topic", "create", name, "-p", "2"}, t.policy().settings()
	if name == table || name == state {
		settings["max.compaction.lag.ms"] = ms(maxCompactionLag)
	} else if t.policy().retention == 0 {
		settings["segment.ms"] = "10000"
	}
	if (name == orders || (name == webTopic || name == payments) && w.rng.IntN(2) == 0) && atMain(w) {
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
	w.topics[name], t.recreated = t, true
}

// setUp starts the sites, the applications and the mirror. A world that begins with the previous
// release is then upgraded under load.
func (w *world) setUp() {
	w.start(w.brokers()...)
	for _, s := range []*site{w.main, w.standby} {
		w.retryUntil(invRecovery, func() error { return w.awaitBrokers(s) })
		w.must(os.WriteFile(filepath.Join(w.dir, "password"), []byte(password), 0o600))
		w.kctl(s, "user", "create", guest, "--password-file", filepath.Join(w.dir, "password"))
	}
	for _, name := range append([]string{payments, copies, jobs, notes}, changeableTopics...) {
		w.createTopic(name)
	}
	w.kctl(w.main, "topic", "create", probeTopic, "-p", fmt.Sprint(probePartitions), "-c", "retention.ms=30000",
		"-c", "segment.ms=10000", "-c", "karst.backup=false")
	w.kctl(w.main, "topic", "create", annals, "-p", "1", "-c", "karst.backup=false")
	w.kctl(w.main, "config", "set", "group", shareGroup, "share.auto.offset.reset=earliest")
	w.retryUntil(invUsability, func() error { return w.registerSchemaAt(w.main) })
	for i := range secretTopicCount {
		w.beginChange(permissionKind+secretTopic(i), "")()
	}
	for range secretTopicCount / 2 {
		setPermission(granted)(w)
	}
	w.newApps()
	w.writeNotes(50)
	w.t.Cleanup(func() { w.stopApps() })
	w.startApps()
	w.runAndCount(setUpHeading, step{name: "delay jobs", perform: (*world).delayJobs})
	w.recreateMirror()
	if w.requires(setUpHeading, upgrade.name) {
		w.runAndCount(setUpHeading, upgrade)
	}
	if w.requires(finalHeading, rejectionReportedStep) {
		w.startRejectedClient()
	}
	w.recordBaseline()
}

// delayJobs sets a random delivery delay and retry backoff for the share group.
func (w *world) delayJobs() {
	rng := rand.New(rand.NewPCG(w.seed, math.MaxUint64))
	draw := func(choices ...time.Duration) time.Duration { return pick(rng, choices...) * time.Millisecond }
	retryBackoff, longest, delay := draw(0, 50, 300), draw(300, 1000), draw(0, 200, 1500)
	if *withMutants { // every seed must detect a mutant that ignores the delay
		delay = 1500 * time.Millisecond
	}
	w.kctl(w.live, "config", "set", "group", shareGroup, "karst.share.retry.backoff.ms="+ms(retryBackoff),
		"karst.share.retry.backoff.max.ms="+ms(longest), "karst.share.delivery.delay.ms="+ms(delay))
	w.Lock()
	defer w.Unlock()
	w.queue.delay, w.queue.retryBackoff, w.queue.delayedFrom = delay, retryBackoff, time.Now().Add(metadataLag)
}

// bounds returns the log start offset and the last stable offset of a partition.
func (w *world) bounds(name string, p int32) (start, end int64) {
	w.retryUntil(invUsability, func() error {
		return w.withClient(w.live, admin, func(ctx context.Context, cl *kgo.Client) error {
			starts, first := kadm.NewClient(cl).ListStartOffsets(ctx, name)
			ends, second := kadm.NewClient(cl).ListCommittedOffsets(ctx, name)
			start, end = starts[name][p].Offset, ends[name][p].Offset
			return errors.Join(first, second, starts.Error(), ends.Error())
		})
	})
	return start, end
}

func (w *world) trim() {
	name, p := pick(w.rng, orders, orders, webTopic, clicks), w.rng.Int32N(2)
	start, end := w.bounds(name, p)
	w.trimBefore(name, p, max(min(start+1, end), end-pick[int64](w.rng, 0, 5, 30)))
	w.maybeKillNow(w.live)
}

func (w *world) trimBefore(name string, p int32, before int64) {
	args := []string{"topic", "trim", name, "--before-offset", fmt.Sprintf("%d:%d", p, before), "--yes"}
	w.recordTrim(strings.Join(args, " "))
	w.expectEffect(w.live, w.kctl(w.live, args...), func(ctx context.Context, cl *kgo.Client) error {
		starts, err := kadm.NewClient(cl).ListStartOffsets(ctx, name)
		start := starts[name][p].Offset
		return cmp.Or(err, starts.Error(), assertEffect(start >= before, "%s-%d starts at %d", name, p, start))
	})
	w.Lock()
	defer w.Unlock()
	w.topics[name].minLogStart[p] = max(w.topics[name].minLogStart[p], before)
}

var trimCommand = regexp.MustCompile(`topic trim (\S+) --before-offset[ =](\d+):(\d+)`)

// recordTrim updates the model if a command line is about to trim records.
func (w *world) recordTrim(line string) {
	m := trimCommand.FindStringSubmatch(line)
	if m == nil || w.topics[m[1]] == nil {
		return
	}
	p, _ := strconv.ParseInt(m[2], 10, 32)
	before, _ := strconv.ParseInt(m[3], 10, 64)
	w.Lock()
	defer w.Unlock()
	t := w.topics[m[1]]
	t.maxLogStart[int32(p)], t.trimmed = max(t.maxLogStart[int32(p)], before), true
	t.mirrorEqual = interval{}
	if t.name == payments { // a fix has discarded records whose objects are lost
		w.exactlyOnceFrom = w.values + 1
	}
}

func (w *world) changePolicy() {
	t := w.topics[pick(w.rng, clicks, state, webTopic)]
	next := w.randomPolicy(t.name)
	for next == t.policy() {
		next = w.randomPolicy(t.name)
	}
	w.Lock()
	t.policies, t.mirrorEqual = append(t.policies, policyPeriod{cleanupPolicy: next}), interval{}
	w.Unlock()
	w.applyPolicy(t)
}

// groupsWithFreshOffsets lists the groups that have an offset in orders which will not expire soon.
func (w *world) groupsWithFreshOffsets() (names []string) {
	w.Lock()
	defer w.Unlock()
	for _, a := range w.apps {
		if f := w.registers[offsetName(a.name, orders, 0)]; f != nil {
			if last := f.possible(time.Now())[0]; last.value != "" && time.Since(last.sent) < offsetRetention/2 {
				names = append(names, a.name)
			}
		}
	}
	return names
}

// changeGroup stops a group, and runs a command that changes its offsets. note updates the model
// from the command's output.
func (w *world) changeGroup(note func(group string, done commandResult), verb string, flags ...string) {
	group := pick(w.rng, w.groupsWithFreshOffsets()...)
	w.stopApps(group)
	done := w.kctl(w.live, append([]string{"group", verb, group, "--yes"}, flags...)...)
	note(group, done)
	w.expectEffect(w.live, done, func(ctx context.Context, cl *kgo.Client) error {
		seen, name := map[string]string{}, offsetName(group, orders, 0)
		err := w.readOffsets(ctx, cl, seen)
		w.Lock()
		defer w.Unlock()
		reported := w.registers[name].values(time.Now())
		return cmp.Or(err, assertEffect(slices.Contains(reported, seen[name]), "the %s is %q", name, seen[name]))
	})
	w.maybeKillNow(w.live)
}

func (w *world) deleteGroup() {
	w.changeGroup(func(group string, _ commandResult) { w.deleteOffsets(" " + group + " ") }, "delete")
}

func (w *world) rewindGroup() {
	type row struct {
		Topic     string
		Partition int32
		To        int64
	}
	w.changeGroup(func(group string, done commandResult) {
		rows := decode[[]row](w, done)
		if len(rows) == 0 {
			w.reportViolations(invAccurateStatus, w.live.name, fmt.Sprint("no offset is reset: ", done))
		}
		for _, r := range rows {
			w.beginChange(offsetName(group, r.Topic, r.Partition), fmt.Sprint(r.To))()
			if start, _ := w.bounds(r.Topic, r.Partition); r.To > start {
				w.reportViolations(invAccurateStatus, w.live.name, fmt.Sprintf("a reset to the start goes to %d, not %d: %s", r.To, start, done))
			}
		}
	}, "reset", "--to", "start", "-o", "json")
}

// topicsWithout lists the topics for which the guest's permission does not have the given value.
func (w *world) topicsWithout(value string) (topics []string) {
	w.Lock()
	defer w.Unlock()
	for i := range secretTopicCount {
		if w.registers[permissionKind+secretTopic(i)].values(time.Now())[0] != value {
			topics = append(topics, secretTopic(i))
		}
	}
	return topics
}

func canSetPermission(value string) func(*world) bool {
	return func(w *world) bool { return len(w.topicsWithout(value)) > 0 }
}

// setPermission returns a step that grants or revokes a permission of the guest. The change must be
// visible immediately.
func setPermission(value string) func(*world) {
	return func(w *world) {
		resource, args := pick(w.rng, w.topicsWithout(value)...), []string{"acl", "delete", "--yes", "--if-exists"}
		if value == granted {
			args = []string{"acl", "create"}
		}
		name := permissionKind + resource
		confirm := w.beginChange(name, value)
		done := w.kctl(w.live, append(args, "--allow", guest, "--op", "describe", "--topic", resource)...)
		confirm()
		w.expectEffect(w.live, done, func(ctx context.Context, _ *kgo.Client) error {
			seen := map[string]string{}
			return cmp.Or(w.readPermissions(ctx, w.live, seen), assertEffect(seen[name] == value, "the %s is %q", name, seen[name]))
		})
	}
}

// searchByTime looks for a timestamp among late, early and equal ones.
func (w *world) searchByTime() {
	back := randomSeconds(w.rng, 0, 10)
	var problems []string
	w.retryUntil(invUsability, func() error {
		return w.withClient(w.live, admin, func(ctx context.Context, cl *kgo.Client) error {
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
					if after[p].start <= r.Offset && r.Offset < at && !r.timestamp.Before(wanted) {
						problems = append(problems, fmt.Sprintf("a search by time passes over %d of clicks-%d", r.Offset, p))
					}
				}
			}
			return nil
		})
	})
	w.reportViolations(invDurability, w.live.name, problems...)
}

type token struct {
	ID, Password string
	site         *site
	made         time.Time
}

// badAuthInterval is so long that the brokers treat each failed authentication as an isolated
// mistake, and correctly raise no alarm.
const badAuthInterval = 2 * time.Minute

// useTokens creates a delegation token, which must work. The previous token must be rejected if it
// has expired.
func (w *world) useTokens() {
	authenticate := func(t token) error {
		return w.withClient(t.site, scram.Auth{User: t.ID, Pass: t.Password, IsToken: true},
			func(ctx context.Context, cl *kgo.Client) error { return cl.Ping(ctx) })
	}
	old := w.token
	hasExpired := old.site != nil && !old.site.lost && time.Since(old.made) > tokenLifetime+5*time.Second
	if hasExpired && time.Since(w.triedExpired) > badAuthInterval {
		w.triedExpired = time.Now()
		if err := authenticate(old); err == nil {
			w.reportViolations(invDurability, old.site.name, "a delegation token works after it has expired")
		} else if errors.Is(err, kerr.SaslAuthenticationFailed) {
			w.countEvent("a token expires", old.ID)
		}
	}
	asked := time.Now()
	w.token = decode[token](w, w.kctl(w.live, "token", "create", "-o", "json"))
	w.token.site, w.token.made = w.live, time.Now()
	err := authenticate(w.token)
	if errors.Is(err, kerr.SaslAuthenticationFailed) && !w.disturbed(asked.Add(-requestTimeout)) &&
		time.Since(asked) < tokenLifetime {
		w.reportViolations(invAccurateStatus, w.live.name, "a new delegation token is rejected")
	}
}

// recreateTopic deletes a topic and creates it again. The mirror topic must be recovered before a
// failover.
func (w *world) recreateTopic() {
	name := pick(w.rng, changeableTopics...)
	w.deleteTopic(name)
	w.deleteOffsets(" in " + name + "-")
	w.createTopic(name)
	w.startApps()
	w.catchUp()
}

func (w *world) deleteTopic(name string) {
	w.stopApps(name)
	w.expectEffect(w.live, w.kctl(w.live, "topic", "delete", name, "--yes"), func(ctx context.Context, cl *kgo.Client) error {
		topics, err := kadm.NewClient(cl).ListTopics(ctx)
		return cmp.Or(err, assertEffect(!topics.Has(name), "%s still exists", name))
	})
}

func (w *world) topicNames() []string { return slices.Sorted(maps.Keys(w.topics)) }
