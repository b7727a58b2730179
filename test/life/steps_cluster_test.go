package life

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/proc"
)

// roll restarts the brokers of a site one by one.
func (w *world) roll(s *site) {
	for _, b := range s.brokers {
		w.tell("restart %s", b)
		w.stop(b)
		b.SetBinary(w.binary)
		w.start(b)
		w.spared = nil
		w.until(recovers, func() error { return w.awaitBrokers(s) })
	}
}

func (w *world) restart() bool {
	s := pick(w.dice, w.live, w.live, w.other)
	if !s.lost {
		w.roll(s)
	}
	return !s.lost
}

// upgrade has no faults, because brokers of the last release would show their own defects.
func (w *world) upgrade() bool {
	w.tell("upgrade from the last release")
	w.binary = proc.Binary(w.t)
	w.roll(w.main)
	w.roll(w.standby)
	return true
}

// resize adds a broker to the main site, or removes one.
func (w *world) resize() bool {
	s := w.main
	if s.lost {
		return false
	}
	w.explain(brokerAway, diskFills)
	if len(s.brokers) == 3 || len(s.brokers) == 4 && w.dice.IntN(3) == 0 {
		b := w.newBroker(s)
		w.tell("add %s", b)
		w.spare(b)
		w.start(b)
		w.until(recovers, func() error { return w.awaitBrokers(s) })
		w.kctl(s, "partition", "rebalance", "--yes", "--wait")
		return true
	}
	b := s.brokers[2+w.dice.IntN(len(s.brokers)-2)] // clients know the first two
	w.spare(b)
	w.kctl(s, "cluster", "decommission", fmt.Sprint(b.id), "--yes")
	w.until(truthful, func() error { return unless(!b.Running(), "%s is removed, but does not end", b) })
	w.judgeErrors()
	s.brokers = slices.DeleteFunc(s.brokers, func(o *broker) bool { return o == b })
	w.check(os.RemoveAll(filepath.Join(w.certs(s), b.address)))
	return true
}

func (w *world) drainBroker() bool {
	if len(w.live.brokers) < 3 {
		return false
	}
	id := fmt.Sprint(pick(w.dice, w.live.brokers...).id)
	w.kctl(w.live, "broker", "drain", id)
	w.pass(seconds(w.dice, 0, 3))
	w.kctl(w.live, "broker", "drain", id, "--undo")
	return true
}

// rotate replaces a secret between brokers. They read the files where the command writes them.
func (w *world) rotate() bool {
	secret := pick(w.dice, "ca", "gossip-key")
	w.explain(brokerAway) // connections with the old certificates are closed
	for _, phase := range []string{"add", "use", "drop", "check"} {
		w.kctl(w.live, "cluster", "rotate", secret, phase, "--dir", w.certs(w.live))
	}
	return true
}

// fillMetadataLog makes Raft take a snapshot and trim its log. No setting shortens that period,
// which ends after 16 MiB of changes.
func (w *world) fillMetadataLog() bool {
	w.tell("%s: change a large setting again and again", w.live.name)
	w.explain(diskFills)
	left := 600
	w.until(recovers, func() error {
		return w.as(w.live, admin, func(ctx context.Context, cl *kgo.Client) error {
			for ; left >= 0; left-- {
				value := fmt.Sprintf("%030000d:1", left)
				change := kadm.AlterConfig{Name: "leader.replication.throttled.replicas", Value: &value}
				if left == 0 {
					change.Op = kadm.DeleteConfig
				}
				answers, err := kadm.NewClient(cl).AlterTopicConfigs(ctx, []kadm.AlterConfig{change}, probeTopic)
				if err != nil || answers[0].Err != nil {
					return errors.Join(err, errors.New("a setting cannot be changed"))
				}
			}
			return nil
		})
	})
	return true
}
