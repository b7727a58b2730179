package soak

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// eventCounters maps metrics to the periodic events that they count.
var eventCounters = map[string]string{
	"karst_txn_expired_ids_total":         "a transactional id expires",
	"karst_archive_uploaded_pieces_total": "an upload",
	"karst_backup_deleted_objects_total":  "garbage collection deletes an object",
}

// growthAllowances limit how much a metric of an idle broker at the end of the run may exceed its
// baseline, which was measured under load after the setup.
var growthAllowances = map[string]float64{
	"go_goroutines": 50, "process_open_fds": 50, "go_memstats_heap_inuse_bytes": 48 << 20,
}

// maxLeftoverBytes is how much the logs on a disk, or the objects in the store, may hold once the
// topics are deleted. It allows for the internal topics and their last backups.
const maxLeftoverBytes = 1 << 20

// metrics returns the sum of each metric's series, or nothing if the broker does not respond.
func (w *world) metrics(b *broker) map[string]float64 {
	sums, text := map[string]float64{}, ""
	_ = w.httpCall(w.t.Context(), b.HTTP+"/metrics", nil, &text)
	for line := range strings.Lines(text) {
		if end := strings.IndexAny(line, "{ "); end > 0 && line[0] != '#' {
			value, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			sums[line[:end]] += value
		}
	}
	return sums
}

// countPeriodicEvents counts the events since the last round. It misses what a killed broker had
// counted, and files that were created and deleted within a round.
func (w *world) countPeriodicEvents() {
	for _, b := range w.brokers() {
		if !b.Running() {
			continue
		}
		sums := w.metrics(b)
		increase := func(metric string) int {
			key := fmt.Sprint(b.PID(), metric)
			before := w.counters[key]
			w.counters[key] = max(before, sums[metric])
			return int(w.counters[key] - before)
		}
		for metric, name := range eventCounters {
			w.tally.add(eventsHeading, name, increase(metric))
		}
		for _, metric := range lossCounters {
			if increase(metric) > 0 {
				w.checkLossAlarm(b.site, interval{w.countersReadAt, time.Now()}, fmt.Sprint(metric, " of ", b))
			}
		}
		walk(b.Data, func(path string, _ int64) {
			if base, err := strconv.Atoi(strings.TrimSuffix(filepath.Base(path), ".log")); err == nil && base > 0 {
				w.countEvent("a segment rolls", b.site.name, filepath.Base(filepath.Dir(path)), filepath.Base(path))
			} else if strings.Contains(path, "/snapshots/") {
				w.countEvent("a snapshot of Raft", filepath.Dir(path))
			}
		})
	}
	w.countersReadAt = time.Now()
	present := map[string]bool{}
	for _, o := range w.listStore() {
		if strings.HasPrefix(o.Name, "points/") {
			present[o.Name] = true
			w.countEvent("a backup", o.Name)
		}
	}
	for name := range w.backups {
		if !present[name] {
			w.countEvent("a backup is deleted", name)
		}
	}
	w.backups = present
}

// walk calls each with the files below a directory and the bytes that they take.
func walk(dir string, each func(path string, bytes int64)) {
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil // files are deleted concurrently
		}
		if info, err := entry.Info(); err == nil {
			each(path, min(info.Size(), info.Sys().(*syscall.Stat_t).Blocks*512))
		}
		return nil
	})
}

func (w *world) recordBaseline() {
	w.baseline = map[string]float64{}
	for _, b := range w.brokers() {
		for metric, value := range w.metrics(b) {
			w.baseline[metric] = max(w.baseline[metric], value)
		}
	}
}

