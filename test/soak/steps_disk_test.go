package soak

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit/backdate"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/proc"
)

// These steps begin with a healthy site, because a second fault could lose records.

func (w *world) loseDisk() {
	w.makeHealthy(w.main)
	w.replaceDisk(pick(w.faultRNG, w.main.brokers...))
}

func (w *world) replaceDisk(b *broker) {
	w.logStep("FAULT lost disk: %s", b)
	b.Kill()
	w.must(os.RemoveAll(b.Data))
	w.setFlags(b)
	w.start(b)
}

// The topic annals has no retention setting, so only the brokers' configured default keeps its
// records.
const annals, longRetention, defaultRetention = "annals", "log.retention.hours=8760", "log.retention.hours=168"

// replaceWithDefaultRetention replaces the leader of the topic annals with a broker that has
// Kafka's default retention.
func (w *world) replaceWithDefaultRetention() {
	w.makeHealthy(w.main)
	w.kctl(w.main, "config", "unset", "topic", annals, "retention.ms", "--yes") // a mirror may have stored it
	var old *kgo.Record
	var p kadm.PartitionDetail
	look := func(ctx context.Context, cl *kgo.Client) error {
		topics, err := kadm.NewClient(cl).ListTopics(ctx, annals)
		p = topics[annals].Partitions[0]
		return cmp.Or(err, topics.Error())
	}
	w.retryUntil(invUsability, func() error {
		return w.withClient(w.main, admin, func(ctx context.Context, cl *kgo.Client) error {
			old = &kgo.Record{Topic: annals, Timestamp: time.Now().AddDate(0, -1, 0)}
			return cmp.Or(cl.ProduceSync(ctx, old).FirstErr(), look(ctx, cl))
		})
	})
	b := w.main.brokers[slices.IndexFunc(w.main.brokers, func(b *broker) bool { return int32(b.id) == p.Replicas[0] })]
	b.AddSettings(defaultRetention)
	w.replaceDisk(b)
	w.makeHealthy(w.main)
	w.retryUntil(invRecovery, func() error {
		w.runKctl(w.main, "partition", "elect", annals)
		return cmp.Or(w.withClient(w.main, admin, look), errorUnless(p.Leader == p.Replicas[0], "the annals' first replica never leads"))
	})
	for range 5 { // several rounds of retention
		w.must(backdate.SegmentsPastGracePeriod(vfs.OS(), filepath.Join(b.Data, "log", annals+"-0")))
		w.sleepFor(time.Second)
	}
	w.retryUntil(invDurability, func() error {
		return w.withClient(w.main, admin, func(ctx context.Context, cl *kgo.Client) error {
			starts, err := kadm.NewClient(cl).ListStartOffsets(ctx, annals)
			return cmp.Or(err, starts.Error(),
				errorUnless(starts[annals][0].Offset <= old.Offset, "%s has deleted what the other brokers would keep", b))
		})
	})
	w.retryUntil(invAlarms, func() error {
		found := decode[[]proc.Finding](w, w.runKctl(w.main, "doctor", "--production", "-o", "json"))
		return errorUnless(slices.ContainsFunc(found, func(f proc.Finding) bool {
			return f.Subject == "log.retention.ms" && strings.Contains(f.Evidence, fmt.Sprint("on broker ", b.id))
		}), "doctor does not name the retention of %s", b)
	})
	w.stop(b)
	b.AddSettings(longRetention)
	w.start(b)
}

// snapshot copies the data of a broker while it is stopped, and then writes more records. It
// returns a function that restores the copy.
func (w *world) snapshot(b *broker) (putBack func()) {
	older := filepath.Join(b.machine, "older")
	w.makeHealthy(w.main)
	w.stop(b)
	w.shell(`cp -a "$1" "$2"`, b.Data, older)
	w.start(b)
	w.makeHealthy(w.main)
	w.writeNotes(20)
	return func() {
		w.logStep("FAULT older disk: %s", b)
		w.shell(`rm -r "$1"; mv "$2" "$1"; sync -f "$1"`, b.Data, older) // a later power loss would otherwise corrupt it
	}
}

func (w *world) rollBackDisk() {
	b := pick(w.faultRNG, w.main.brokers...)
	putBack := w.snapshot(b)
	b.Kill()
	putBack()
	w.start(b)
}

// restartSiteWithOlderDisk stops the whole site, one broker after the other. The voters stop last,
// so the last one is left alone in each ISR that allows it. That broker gets an older disk, and
// therefore starts last.
func (w *world) restartSiteWithOlderDisk() {
	w.makeHealthy(w.main)
	type server struct {
		Broker int
		Role   string
	}
	servers := decode[[]server](w, w.kctl(w.main, "cluster", "raft", "list", "-o", "json"))
	var voters, others []*broker
	for _, b := range w.main.brokers {
		if slices.ContainsFunc(servers, func(s server) bool { return s.Broker == b.id && s.Role != "nonvoter" }) {
			voters = append(voters, b)
		} else {
			others = append(others, b)
		}
	}
	order, last := append(others, voters[:len(voters)-1]...), voters[len(voters)-1]
	putBack := w.snapshot(last)
	w.stopApps()
	w.makeHealthy(w.main)
	for _, b := range append(order, last) {
		w.stop(b)
	}
	putBack()
	w.allowingLossAlarms(func() {
		w.launch(order...)
		w.retryUntil(invRecovery, func() error { return w.runKctl(w.main, "cluster", "raft", "list").err() })
		w.start(w.main.brokers...)
	})
}

// loseSitePower simulates a power loss on all machines of the main site. Without fsync, the last
// second of writes may be lost, so in that case the applications stop a while earlier. The notes
// topic always uses fsync.
func (w *world) loseSitePower() {
	w.makeHealthy(w.main)
	if !w.usesFsync {
		w.stopApps()
		w.sleepFor(3 * time.Second)
	}
	w.writeNotes(20)
	w.allowingLossAlarms(func() {
		w.logStep("FAULT power cut of all")
		w.beginFault(func(w *world, _ *broker) func() {
			w.losePower(w.main.brokers...)
			return func() { w.launch(w.main.brokers...) }
		}, nil)
		w.heal()
		w.start(w.main.brokers...)
	})
}

// allowingLossAlarms runs an action after which the cluster cannot know whether it has lost
// records. The cluster may report a possible loss until the operator has applied the fix. The model
// still requires every record.
func (w *world) allowingLossAlarms(do func()) {
	w.lossAlarmWindows = append(w.lossAlarmWindows, interval{time.Now(), time.Now().Add(time.Hour)})
	do()
	w.makeHealthy(w.main)
	w.lossAlarmWindows[len(w.lossAlarmWindows)-1].to = time.Now()
}
