package soak

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
)

const restoredTopic = "restored"

type backup struct {
	Name, State string
	requestedAt time.Time // it has everything that was acknowledged by then
}

// backUp makes a complete backup, which stays until it is deleted.
func (w *world) backUp() (b backup) {
	w.logStep("main: kctl backup create --keep")
	asked := time.Now()
	w.retryUntil(invRecovery, func() error {
		a := w.runKctl(w.main, "backup", "create", "--keep", "-o", "json")
		if a.out != "" {
			b = decode[[]backup](w, a)[0]
		}
		if a.status == 0 && b.State == "complete" {
			return nil
		}
		if w.fault == nil {
			w.makeHealthy(w.main)
		}
		return commandError{a}
	})
	b.requestedAt = asked
	w.maybeKillNow(w.main)
	return b
}

// loseObjects deletes some objects from the store. It waits until the cluster must have noticed,
// and then restores the first backup that the cluster reports as good.
func (w *world) loseObjects() {
	const listingTime = 8 * time.Second
	var names []string
	w.retryUntil(invRecovery, func() error {
		for _, o := range w.listStore() {
			if strings.HasSuffix(o.Name, ".piece") || strings.HasSuffix(o.Name, ".catalog") {
				names = append(names, o.Name)
			}
		}
		return errorUnless(len(names) > 0, "nothing is uploaded")
	})
	slices.Sort(names)
	for range 3 { // many are needed only by old backups
		name := pick(w.faultRNG, names...)
		w.logStep("FAULT lost object: %s", name)
		w.must(w.objects.Delete(context.Background(), name))
	}
	w.sleepFor(listingTime)
	noticed := time.Now()
	w.drill(func() (b backup) {
		w.retryUntil(invRecovery, func() error {
			w.makeHealthy(w.main)
			good := decode[struct {
				Name string    `json:"last_good_point"`
				Time time.Time `json:"last_good_time"`
			}](w, w.kctl(w.main, "backup", "status", "-o", "json"))
			b = backup{Name: good.Name, requestedAt: noticed}
			w.sleepFor(time.Second)
			return errorUnless(good.Time.After(noticed.Add(time.Second)), "no backup is good since %s", good.Time)
		})
		w.bucket.SetFault(objstoretest.Fault{Err: objstoretest.ErrUnavailable}, objstore.OpDelete) // it would expire in seconds
		return b
	})
	w.bucket.SetFaultFunc(nil)
}

// dropBackups deletes the backups that never expire. An attempt that failed may have made one.
func (w *world) dropBackups() {
	type listed struct {
		Name    string
		Expires *string
	}
	all := decode[[]listed](w, w.kctl(w.main, "backup", "list", "-o", "json"))
	for _, b := range slices.DeleteFunc(all, func(b listed) bool { return b.Expires != nil }) {
		done := w.kctl(w.main, "backup", "delete", b.Name, "--yes")
		isBackup := func(o objstore.Object) bool { return strings.HasPrefix(o.Name, "points/"+b.Name) }
		if slices.ContainsFunc(w.listStore(), isBackup) {
			w.reportViolations(invAccurateStatus, w.main.name, fmt.Sprintf("`%s` is done, but the store still has the backup", done.command))
		}
	}
}

// restore retries a restore until it is done, and returns its output. If the command is
// interrupted, the brokers continue the restore.
func (w *world) restore(s *site, args ...string) (output string) {
	args = slices.Concat([]string{"backup", "restore", "--yes"}, args)
	w.logStep("%s: kctl %s", s.name, strings.Join(args, " "))
	again := false
	w.retryUntil(invAccurateStatus, func() error {
		a := w.runKctl(s, args...)
		if again && a.status == existsStatus {
			a = w.runKctl(s, "backup", "status", "--wait")
		}
		again, output = true, output+a.stderr+a.out
		return a.err()
	})
	return output
}

// restoreDeleted deletes a topic, and restores it from a backup.
func (w *world) restoreDeleted() {
	name := pick(w.rng, changeableTopics...)
	w.stopApps(name)
	b := w.backUp()
	w.deleteTopic(name)
	w.topics[name].recreated = true
	output := w.restore(w.main, "--topic", name, "--point", b.Name)
	for _, a := range w.apps { // a member that could not leave stays until its session ends
		if strings.Contains(output, fmt.Sprintf("%q has active members", a.name)) {
			w.deleteOffsets(" " + a.name + " in " + name + "-")
		}
	}
	w.maybeKillNow(w.main)
	w.checkLiveSite(invAccurateStatus)
	w.applyPolicy(w.topics[name]) // the restore has raised the retention
	w.dropBackups()
	w.startApps()
	w.catchUp()
}

