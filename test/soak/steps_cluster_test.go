package soak

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// rollingRestart restarts the brokers of a site one by one.
func (w *world) rollingRestart(s *site) {
	for _, b := range s.brokers {
		w.restartBroker(b)
	}
}

func (w *world) restartBroker(b *broker) {
	w.stop(b)
	w.install(b, w.binary)
	w.start(b)
	w.protected = nil
	w.retryUntil(invRecovery, func() error { return w.awaitBrokers(b.site) })
}

func (w *world) restart() {
	if w.other.lost || w.rng.IntN(3) > 0 {
		w.rollingRestart(w.live)
	} else {
		w.rollingRestart(w.other)
	}
}

// expectPartitions requires that, after a command, some or none of the main site's partitions
// match.
func (w *world) expectPartitions(done commandResult, some bool, what string, match func(kadm.PartitionDetail) bool) {
	w.expectEffect(w.main, done, func(ctx context.Context, cl *kgo.Client) error {
		all, err := readPartitions(ctx, cl)
		n := len(slices.DeleteFunc(all, func(p kadm.PartitionDetail) bool { return !match(p) }))
		return cmp.Or(err, assertEffect(some == (n > 0), "%s %d partitions", what, n))
	})
}

func (b *broker) holds(p kadm.PartitionDetail) bool { return slices.Contains(p.Replicas, int32(b.id)) }
func (b *broker) leads(p kadm.PartitionDetail) bool { return p.Leader == int32(b.id) }

func (w *world) addBroker() {
	b := w.newBroker(w.main, pick(w.rng, mainRacks...))
	w.logStep("add %s in %s", b, b.rack)
	w.protect(b)
	w.start(b)
	w.retryUntil(invRecovery, func() error { return w.awaitBrokers(w.main) })
	done := w.kctl(w.main, "partition", "rebalance", "--yes", "--wait")
	w.expectPartitions(done, true, "the new broker has", b.holds)
}

func (w *world) removeBroker() {
	b := w.pickNonSeedBroker()
	w.protect(b)
	done := w.kctl(w.main, "cluster", "decommission", fmt.Sprint(b.id), "--yes")
	w.expectPartitions(done, false, "the broker has", b.holds)
	w.retryUntil(invAccurateStatus, func() error { return errorUnless(!b.Running(), "%s is removed, but does not end", b) })
	w.checkBrokerLogs()
	w.main.brokers = slices.DeleteFunc(w.main.brokers, func(o *broker) bool { return o == b })
	w.discardCertificates(b)
	w.destroyMachine(b)
}

// drainBroker picks a broker that leads a partition. Shortly after a fault, not all brokers do.
func (w *world) drainBroker() {
	var b *broker
	w.retryUntil(invUsability, func() error {
		b = pick(w.rng, w.main.brokers...)
		return w.withClient(w.main, admin, func(ctx context.Context, cl *kgo.Client) error {
			all, err := readPartitions(ctx, cl)
			return cmp.Or(err, errorUnless(slices.ContainsFunc(all, b.leads), "%s leads nothing", b))
		})
	})
	w.protect(b) // a restart would end the drain
	w.expectPartitions(w.kctl(w.main, "broker", "drain", fmt.Sprint(b.id)), false, "the broker leads", b.leads)
	w.sleepFor(randomSeconds(w.rng, 0, 3))
	w.kctl(w.main, "broker", "drain", fmt.Sprint(b.id), "--undo")
	w.retryUntil(invAccurateStatus, func() error {
		return w.withClient(w.main, admin, func(ctx context.Context, cl *kgo.Client) error {
			all, err := readPartitions(ctx, cl)
			return cmp.Or(err, errorUnless(slices.ContainsFunc(all, b.leads), "%s never leads again after its drain", b))
		})
	})
}

// rotate replaces an inter-broker secret. The brokers read the files that the command writes. shown
// returns the secret that a broker uses, which must differ afterwards.
func (w *world) rotate(secret string, shown func(context.Context, *broker) (string, error)) {
	before := map[*broker]string{}
	for _, b := range w.live.brokers {
		w.retryUntil(invUsability, func() error {
			return w.withClient(w.live, admin, func(ctx context.Context, _ *kgo.Client) (err error) {
				before[b], err = shown(ctx, b)
				return err
			})
		})
	}
	var done commandResult
	for _, phase := range []string{"add", "use", "drop", "check"} {
		done = w.kctl(w.live, "cluster", "rotate", secret, phase, "--dir", w.certs(w.live))
	}
	w.expectEffect(w.live, done, func(ctx context.Context, _ *kgo.Client) (err error) {
		for b, old := range before {
			now, failed := shown(ctx, b)
			err = cmp.Or(err, failed, assertEffect(now != old, "%s has the old one", b))
		}
		return err
	})
}

// rotateCA compares the issuer of the cluster port's certificate.
func (w *world) rotateCA() {
	w.rotate("ca", func(ctx context.Context, b *broker) (issuer string, err error) {
		dialer := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}
		conn, err := dialer.DialContext(ctx, "tcp", b.Cluster)
		if err != nil {
			return "", err
		}
		return string(conn.(*tls.Conn).ConnectionState().PeerCertificates[0].AuthorityKeyId), conn.Close()
	})
}

// rotateGossipKey compares the brokers' key files, because no client takes part in gossip.
func (w *world) rotateGossipKey() {
	w.rotate("gossip-key", func(_ context.Context, b *broker) (string, error) {
		key, err := os.ReadFile(filepath.Join(w.certs(b.site), b.address, "gossip.key"))
		return string(key), err
	})
}

// fillMetadataLog makes Raft take a snapshot and truncate its log. That happens after 16 MiB of
// changes, and no setting lowers the threshold.
func (w *world) fillMetadataLog() {
	w.logStep("%s: change a large setting again and again", w.live.name)
	const changes, perClient = 600, 20
	for left := changes; left > 0; left -= perClient {
		w.retryUntil(invRecovery, func() error {
			return w.withClient(w.live, admin, func(ctx context.Context, cl *kgo.Client) (err error) {
				for i := 0; i < perClient && err == nil; i++ {
					value := fmt.Sprintf("%030000d:1", left-i)
					change := kadm.AlterConfig{Name: "leader.replication.throttled.replicas", Value: &value}
					if left-i == 1 {
						change.Op = kadm.DeleteConfig
					}
					var responses kadm.AlterConfigsResponses
					responses, err = kadm.NewClient(cl).AlterTopicConfigs(ctx, []kadm.AlterConfig{change}, probeTopic)
					if err == nil {
						err = responses[0].Err
					}
				}
				return err
			})
		})
	}
}