// churnClients connects and disconnects many short-lived clients. Afterwards, the brokers must not
// hold significantly more resources than before.
func (w *world) churnClients() {
	const clients, allowance = 120, 75
	w.makeHealthy(w.live)
	before := map[*broker]map[string]float64{}
	for _, b := range w.live.brokers {
		before[b] = w.clientResources(b)
	}
	for range clients {
		w.retryUntil(invUsability, func() error {
			return w.withClient(w.live, admin, func(ctx context.Context, cl *kgo.Client) error {
				_, err := kadm.NewClient(cl).ListEndOffsets(ctx, probeTopic)
				return err
			})
		})
	}
	w.retryUntil(invBoundedGrowth, func() error {
		for b, then := range before {
			for what, now := range w.clientResources(b) {
				if now > then[what]+allowance {
					return fmt.Errorf("the %s of %s have grown from %.0f to %.0f", what, b, then[what], now)
				}
			}
		}
		return nil
	})
}

// clientResources counts the goroutines and sockets that a client could leak. Other file
// descriptors grow with the number of segments.
func (w *world) clientResources(b *broker) map[string]float64 {
	counts := map[string]float64{}
	w.retryUntil(invUsability, func() error {
		counts["goroutines"] = w.metrics(b)["go_goroutines"]
		return errorUnless(counts["goroutines"] > 0, "%s has no metrics", b)
	})
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", b.PID())) // the pattern is valid
	for _, path := range descriptors {
		if target, _ := os.Readlink(path); strings.HasPrefix(target, "socket:") {
			counts["sockets"]++
		}
	}
	return counts
}

// checkGrowth ends the mirror and deletes the topics. Once the cleanup intervals have passed,
// little data may remain, and the previously expected alarms must have resolved too.
func (w *world) checkGrowth() {
	w.stopApps()
	w.catchUp()
	if w.mirrored {
		w.cutOver()
	}
	w.settle()
	w.deleteMirror(w.main, w.standby.name)
	w.deleteMirror(w.standby, w.main.name)
	for _, s := range []*site{w.main, w.standby} {
		w.kctl(s, append([]string{"topic", "delete", "--yes", probeTopic}, w.topicNames()...)...)
		w.kctl(s, "config", "set", "broker", "default", "karst.delete.grace=1s")
	}
	w.runAndCount(finalHeading, step{name: "prune", perform: (*world).prune})
	w.retryUntil(invBoundedGrowth, func() error {
		var stored int64
		for _, o := range w.listStore() {
			stored += o.Size
		}
		if stored > maxLeftoverBytes {
			return fmt.Errorf("the store keeps %d bytes", stored)
		}
		for _, b := range w.brokers() {
			if err := w.checkBrokerGrowth(b); err != nil {
				return err
			}
		}
		return nil
	})
	w.sleepFor(aftermath + maxNotifyLag) // for the messages in flight
	w.Lock()
	clear(w.topics)
	w.Unlock()
	w.makeHealthy(w.main)
	w.makeHealthy(w.standby)
}

// prune deletes the stray logs. Doctor recommends that, but warns only about large ones.
func (w *world) prune() {
	for _, b := range w.brokers() {
		w.kctl(b.site, "broker", "prune", fmt.Sprint(b.id), "--yes", "--kept")
	}
}

func (w *world) checkBrokerGrowth(b *broker) error {
	var logs int64
	byPartition := map[string]int64{}
	walk(filepath.Join(b.Data, "log"), func(path string, bytes int64) { // audit.log is no segment
		if strings.HasSuffix(path, ".log") || strings.HasSuffix(path, "index") || strings.HasSuffix(path, ".snapshot") {
			logs += bytes
			byPartition[filepath.Base(filepath.Dir(path))] += bytes
		}
	})
	if logs > maxLeftoverBytes {
		return fmt.Errorf("the logs of %s keep %d bytes: %v", b, logs, byPartition)
	}
	sums := w.metrics(b)
	for metric, allowance := range growthAllowances {
		if now, ok := sums[metric]; !ok || now > w.baseline[metric]+allowance {
			return fmt.Errorf("%s of %s has grown from %.0f to %.0f", metric, b, w.baseline[metric], now)
		}
	}
	return nil
}
