package life

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A mirror has the name of the site that it copies, as in docs/standby.md.

type mirrorStatus struct {
	Topics []struct{ Name, State string }
}

// mirrorAgain makes the other site a copy of the live one, after a failover or a cut-over.
func (w *world) mirrorAgain() bool {
	if w.mirrored {
		return false
	}
	w.explain(switching)
	if w.other.lost {
		w.tell("%s is back", w.other.name)
		w.regain(w.other)
	}
	w.until(recovers, func() error { return w.awaitBrokers(w.other) })
	if w.live == w.main {
		w.deleteMirror(w.main, w.standby.name)
	}
	w.deleteMirror(w.other, w.live.name)
	w.kctl(w.other, "mirror", "create", w.live.name, "--from", strings.Join(w.live.seeds, ","),
		"--mirror-config", w.login(w.live))
	w.mirrored = true
	w.explainDeletion() // an adopted topic may lack those that were made meanwhile
	w.catchUp()
	return true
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
	w.tally.add("steps", "recover a mirror", 1)
	args := []string{"mirror", "recover", w.live.name, "--yes"}
	a := w.run(w.other, args...)
	if a.status != 0 && strings.Contains(a.said, "--discard-older") {
		a = w.run(w.other, append(args, "--discard-older")...) // the ledger gives up nothing for it
	}
	return a.err()
}

// catchUp waits until the mirror says that it has caught up and equals its source, and holds the
// copy to that.
func (w *world) catchUp() {
	if !w.mirrored {
		return
	}
	var since time.Time
	var v view
	var err error
	w.until(recovers, func() error {
		// The status knows the source as of its last poll. That is old if a fault hides the source.
		since = time.Now()
		w.pass(3 * mirrorPolls)
		err = w.mendMirror(err)
		if err == nil {
			err = w.run(w.other, "mirror", "status", w.live.name, "--wait", "--timeout", "10s").err()
		}
		if err == nil {
			err = w.verify()
		}
		if err == nil {
			v, err = w.look(w.other)
		}
		return err
	})
	w.tell("%s: the mirror has caught up", w.other.name)
	w.judgeView(truthful, "the copy on "+w.other.name, v, since, true)
	w.caughtUp = since
	w.tally.add("judged", "copies", 1)
	for name, logs := range v.logs {
		for p, l := range logs {
			if trimmed := w.topics[name].mustStart[int32(p)]; trimmed > 0 && l.start == trimmed {
				w.period("a copy follows a trim", name, p, trimmed)
			}
		}
	}
}

// verify compares the sites. The manual lets them differ in a topic that no longer compacts.
func (w *world) verify() error {
	a := w.run(w.other, "mirror", "verify", w.live.name, "--mirror-config", w.login(w.live), "-o", "json")
	if a.status != unhealthyStatus {
		return a.err()
	}
	type row struct {
		Topic, Result string
		Notes         []string
	}
	compacts := func(p policy) bool { return p.compact }
	for _, r := range decode[[]row](w, a) {
		t := w.topics[r.Topic]
		excused := t != nil && !t.policy().compact && slices.ContainsFunc(t.policies, compacts)
		if r.Result != "equal" && r.Result != "empty" && !excused {
			return fmt.Errorf("`kctl mirror verify` keeps finding %+v", r)
		}
	}
	return nil
}

func (w *world) checkStandby() bool {
	w.catchUp()
	return w.mirrored
}

// failOver loses the live site. Often the other one has been away before, so that it lacks the
// last records, offsets and permissions.
func (w *world) failOver() bool {
	if !w.mirrored {
		return false
	}
	if w.dice.IntN(3) > 0 {
		away := seconds(w.dice, 3, 15)
		w.tell("FAULT %s is away for %s", w.other.name, away)
		w.lose(w.other)
		w.pass(away)
	}
	w.tell("FAULT %s is lost", w.live.name)
	w.lose(w.live)
	w.stopApps()
	w.explain(switching)
	w.regain(w.other)
	w.kctl(w.other, "mirror", "failover", w.live.name, "--yes")
	w.switchSites(true)
	return true
}

func (w *world) cutOver() bool {
	if !w.mirrored {
		return false
	}
	w.explain(switching)
	w.stopApps()
	args := []string{"mirror", "cutover", w.live.name, "--timeout", "20s"}
	if strings.Contains(w.run(nil, "mirror", "cutover", "--help").out, "--yes") { // 0.3.0 never asks
		args = append(args, "--yes")
	}
	w.tell("%s: kctl %s", w.other.name, strings.Join(args, " "))
	w.until(recovers, func() error {
		err := w.run(w.other, args...).err()
		if err != nil {
			_ = w.mendMirror(err) // the next attempt tells
		}
		return err
	})
	w.switchSites(false)
	return true
}

func (w *world) returnToMain() bool { return w.live == w.standby && w.cutOver() }

// switchSites judges the site that has just been opened, and gives it to the clients.
func (w *world) switchSites(failover bool) {
	w.live, w.other, w.mirrored = w.other, w.live, false
	w.killAtOnce(w.live)
	v, now := w.see(w.live)
	if failover {
		w.judgeView(truthful, fmt.Sprint(w.live.name, " after the failover"), v, w.caughtUp, true)
	}
	w.Lock()
	for name, logs := range v.logs {
		if failover {
			w.topics[name].failOver(logs, w.caughtUp)
		} else {
			w.topics[name].move(logs)
		}
	}
	if failover {
		w.exactFrom = w.values + 1
		w.failOverFacts(v.facts, w.caughtUp, now)
	}
	w.Unlock()
	w.judgeLiveView(truthful, v, now)
	w.kctl(w.live, "schema", "adopt")
	for _, name := range w.topicNames() { // a failover drops the policies that are pending
		if t := w.topics[name]; len(t.policies) > 1 {
			w.kctl(w.live, append([]string{"topic", "alter", name}, t.policy().flags()...)...)
		}
	}
}
