package soak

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

// A mirror is named after its source site, as in docs/standby.md.

type mirrorStatus struct {
	Topics []struct{ Name, State string }
}

// recreateMirror makes the other site mirror the live one, after a failover or a cutover.
func (w *world) recreateMirror() {
	if w.other.lost {
		w.logStep("%s is back", w.other.name)
		w.restartFailedSite(w.other)
	}
	w.retryUntil(invRecovery, func() error { return w.awaitBrokers(w.other) })
	var before siteView
	if !w.caughtUp.IsZero() {
		before, _ = w.observeWithRetry(w.other)
	}
	if w.live == w.main {
		w.deleteMirror(w.main, w.standby.name)
	}
	w.deleteMirror(w.other, w.live.name)
	w.kctl(w.other, "mirror", "create", w.live.name, "--from", strings.Join(w.live.seeds, ","),
		"--mirror-config", w.adminConfigPath(w.live))
	w.mirrored = true
	w.catchUpFrom(before)
}

func (w *world) deleteMirror(s *site, name string) {
	if slices.Contains(strings.Fields(w.kctl(s, "mirror", "list", "-o", "name").out), name) {
		w.kctl(s, "mirror", "delete", name, "--yes")
	}
}

// repairMirror handles failed partitions as the manual describes: it deletes the mirror topics of
// deleted topics, and recovers the others. It also runs the recovery if the error of the last
// mirror command recommended it.
func (w *world) repairMirror(last error) error {
	status := w.runKctl(w.other, "mirror", "status", w.live.name, "-o", "json")
	if status.status != 0 {
		return status.err()
	}
	rejected, _ := errors.AsType[commandError](last)
	failed := strings.Contains(rejected.stderr+rejected.out, "`kctl mirror recover")
	for _, t := range decode[mirrorStatus](w, status).Topics {
		if t.Name == restoredTopic {
			w.logStep("%s: kctl topic delete %s", w.other.name, t.Name)
			w.runKctl(w.other, "topic", "delete", t.Name, "--yes")
		} else if t.State == "FAILED" {
			failed = true
		}
	}
	if !failed {
		return nil
	}
	w.logStep("%s: kctl mirror recover %s --yes", w.other.name, w.live.name)
	w.tally.add("fixes", "recover a mirror", 1)
	args := []string{"mirror", "recover", w.live.name, "--yes", "-o", "json"}
	a := w.runKctl(w.other, args...)
	if a.status != 0 && strings.Contains(a.stderr, "--discard-older") {
		a = w.runKctl(w.other, append(args, "--discard-older")...) // the model still requires every record
	}
	if a.status != 0 {
		return a.err()
	}
	for _, row := range decode[[]struct{ Topic, Reason string }](w, a) {
		if t := w.topics[row.Topic]; t != nil && !t.mayBlockMirror() {
			w.reportViolations(invAlarms, w.other.name, fmt.Sprintf("the copy of %s has failed without a cause: %s", t.name, row.Reason))
		}
	}
	return nil
}

// catchUp waits until the mirror reports that it has caught up, and checks that this is true.
func (w *world) catchUp() { w.catchUpFrom(siteView{}) }

// catchUpFrom also requires that the mirror topics have kept the records that they had before the
// mirror adopted them.
func (w *world) catchUpFrom(before siteView) {
	if !w.mirrored {
		return
	}
	var since time.Time
	var v siteView
	var err error
	w.retryUntil(invRecovery, func() error {
		since = w.letMirrorPoll()
		if err = w.repairMirror(err); err == nil {
			err = w.runKctl(w.other, "mirror", "status", w.live.name, "--wait", "--timeout", "5s").err()
		}
		if err == nil && w.disturbed(since) {
			return errors.New("the mirror has caught up only during faults, when its word may be old")
		}
		if err == nil {
			v = w.checkMirror("`kctl mirror status` says caught up", since)
		}
		return err
	})
	w.caughtUp = since
	w.Lock()
	defer w.Unlock()
	for name, logs := range v.logs {
		t := w.topics[name]
		w.reportViolations(invDurability, w.other.name, t.checkFailback(before.logs[name], logs)...)
		t.markMirrored(time.Now())
		for p, l := range logs {
			if trimmed := t.minLogStart[int32(p)]; trimmed > 0 && l.start >= trimmed && name == orders {
				w.countEvent("a copy follows a trim", name, p, trimmed)
			}
		}
	}
}

// letMirrorPoll returns a time that the mirror's next status covers. The status reflects the
// mirror's last poll of the source, which is stale while a fault makes the source unreachable.
func (w *world) letMirrorPoll() (since time.Time) {
	for w.fault != nil || time.Now().Before(w.tcpRecoveredAt) {
		w.sleepFor(50 * time.Millisecond)
	}
	since = time.Now()
	w.sleepFor(3 * mirrorPollInterval)
	return since
}

// checkMirror isolates the source, so that no more records arrive, and then reads and checks the
// mirror topics.
func (w *world) checkMirror(reportedStatus string, since time.Time) (v siteView) {
	before := w.nemesis // this isolation must not exempt anything later
	w.due = time.Time{}
	w.beginFault((*world).isolateSource, nil)
	w.logStep("%s: %s", w.other.name, reportedStatus)
	err := w.retryFor(recoveryTimeout, func() (err error) {
		v, err = w.observe(w.other)
		return err
	})
	w.heal()
	w.sleepFor(time.Until(w.tcpRecoveredAt))
	w.nemesis = before
	if err != nil {
		w.reportTimeout(invAccurateStatus, reportedStatus, err)
		w.abortRun()
	}
	w.checkView(invAccurateStatus, fmt.Sprintf("%s, but on %s", reportedStatus, w.other.name), v, since, true)
	w.tally.add("judged", "copies", 1)
	return v
}

