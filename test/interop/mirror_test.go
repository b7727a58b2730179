package interop

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A Kafka cluster with 50 topics is mirrored while applications produce and consume. The
// applications migrate to Karst, continue there, migrate back and continue again. Each group must
// have read each record once.
//
// Kafka 2.8 has the old message formats and is mirrored to three brokers. Kafka 3.9 is mirrored as
// a user with few permissions. Both have high leader epochs. Kafka 4.4 has a share group, and its
// Java group uses the new group protocol.
func TestMirrorFromKafkaAndBack(t *testing.T) {
	java := startJavaApplications(t)
	for _, release := range []string{kafka2, kafka3, kafka4} {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			m := newMirrorMigration(t, release, java)
			for _, step := range []func(){
				m.useKafka, m.startMirror, m.changeSource, m.tryEarlyCutover, m.cutOver, m.continueOnKarst, m.rollBackToKafka,
			} {
				step()
				if t.Failed() {
					return
				}
			}
		})
	}
}

type mirrorMigration struct {
	*realKafka
	release   string
	source    *kadm.Client
	karst     string   // the bootstrap servers
	authFlags []string // flags of kctl for the source

	writers *writers
	java    *javaApplications
	dir     string // what each member has read, in a file with the name of its group

	serving                  string // the cluster that the applications use
	stopWriters, stopReaders func()
}

var (
	readingGroups = []string{"java", "librdkafka"}
	allGroups     = []string{"java", "librdkafka", "counter"}
)

const oneSharePartition = "share.coordinator.state.topic.num.partitions=1"

func newMirrorMigration(t *testing.T, release string, java *javaApplications) *mirrorMigration {
	m := &mirrorMigration{
		realKafka: newRealKafka(t, release, "log.cleaner.backoff.ms=500", oneSharePartition,
			"share.coordinator.state.topic.replication.factor=1", "share.coordinator.state.topic.min.isr=1"),
		release: release, writers: newWriters(sourceTopics(release)), java: java, dir: t.TempDir(),
	}
	for _, group := range readingGroups {
		m.write(filepath.Join(m.dir, group), "")
	}
	return m
}

func (m *mirrorMigration) admin(bootstrap string) *kadm.Client {
	first, _, _ := strings.Cut(bootstrap, ",")
	return kadm.NewClient(m.client(first))
}

// mirror runs a command of `kctl mirror` on the mirror named old.
func (m *mirrorMigration) mirror(command string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), 3*time.Minute)
	defer cancel()
	args = append([]string{"mirror", command, "old", "-b", m.karst}, args...)
	start := time.Now()
	out, err := exec.CommandContext(ctx, kctl(m.t), args...).CombinedOutput()
	m.t.Logf("kctl %s (%.1f s)\n%s", strings.Join(args, " "), time.Since(start).Seconds(), tail(string(out)))
	return string(out), err
}

func (m *mirrorMigration) mustMirror(command string, args ...string) string {
	m.t.Helper()
	out, err := m.mirror(command, args...)
	m.must(err)
	return out
}

func (m *mirrorMigration) startWriters(bootstrap string) {
	m.serving = bootstrap
	m.stopWriters = m.writers.start(m.t.Context(), bootstrap, func(err error) { m.t.Error(err) })
	m.t.Cleanup(m.stopWriters)
}

// awaitRounds waits until the writers have done n more rounds.
func (m *mirrorMigration) awaitRounds(n int) {
	m.t.Helper()
	want := m.writers.rounds() + n
	retryUntilDone(m.t, "the writers go on", func(context.Context) error {
		if m.t.Failed() {
			m.t.FailNow()
		}
		if rounds := m.writers.rounds(); rounds < want {
			return fmt.Errorf("%d of %d rounds", rounds, want)
		}
		return nil
	})
}

// startReaders starts both members, and the Streams application with a directory for its stores.
func (m *mirrorMigration) startReaders(stores string) {
	topics := m.writers.topicsOf("java")
	file, protocol := filepath.Join(m.dir, "java"), "classic"
	if m.release == kafka4 {
		protocol = "consumer"
	}
	m.must(m.java.do("start", file, m.serving, protocol, strings.Join(topics, ","), filepath.Join(m.dir, stores)))
	stopMember := startLibrdkafkaMember(filepath.Join(m.dir, "librdkafka"), m.serving, m.writers.topicsOf("librdkafka"))
	m.stopReaders = sync.OnceFunc(func() {
		if err := errors.Join(stopMember(), m.java.do("stop", file)); err != nil {
			m.t.Error(err)
		}
	})
	m.t.Cleanup(m.stopReaders)
}

// stopApplications stops the consumers first, so that the groups' offsets are in the middle of the
// logs.
func (m *mirrorMigration) stopApplications() {
	m.awaitReaders()
	m.stopReaders()
	m.awaitRounds(4)
	m.stopWriters()
	m.awaitMarkers()
}

func (m *mirrorMigration) useKafka() {
	m.start()
	m.source = m.admin(m.plain)
	m.createTopics()
	m.createACLsAndQuotas()
	m.startWriters(m.plain)
	m.awaitRounds(4)
	m.trim("shop.trimmed", 2) // inside a batch
	m.raiseEpochs(500)
	m.startReaders("stores")
	m.setFormat("0.10.2", "shop.upgraded")
	if m.release == kafka4 {
		m.createShareGroup()
	}
	m.awaitCompaction()
}