// restoreUnderNewName restores a topic under another name.
func (w *world) restoreUnderNewName() {
	name := pick(w.rng, changeableTopics...)
	b := w.backUp()
	w.restore(w.main, "--topic", name, "--as", restoredTopic, "--point", b.Name)
	var logs []log
	w.retryUntil(invAccurateStatus, func() error {
		return w.withClient(w.main, admin, func(ctx context.Context, cl *kgo.Client) (err error) {
			logs, err = readTopic(ctx, cl, restoredTopic, w.topics[name].partitions)
			return err
		})
	})
	w.checkView(invAccurateStatus, "the restored "+name, siteView{logs: map[string][]log{name: logs}}, b.requestedAt, false)
	w.deleteTopic(restoredTopic)
	w.dropBackups()
	w.catchUp()
}

func (w *world) drillNewBackup() {
	var b backup
	w.drill(func() backup {
		w.writeNotes(5)
		b = w.backUp()
		return b
	})
	w.verifyBackup(b)
	w.dropBackups()
}

// verifyBackup checks `kctl backup verify` with a backup that has been restored successfully. The
// command must report it as intact, but must fail through an endpoint that hides one of its
// objects.
func (w *world) verifyBackup(b backup) {
	demand := func(status int, backup string, flags ...string) {
		w.logStep("main: kctl backup verify, of a backup that %s", backup)
		w.retryUntil(invRecovery, func() error {
			a := w.runKctl(w.main, append([]string{"backup", "verify", b.Name, "--deep"}, flags...)...)
			switch {
			case a.status == status:
			case a.status == 0 || a.status == unhealthyStatus && !w.disturbed(a.began):
				w.reportViolations(invAccurateStatus, w.main.name, fmt.Sprintf("the backup %s, but %v", backup, a))
			default:
				return commandError{a}
			}
			return nil
		})
	}
	demand(0, "can be restored")
	var hidden atomic.Value // the first data object that is requested
	endpoint := w.serve(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		path := r.URL.Path
		if strings.HasSuffix(path, ".piece") && (hidden.CompareAndSwap(nil, path) || hidden.Load() == path) {
			http.Error(out, "<Error><Code>NoSuchKey</Code></Error>", http.StatusNotFound)
			return
		}
		w.bucket.ServeHTTP(out, r)
	}))
	flags := []string{"--from", s3test.URL, "--set", "karst.store.endpoint=" + endpoint}
	for _, setting := range w.store {
		if name, _, _ := strings.Cut(setting, "="); name != "karst.store" && name != "karst.store.endpoint" {
			flags = append(flags, "--set", setting)
		}
	}
	demand(unhealthyStatus, "lacks an object", flags...)
	w.tally.add("judged", "verified backups", 1)
}

// drill restores the whole main site into a scratch broker. That broker does not compact, so that
// the checker sees exactly what the backup holds.
func (w *world) drill(choose func() backup) {
	keys := slices.DeleteFunc(slices.Clone(w.store), func(s string) bool { return s == "karst.store="+s3test.URL })
	scratch := w.newSite(drillSite, mainRacks[:1], append(keys, "log.cleaner.enable=false")...)
	defer w.destroyMachine(scratch.brokers[0])
	w.start(scratch.brokers...)
	w.retryUntil(invRecovery, func() error { return w.awaitBrokers(scratch) })
	b := choose()
	w.restore(scratch, "--from", s3test.URL, "--point", b.Name)
	var v siteView
	w.retryUntil(invAccurateStatus, func() (err error) {
		v, err = w.observe(scratch)
		return err
	})
	w.checkView(invAccurateStatus, "the drill", v, b.requestedAt, false)
	w.Lock()
	// Replicas compact on their own, and a leader that has just taken over needs a moment.
	problems := w.checkBackup(v.logs, b.requestedAt.Add(-maxCompactionLag-20*time.Second))
	problems = append(problems, w.checkCopier(v.logs[payments], v.logs[copies], false)...)
	w.Unlock()
	w.reportViolations(invAccurateStatus, "the drill", problems...)
	w.tally.add("judged", "drills", 1)
}

func (w *world) listStore() (all []objstore.Object) {
	w.must(w.objects.List(context.Background(), "", func(o objstore.Object) error {
		all = append(all, o)
		return nil
	}))
	return all
}
