package life

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/network"
)

// A mirror has the name of the site that it copies, as in docs/standby.md.

type mirrorStatus struct {
	Topics []struct{ Name, State string }
}

// mirrorAgain makes the other site a copy of the live one, after a failover or a cut-over.
func (w *world) mirrorAgain() {
	if w.other.lost {
		w.tell("%s is back", w.other.name)
		w.regain(w.other)
	}
	w.until(recovers, func() error { return w.awaitBrokers(w.other) })
	var before view
	if !w.caughtUp.IsZero() {
		before, _ = w.see(w.other)
	}
	if w.live == w.main {
		w.deleteMirror(w.main, w.standby.name)
	}
	w.deleteMirror(w.other, w.live.name)
	w.kctl(w.other, "mirror", "create", w.live.name, "--from", strings.Join(w.live.seeds, ","),
		"--mirror-config", w.login(w.live))
	w.mirrored = true
	w.catchUpFrom(before)
}

func (w *world) deleteMirror(s *site, name string) {
	if slices.Contains(strings.Fields(w.kctl(s, "mirror", "list", "-o", "name").out), name) {
		w.kctl(s, "mirror", "delete", name, "--yes")
	}
}

// mendMirror treats failed partitions as the manual says: it deletes the copies of deleted topics,
// and recovers the others. It also recovers if the last attempt to use the mirror has advised that.
func (w *world) mendMirror(last error) error {
	status := w.run(w.other, "mirror", "status", w.live.name, "-o", "json")
	if status.status != 0 {
		return status.err()
	}
	refused, _ := errors.AsType[refusal](last)
	failed := strings.Contains(refused.said+refused.out, "`kctl mirror recover")
	for _, t := range decode[mirrorStatus](w, status).Topics {
		if t.Name == restoredTopic {
			w.tell("%s: kctl topic delete %s", w.other.name, t.Name)
			w.run(w.other, "topic", "delete", t.Name, "--yes")
		} else if t.State == "FAILED" {
			failed = true
		}
	}
	if !failed {
		return nil
	}
	w.tell("%s: kctl mirror recover %s --yes", w.other.name, w.live.name)
	w.tally.add("fixes", "recover a mirror", 1)
	args := []string{"mirror", "recover", w.live.name, "--yes", "-o", "json"}
	a := w.run(w.other, args...)
	if a.status != 0 && strings.Contains(a.said, "--discard-older") {
		a = w.run(w.other, append(args, "--discard-older")...) // the ledger gives up nothing for it
	}
	if a.status != 0 {
		return a.err()
	}
	for _, row := range decode[[]struct{ Topic, Reason string }](w, a) {
		if t := w.topics[row.Topic]; t != nil && !t.mayContradictCopy() {
			w.refute(alarms, w.other.name, fmt.Sprintf("the copy of %s has failed without a cause: %s", t.name, row.Reason))
		}
	}
	return nil
}

// catchUp waits until the mirror says that it has caught up, and holds the copy to that.
func (w *world) catchUp() { w.catchUpFrom(view{}) }

// catchUpFrom also demands that the copy has kept what it had before it was adopted.
func (w *world) catchUpFrom(before view) {
	if !w.mirrored {
		return
	}
	var since time.Time
	var v view
	var err error
	w.until(recovers, func() error {
		since = w.letMirrorPoll()
		if err = w.mendMirror(err); err == nil {
			err = w.run(w.other, "mirror", "status", w.live.name, "--wait", "--timeout", "5s").err()
		}
		if err == nil && w.disturbed(since) {
			return errors.New("the mirror has caught up only during faults, when its word may be old")
		}
		if err == nil {
			v = w.judgeCopy("`kctl mirror status` says caught up", since)
		}
		return err
	})
	w.caughtUp = since
	w.Lock()
	defer w.Unlock()
	for name, logs := range v.logs {
		t := w.topics[name]
		w.refute(keeps, w.other.name, t.judgeAdoption(before.logs[name], logs)...)
		t.noteCopy(time.Now())
		for p, l := range logs {
			if trimmed := t.mustStart[int32(p)]; trimmed > 0 && l.start >= trimmed && name == orders {
				w.period("a copy follows a trim", name, p, trimmed)
			}
		}
	}
}

// letMirrorPoll returns a time that the mirror's next word covers. It knows the source as of its
// last poll, which is old while a fault hides the source.
func (w *world) letMirrorPoll() (since time.Time) {
	for w.fault != nil || time.Now().Before(w.audible) {
		w.pass(50 * time.Millisecond)
	}
	since = time.Now()
	w.pass(3 * mirrorPolls)
	return since
}

// judgeCopy cuts the source off, so that nothing more arrives, and reads the copy.
func (w *world) judgeCopy(word string, since time.Time) (v view) {
	before := w.nemesis // this is no fault that excuses anything later
	w.due = time.Time{}
	w.begin((*world).hideSource, nil)
	w.tell("%s: %s", w.other.name, word)
	err := w.within(patience, func() (err error) {
		v, err = w.look(w.other)
		return err
	})
	w.heal()
	w.pass(time.Until(w.audible))
	w.nemesis = before
	if err != nil {
		w.tooLate(truthful, word, err)
		w.end()
	}
	w.judgeView(truthful, fmt.Sprintf("%s, but on %s", word, w.other.name), v, since, true)
	w.tally.add("judged", "copies", 1)
	return v
}

func (w *world) hideSource(*broker) (heal func()) {
	if network.Joined() {
		network.Apart(w.t, hostsOf(w.live.brokers...), hostsOf(w.other.brokers...))
		return w.mendNetwork()
	}
	var heals []func()
	for _, b := range w.live.brokers {
		heals = append(heals, w.pause(b))
	}
	return func() { together(heals...) }
}