func (m *mirrorMigration) startMirror() {
	settings := []string{
		"mirror.metadata.refresh.interval.ms=3000", "karst.mirror.key=" + rand.Text() + rand.Text(),
		"authorizer.class.name=karst", "super.users=User:ANONYMOUS", "group.initial.rebalance.delay.ms=0",
		"offsets.topic.num.partitions=3", "log.retention.check.interval.ms=500", "log.cleaner.backoff.ms=500",
		oneSharePartition,
	}
	if m.release == kafka2 {
		m.karst = serveCluster(m.t, settings...).bootstrap()
	} else {
		var args []string
		for _, s := range settings {
			args = append(args, "--set", s)
		}
		m.karst = serve(m.t, args...).Addr
		run(m.t, nil, kctl(m.t), "cluster", "health", "--wait", "--timeout", "60s", "-b", m.karst)
	}
	from := []string{"--from", m.plain}
	if m.release == kafka3 {
		m.authFlags = []string{"--mirror-config", m.createMirrorUser()}
		from = m.authFlags
	}
	// The brokers give the source a few seconds for its first response, which a busy JVM may
	// exceed.
	for _, args := range [][]string{append(from, "--dry-run"), from} {
		retryUntilDone(m.t, "create", func(context.Context) error {
			out, err := m.mirror("create", append(args, "--timeout", "2m")...)
			if err == nil && !strings.Contains(out, "shop.year-old") {
				m.t.Fatalf("the plan does not name the topics:\n%s", out)
			}
			return err
		})
	}
	m.awaitMirrored()
}

// changeSource makes the changes to the source that are typical of the days before a cutover.
func (m *mirrorMigration) changeSource() {
	m.raiseEpochs(700)
	m.setFormat("2.8", "shop.upgraded")
	_, err := m.source.CreateTopic(m.within(), 1, 1, nil, "late")
	m.must(err)
	grown, err := m.source.CreatePartitions(m.within(), 1, "grown")
	m.must(errors.Join(err, grown.Error()))
	m.produce(1, "late", 0)
	m.produce(1, "grown", 2)
	m.awaitACLsAndQuotas("bob", "carol")
	m.changeACLsAndQuotas()
	m.awaitRounds(2)
	m.awaitMirrored()
	m.awaitACLsAndQuotas("carol", "bob")
}

// tryEarlyCutover attempts a cutover while only the groups' members are still active at the source.
func (m *mirrorMigration) tryEarlyCutover() {
	m.stopWriters()
	m.awaitReaders()
	// On a busy machine, the timeout may expire before the source has become idle.
	timeout := 2 * time.Second
	retryUntilDone(m.t, "a refused cut-over names the groups", func(context.Context) error {
		timeout *= 2
		out, err := m.mirror("cutover", "--timeout", timeout.String())
		if err == nil {
			m.t.Fatal("a cut-over succeeds while the groups have members")
		}
		for _, group := range allGroups {
			if !strings.Contains(out, group) {
				return fmt.Errorf("not %s", group)
			}
		}
		return nil
	})
	m.startWriters(m.plain)
}

func (m *mirrorMigration) cutOver() {
	m.stopApplications()
	m.mustMirror("cutover", "--freeze", "--timeout", "2m")
	m.checkMirrored()
	m.checkGroupOffsets()
	m.checkTopics()
	m.mustMirror("verify", m.authFlags...)
	late := &kgo.Record{Topic: "late", Value: []byte(rand.Text())}
	if err := m.client(m.plain).ProduceSync(m.within(), late).FirstErr(); !errors.Is(err, kerr.MessageTooLarge) {
		m.t.Errorf("a late producer gets %v from the frozen source", err)
	}
}

func (m *mirrorMigration) continueOnKarst() {
	m.startWriters(m.karst)
	m.startReaders("stores")
	m.awaitRounds(4)
	m.stopApplications()
	m.checkApplications(false)
}

func (m *mirrorMigration) rollBackToKafka() {
	if m.release == kafka2 {
		m.leaveOldFormats()
	} else {
		m.mustMirror("back", m.authFlags...)
	}
	m.checkRollback()
	m.startWriters(m.plain)
	// Transactions have other offsets in Kafka, so the store on disk no longer fits its changelog.
	m.startReaders("new-stores")
	m.awaitRounds(4)
	m.stopWriters()
	m.awaitReaders()
	m.stopReaders()
	m.checkApplications(true)
}

// leaveOldFormats rolls back in two steps, since the old formats have no idempotent writes: the
// command fails for their topics, and resumes once the user has followed its advice.
func (m *mirrorMigration) leaveOldFormats() {
	if out, err := m.mirror("back"); err == nil || !strings.Contains(out, "message.format.version") {
		m.t.Fatalf("the way back into old formats: %v", err)
	}
	var old []string
	for _, topic := range m.writers.topics {
		if topic.writer.old {
			old = append(old, topic.name)
		}
	}
	m.setFormat("2.8", old...)
	retryUntilDone(m.t, "back", func(context.Context) error { // Kafka applies a setting a moment later
		_, err := m.mirror("back")
		return err
	})
}
