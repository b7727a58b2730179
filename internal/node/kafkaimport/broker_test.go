package kafkaimport_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/node/kafkaimport"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func (k *kafka) load(data string, sets []string) *configload.LoadedConfig {
	l, err := configload.Load(configload.Options{Sets: append([]string{
		"karst.import=true", "karst.data=" + data, "log.dirs=" + k.dir, "listeners=PLAINTEXT://127.0.0.1:0", "karst.http.addr=",
		"log.retention.check.interval.ms=50", "offsets.topic.num.partitions=1",
	}, sets...)})
	k.must(err)
	return l
}

func (k *kafka) options(data string, sets ...string) kafkaimport.Options {
	l := k.load(data, sets)
	return kafkaimport.Options{FS: vfs.OS(), Config: l.Broker, Static: l.Static, Self: metadata.BrokerID(l.Broker.NodeID), Wall: time.Now}
}

// dryRunOutput returns everything that a dry run reports.
func (k *kafka) dryRunOutput(sets ...string) string {
	p, err := k.options(k.t.TempDir(), sets...).PlanImport()
	if err != nil {
		return "impossible: " + err.Error()
	}
	return fmt.Sprint(strings.Join(p.Warnings(), "\n"), "\nrefusal: ", p.CheckLosses())
}

// broker is a Karst broker that runs on Kafka's directory.
type broker struct {
	t    *testing.T
	addr string
	cl   *kgo.Client
	adm  *kadm.Client
	stop func()
}

func (k *kafka) start(data string, sets ...string) *broker {
	k.t.Helper()
	b, err := k.tryStart(vfs.OS(), data, sets...)
	k.must(err)
	return b
}

func (k *kafka) tryStart(fsys vfs.FS, data string, sets ...string) (*broker, error) {
	l := k.load(data, sets)
	n := node.New(node.Options{Config: l.Broker, Static: l.Static, FS: fsys, Logger: slog.New(slog.NewTextHandler(k.t.Output(), nil))})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	select {
	case err := <-done:
		cancel()
		return nil, err
	case <-n.Ready():
	}
	b := &broker{t: k.t, addr: n.Addr("PLAINTEXT").String()}
	b.stop = sync.OnceFunc(func() {
		cancel()
		k.must(<-done)
	})
	k.t.Cleanup(b.stop)
	b.cl = b.client()
	b.adm = kadm.NewClient(b.cl)
	return b, nil
}

func (b *broker) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *broker) within() context.Context {
	ctx, cancel := context.WithTimeout(b.t.Context(), 20*time.Second)
	b.t.Cleanup(cancel)
	return ctx
}

func (b *broker) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(b.addr), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	b.must(err)
	b.t.Cleanup(cl.Close)
	return cl
}

// produce writes one record with a new producer.
func (b *broker) produce(topic, value string) {
	b.t.Helper()
	b.must(b.client().ProduceSync(b.within(), &kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte(value)}).FirstErr())
}

// expect reads committed records up to the last value of want.
func (b *broker) expect(topic, want string) {
	b.t.Helper()
	cl := b.client(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond))
	defer cl.Close()
	var got []string
	for ctx := b.within(); ctx.Err() == nil && (len(got) == 0 || !strings.HasSuffix(want, got[len(got)-1])); {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	if strings.Join(got, " ") != want {
		b.t.Errorf("%s has %q, want %q", topic, got, want)
	}
}

// settings returns the effective values, separated by spaces.
func (b *broker) settings(topic string, names ...string) string {
	r, err := b.adm.DescribeTopicConfigs(b.within(), topic)
	b.must(err)
	b.must(r[0].Err)
	values := make([]string, len(names))
	for i, name := range names {
		for _, c := range r[0].Configs {
			if c.Key == name {
				values[i] = c.MaybeValue()
			}
		}
	}
	return strings.Join(values, " ")
}

func (b *broker) set(topic, name, value string) {
	r, err := b.adm.AlterTopicConfigs(b.within(), []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
	b.must(err)
	b.must(r[0].Err)
}

// unknown returns the topics that the broker reports to kctl doctor.
func (b *broker) unknown() string {
	logs, err := kctlmsg.DescribeLogs.Call(b.within(),
		b.client(kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "test")).Broker(1), kctlmsg.EmptyRequest{})
	b.must(err)
	return fmt.Sprint(logs.UnknownPolicy)
}

func (b *broker) newProducerID() int64 {
	id, _, err := b.client().ProducerID(b.within())
	b.must(err)
	return id
}

func requireContains(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, w := range words {
		if absent, not := strings.CutPrefix(w, "!"); strings.Contains(text, absent) == not {
			t.Errorf("want %q in:\n%s", w, text)
		}
	}
}