// holdMirrorBack keeps a mirror behind, with two commands that begin and end that. Any good word in
// between is held against the copy.
func (w *world) holdMirrorBack(hold, release []string, effect clientWork) {
	w.catchUp()
	done := w.kctl(w.other, hold...)
	for range 4 {
		w.writeNotes(250)
	}
	since := w.letMirrorPoll()
	if w.run(w.other, "mirror", "status", w.live.name, "--wait", "--timeout", "1s").status == 0 && !w.disturbed(since) {
		w.judgeCopy("`kctl mirror status` says caught up", since)
	}
	if w.run(w.other, w.verification("--wait", "1s")...).status == 0 {
		w.judgeCopy("`kctl mirror verify` finds no difference", since)
	}
	if effect != nil {
		w.expect(w.other, done, effect)
	}
	w.kctl(w.other, release...)
	w.catchUp()
}

func (w *world) pauseMirror() {
	w.holdMirrorBack([]string{"mirror", "pause", w.live.name}, []string{"mirror", "resume", w.live.name},
		func(ctx context.Context, cl *kgo.Client) error {
			logs, err := readTopic(ctx, cl, notes, w.topics[notes].partitions)
			w.Lock()
			defer w.Unlock()
			last := slices.Max(slices.Collect(maps.Keys(w.topics[notes].writes)))
			return cmp.Or(err, holds(!valuesIn(logs)[last], "the copy has a later record"))
		})
}

func (w *world) throttleMirror() {
	const rate = "mirror.replication.throttled.rate"
	w.holdMirrorBack([]string{"config", "set", "broker", "default", rate + "=2000"},
		[]string{"config", "unset", "broker", "default", rate}, nil)
	w.until(recovers, func() error {
		err := w.verify()
		if err != nil {
			w.catchUp()
		}
		return err
	})
}

func (w *world) verification(flags ...string) []string {
	return append([]string{"mirror", "verify", w.live.name, "--mirror-config", w.login(w.live), "-o", "json"}, flags...)
}

// verify compares the sites.
func (w *world) verify() error {
	a := w.run(w.other, w.verification()...)
	if a.status != unhealthyStatus {
		return a.err()
	}
	type row struct {
		Topic, Result string
		Partition     *int32
		Differences   int64
		Notes         []string
	}
	rows := decode[[]row](w, a)
	w.Lock()
	defer w.Unlock()
	for _, r := range rows {
		t := w.topics[r.Topic]
		excused := t != nil && r.Partition != nil && t.compactionExplains(*r.Partition, r.Differences)
		if r.Result != "equal" && r.Result != "empty" && r.Result != "missing" && !excused {
			return fmt.Errorf("`kctl mirror verify` keeps finding %+v", r)
		}
	}
	return nil
}

// failOver loses the live site. The other one has been away before, so it lacks the last records,
// offsets and permissions, which may be in a backup. Afterwards the operator trims some records, of
// which the lost site then has the only copy.
func (w *world) failOver() {
	w.catchUp()
	away := seconds(w.dice, 1, 8)
	w.tell("FAULT %s is away for %s", w.other.name, away)
	w.lose(w.other)
	w.writeNotes(20)
	if canToggle("")(w) && w.dice.IntN(2) == 0 {
		toggle("")(w)
	} else if canToggle(granted)(w) {
		toggle(granted)(w)
	}
	w.pass(away)
	if atMain(w) {
		w.backUp()
		w.dropBackups()
	}
	w.tell("FAULT %s is lost", w.live.name)
	w.lose(w.live)
	w.stopApps()
	w.regain(w.other)
	w.kctl(w.other, "mirror", "failover", w.live.name, "--yes")
	w.switchSites(true)
	start, _ := w.bounds(notes, 0)
	w.trimBefore(notes, 0, start+3)
}

func (w *world) cutOver() {
	w.stopApps()
	args := []string{"mirror", "cutover", w.live.name, "--timeout", "20s", "--yes"}
	w.tell("%s: kctl %s", w.other.name, strings.Join(args, " "))
	w.until(recovers, func() error {
		err := w.run(w.other, args...).err()
		if err != nil {
			_ = w.mendMirror(err) // the next attempt tells
		}
		return err
	})
	w.switchSites(false)
}

// switchSites judges the site that has just been opened, and gives it to the clients.
func (w *world) switchSites(failover bool) {
	w.live, w.other, w.mirrored = w.other, w.live, false
	w.forgetAnswers()
	w.killAtOnce(w.live)
	v, now := w.see(w.live)
	if failover {
		w.judgeView(truthful, fmt.Sprint(w.live.name, " after the failover"), v, w.caughtUp, true)
	}
	w.Lock()
	for name, logs := range v.logs {
		if failover {
			w.topics[name].failOver(logs, w.caughtUp, now)
		} else {
			w.topics[name].move(logs, now)
		}
	}
	if failover {
		w.exactFrom = w.values + 1
		w.failOverFacts(w.other.name, v.facts, w.caughtUp, now)
	}
	w.Unlock()
	w.judgeLiveView(truthful, v, now)
	w.Lock()
	w.endRivals(w.live.name, v.facts, now)
	w.Unlock()
	w.kctl(w.live, "schema", "adopt")
	w.until(truthful, func() error { return w.registerAt(w.live) })
	for _, name := range w.topicNames() { // a failover drops the policies that are pending
		if t := w.topics[name]; len(t.policies) > 1 {
			w.applyPolicy(t)
		}
	}
}
