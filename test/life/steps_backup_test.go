package life

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/archive/objects/objectstest/s3test"
)

const restoredTopic = "restored"

type backup struct {
	Name, State string
	asked       time.Time // it has all that was known then
}

// backUp makes a complete backup, which stays until it is deleted.
func (w *world) backUp() (b backup) {
	w.tell("main: kctl backup create --keep")
	asked := time.Now()
	w.until(recovers, func() error {
		a := w.run(w.main, "backup", "create", "--keep", "-o", "json")
		if a.out != "" {
			b = decode[[]backup](w, a)[0]
		}
		if a.status == 0 && b.State == "complete" {
			return nil
		}
		if w.fault == nil {
			w.makeHealthy(w.main)
		}
		return refusal{a}
	})
	w.tally.add("steps", "back up", 1)
	b.asked = asked
	w.killAtOnce(w.main)
	return b
}

// judgeLastBackup verifies the backup that the main site calls its last good one, unless that is
// older than the listing which must have found the last lost object.
func (w *world) judgeLastBackup() {
	if w.main.lost {
		return
	}
	status := w.run(w.main, "backup", "status", "-o", "json")
	if status.status != 0 {
		return
	}
	good := decode[struct {
		Name string    `json:"last_good_point"`
		Time time.Time `json:"last_good_time"`
	}](w, status)
	if !good.Time.After(w.objectsLost.Add(listingTime)) {
		return
	}
	w.tally.add("judged", "good backups", 1)
	if a := w.run(w.main, "backup", "verify", good.Name, "--deep"); a.status == unhealthyStatus {
		w.refute(truthful, w.main.name, fmt.Sprint("a backup is called good, but ", a))
	}
}

// dropBackups deletes the backups that never expire. An attempt that failed may have made one.
func (w *world) dropBackups() {
	type listed struct {
		Name    string
		Expires *string
	}
	for _, b := range decode[[]listed](w, w.kctl(w.main, "backup", "list", "-o", "json")) {
		if b.Expires == nil {
			w.kctl(w.main, "backup", "delete", b.Name, "--yes")
		}
	}
}

// restore runs a restore until it is done, and returns its notes. After an interruption the brokers
// go on with it.
func (w *world) restore(s *site, args ...string) (notes string) {
	args = slices.Concat([]string{"backup", "restore", "--yes"}, args)
	w.tell("%s: kctl %s", s.name, strings.Join(args, " "))
	again := false
	w.until(truthful, func() error {
		a := w.run(s, args...)
		if again && a.status == existsStatus {
			a = w.run(s, "backup", "status", "--wait")
		}
		again, notes = true, notes+a.said+a.out
		return a.err()
	})
	return notes
}

// restoreTopic restores a topic beside the live one, or deletes it and brings it back.
func (w *world) restoreTopic() bool {
	if w.live != w.main {
		return false
	}
	name := pick(w.dice, changeable...)
	if w.dice.IntN(2) == 0 {
		w.restoreDeleted(name)
	} else {
		w.restoreBeside(name)
	}
	w.dropBackups()
	w.startApps()
	w.catchUp()
	return true
}

func (w *world) restoreDeleted(name string) {
	w.stopApps(name)
	b := w.backUp()
	w.explainDeletion()
	w.kctl(w.main, "topic", "delete", name, "--yes")
	notes := w.restore(w.main, "--topic", name, "--point", b.Name)
	for _, a := range w.apps { // a member that could not leave stays until its session ends
		if strings.Contains(notes, fmt.Sprintf("%q has members", a.name)) {
			w.forget(" " + a.name + " in " + name + "-")
		}
	}
	w.killAtOnce(w.main)
	w.judgeLiveSite(truthful)
}

func (w *world) restoreBeside(name string) {
	b := w.backUp()
	w.restore(w.main, "--topic", name, "--as", restoredTopic, "--point", b.Name)
	var logs []log
	w.until(truthful, func() error {
		return w.as(w.main, admin, func(ctx context.Context, cl *kgo.Client) (err error) {
			logs, err = readTopic(ctx, cl, restoredTopic, w.topics[name].partitions)
			return err
		})
	})
	w.judgeView(truthful, "the restored "+name, view{logs: map[string][]log{name: logs}}, b.asked, false)
	w.explainDeletion()
	w.kctl(w.main, "topic", "delete", restoredTopic, "--yes")
}

// drill restores the whole main site into a scratch broker. That broker does not compact, so that
// the judge sees what the backup holds.
func (w *world) drill() bool {
	if w.live != w.main {
		return false
	}
	b := w.backUp()
	keys := slices.DeleteFunc(slices.Clone(w.store), func(s string) bool { return s == "karst.store="+s3test.URL })
	scratch := w.newSite(drillSite, 1, append(keys, "log.cleaner.enable=false")...)
	defer scratch.brokers[0].Kill()
	w.start(scratch.brokers...)
	w.until(recovers, func() error { return w.awaitBrokers(scratch) })
	w.restore(scratch, "--from", s3test.URL, "--point", b.Name)
	var v view
	w.until(truthful, func() (err error) {
		v, err = w.look(scratch)
		return err
	})
	w.judgeView(truthful, "the drill", v, b.asked, false)
	w.Lock()
	// Replicas compact on their own, and a leader that has just taken over needs a moment.
	wrong := w.judgeBackup(v.logs, b.asked.Add(-erasedWithin-20*time.Second))
	wrong = append(wrong, w.judgeCopier(v.logs[payments], v.logs[copies], false)...)
	w.Unlock()
	w.refute(truthful, "the drill", wrong...)
	w.tally.add("judged", "drills", 1)
	scratch.brokers[0].Kill()
	w.check(os.RemoveAll(scratch.brokers[0].Data))
	w.dropBackups()
	return true
}
