package main

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/karsttest"
)

// droppingProxy starts a proxy to the harness's broker that closes the connection at each request
// with the given API key.
func (w harness) droppingProxy(key int16) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	w.check(err)
	var all sync.WaitGroup
	w.Cleanup(func() { _ = l.Close(); all.Wait() })
	forward := func(client net.Conn) {
		defer client.Close()
		broker, err := net.Dial("tcp", w.addr)
		if err != nil {
			return
		}
		defer broker.Close()
		all.Go(func() { _, _ = io.Copy(client, broker) })
		for head := make([]byte, 6); ; {
			if _, err := io.ReadFull(client, head); err != nil || int16(binary.BigEndian.Uint16(head[4:])) == key {
				return
			}
			_, _ = broker.Write(head) // the client notices a failure
			_, _ = io.CopyN(broker, client, int64(binary.BigEndian.Uint32(head))-2)
		}
	}
	all.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			all.Go(func() { forward(client) })
		}
	})
	return l.Addr().String()
}

const describeNodeKey = 10001

func TestDoctorWarnsIfNoBrokerDescribesTheCluster(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t)
	w.expect("doctor --only dir-full", 0, "nothing to do")
	w.addr = w.droppingProxy(describeNodeKey)
	w.expect("doctor --only dir-full", exit.Unhealthy, "warning +not-checked +the brokers", "!nothing to do")
}

// A broker advertises Karst's private APIs only to kctl, so to any other client it looks like
// Apache Kafka.
func TestBrokerWithoutPrivateAPIsIsNotAFailure(t *testing.T) {
	t.Parallel()
	cl := startSingleBroker(t).client(kgo.MaxVersions(nil))
	if _, err := (ops.Client{Kafka: cl}).SurveyCluster(t.Context()); !operr.IsUnsupported(err) {
		t.Errorf("survey: %v", err)
	}
}

func TestEveryFailedRequestIsReportedAsNotChecked(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t)
	w.expect("topic create t", 0)
	for key, want := range map[int16]string{
		kmsg.ListPartitionReassignments.Int16(): "running moves",
		kmsg.DescribeConfigs.Int16():            "settings of topics",
		kmsg.DescribeLogDirs.Int16():            "disks of broker 1",
	} {
		proxy := w.droppingProxy(key)
		cl := w.client(kgo.RequestRetries(0), kgo.Dialer(func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("tcp", proxy)
		}))
		s, err := ops.Client{Kafka: cl}.GatherHealthSnapshot(t.Context(), health.Cluster{}, health.Checks())
		w.check(err)
		if len(s.Gaps) != 1 || s.Gaps[0].What != want || s.Gaps[0].Excused {
			t.Errorf("without %s: %+v", kmsg.NameForKey(key), s.Gaps)
		}
		cl.Close()
	}

	late := &health.Snapshot{Topics: []health.Topic{{Partitions: []health.Partition{{Replicas: []int32{0, 1}}}}}}
	ctx, cancel := context.WithTimeout(t.Context(), time.Nanosecond)
	defer cancel()
	ops.Client{Kafka: w.cl}.GatherRecheckSnapshot(ctx, late, health.Checks())
	if !slices.ContainsFunc(late.Gaps, func(g health.MissingInput) bool { return g.Why == "timed out" }) {
		t.Errorf("without a second look: %+v", late.Gaps)
	}
}

func TestDoctorReportsChecksDeniedByACLs(t *testing.T) {
	t.Parallel()
	s := startSecured(t, t.TempDir())
	s.expect("topic create t", 0)
	s.expect("user create monitor --password-file "+s.file("pw"), 0)
	s.expect("acl create --allow monitor --op describe --cluster --topic *", 0)
	s.as("monitor", "pw").expect("doctor --only unclean-elections", 0,
		"info +not-checked +settings of 1 topic", "not everything could be checked", "!nothing to do")
}

func TestBootstrapAddressesOfDifferentClustersAreDetected(t *testing.T) {
	t.Parallel()
	first, second := startSingleBroker(t), newHarness(t, karsttest.Start(t).Bootstrap()[0])
	both := first
	both.addr += "," + second.addr
	for _, command := range []string{"doctor", "cluster health"} {
		both.awaitStatus(command, exit.Unhealthy, "several-clusters")
	}
	first.expect("topic create only-here", 0)
	both.awaitStatus("topic list", 0, "warning: the broker addresses belong to 2 clusters", "only-here")
	both.awaitStatus("broker list", 0, "warning: the broker addresses belong to 2 clusters", first.addr)
	first.expect("topic list", 0, "!warning")
}

// awaitStatus repeats a command, because kctl does not wait long for a slow seed.
func (w harness) awaitStatus(line string, want int, texts ...string) {
	w.Helper()
	w.waitUntil("kctl "+line+" says "+texts[0], func() bool {
		stdout, stderr, status := execute(w.T, "", w.argv(line)...)
		isMissing := func(text string) bool { return !strings.Contains(stdout+stderr, text) }
		return status == want && !slices.ContainsFunc(texts, isMissing)
	})
}

func TestDisconnectedMirrorIsNotReportedCaughtUp(t *testing.T) {
	t.Parallel()
	m := startMirrorPair(t, karsttest.Topic("orders", 1))
	m.create("")
	m.sourceBroker.Stop()
	m.awaitStatus("mirror status old", 0, "lag unknown (0 records behind when the source last responded")
	m.expect("mirror status old", 0, "!caught up", "!100%")
	m.expect("mirror list", 0, `unknown \(was 0\)`, "warning: the lag of mirror old is unknown")
	m.expect("mirror list -o jsonl", 0, `"lag_records":null`)
}