func (w *world) isolateSource(*broker) (heal func()) {
	if network.InHubNamespace() {
		network.Partition(w.t, hostsOf(w.live.brokers...), hostsOf(w.other.brokers...))
		return w.networkHealer()
	}
	var heals []func()
	for _, b := range w.live.brokers {
		heals = append(heals, w.pauseBroker(b))
	}
	return func() { runConcurrently(heals...) }
}

// makeMirrorLag makes a mirror fall behind with the command hold, and lets it catch up with the
// command release. If the mirror reports in between that it has caught up or is equal, that report
// is checked.
func (w *world) makeMirrorLag(hold, release []string, effect clientWork) {
	w.catchUp()
	done := w.kctl(w.other, hold...)
	for range 4 {
		w.writeNotes(250)
	}
	since := w.letMirrorPoll()
	if w.runKctl(w.other, "mirror", "status", w.live.name, "--wait", "--timeout", "1s").status == 0 && !w.disturbed(since) {
		w.checkMirror("`kctl mirror status` says caught up", since)
	}
	if w.runKctl(w.other, w.verifyArgs("--wait", "1s")...).status == 0 {
		w.checkMirror("`kctl mirror verify` finds no difference", since)
	}
	if effect != nil {
		w.expectEffect(w.other, done, effect)
	}
	w.kctl(w.other, release...)
	w.catchUp()
}

func (w *world) pauseMirror() {
	w.makeMirrorLag([]string{"mirror", "pause", w.live.name}, []string{"mirror", "resume", w.live.name},
		func(ctx context.Context, cl *kgo.Client) error {
			logs, err := readTopic(ctx, cl, notes, w.topics[notes].partitions)
			w.Lock()
			defer w.Unlock()
			last := slices.Max(slices.Collect(maps.Keys(w.topics[notes].writes)))
			return cmp.Or(err, assertEffect(!valuesIn(logs)[last], "the copy has a later record"))
		})
}

func (w *world) throttleMirror() {
	const rate = "mirror.replication.throttled.rate"
	w.makeMirrorLag([]string{"config", "set", "broker", "default", rate + "=2000"},
		[]string{"config", "unset", "broker", "default", rate}, nil)
	w.retryUntil(invRecovery, func() error {
		err := w.verifyMirror()
		if err != nil {
			w.catchUp()
		}
		return err
	})
}

func (w *world) verifyArgs(flags ...string) []string {
	return append([]string{"mirror", "verify", w.live.name, "--mirror-config", w.adminConfigPath(w.live), "-o", "json"}, flags...)
}

// verifyMirror compares the sites.
func (w *world) verifyMirror() error {
	a := w.runKctl(w.other, w.verifyArgs()...)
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

// failOver kills the live site and fails over. The other site has been down before, so it is
// missing the last records, offsets and permissions, which may be in a backup. Afterwards the
// operator trims some records, of which the failed site then has the only copy.
func (w *world) failOver() {
	w.catchUp()
	away := randomSeconds(w.rng, 1, 8)
	w.logStep("FAULT %s is away for %s", w.other.name, away)
	w.failSite(w.other)
	w.writeNotes(20)
	if canSetPermission("")(w) && w.rng.IntN(2) == 0 {
		setPermission("")(w)
	} else if canSetPermission(granted)(w) {
		setPermission(granted)(w)
	}
	w.sleepFor(away)
	if atMain(w) {
		w.backUp()
		w.dropBackups()
	}
	w.logStep("FAULT %s is lost", w.live.name)
	w.failSite(w.live)
	w.stopApps()
	w.restartFailedSite(w.other)
	w.kctl(w.other, "mirror", "failover", w.live.name, "--yes")
	w.switchSites(true)
	start, _ := w.bounds(notes, 0)
	w.trimBefore(notes, 0, start+3)
}

func (w *world) cutOver() {
	w.stopApps()
	args := []string{"mirror", "cutover", w.live.name, "--timeout", "20s", "--yes"}
	w.logStep("%s: kctl %s", w.other.name, strings.Join(args, " "))
	w.retryUntil(invRecovery, func() error {
		err := w.runKctl(w.other, args...).err()
		if err != nil {
			_ = w.repairMirror(err) // the next attempt shows whether it worked
		}
		return err
	})
	w.switchSites(false)
}

// switchSites checks the site that has just become writable, and switches the clients to it.
func (w *world) switchSites(failover bool) {
	w.live, w.other, w.mirrored = w.other, w.live, false
	w.clearJobAcks()
	w.maybeKillNow(w.live)
	v, now := w.observeWithRetry(w.live)
	if failover {
		w.checkView(invAccurateStatus, fmt.Sprint(w.live.name, " after the failover"), v, w.caughtUp, true)
	}
	w.Lock()
	for name, logs := range v.logs {
		if failover {
			w.topics[name].failOver(logs, w.caughtUp, now)
		} else {
			w.topics[name].switchSite(logs, now)
		}
	}
	if failover {
		w.exactlyOnceFrom = w.values + 1
		w.failOverRegisters(w.other.name, v.registers, w.caughtUp, now)
	}
	w.Unlock()
	w.checkLiveView(invAccurateStatus, v, now)
	w.Lock()
	w.resolveDivergences(w.live.name, v.registers, now)
	w.Unlock()
	w.kctl(w.live, "schema", "adopt")
	w.retryUntil(invAccurateStatus, func() error { return w.registerSchemaAt(w.live) })
	for _, name := range w.topicNames() { // a failover drops pending policy changes
		if t := w.topics[name]; len(t.policies) > 1 {
			w.applyPolicy(t)
		}
	}
}
