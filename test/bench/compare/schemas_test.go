//go:build compare && linux

package compare

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/proc"
)

// timeRegistry returns how long a call over HTTP took, and whether it succeeded.
func timeRegistry(t *testing.T, b *proc.Broker, method, uri, body string) (time.Duration, bool) {
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+b.HTTP+"/registry"+uri, strings.NewReader(body))
	must(t, err)
	began := time.Now()
	resp, err := http.DefaultClient.Do(r)
	must(t, err)
	_, err = io.Copy(io.Discard, resp.Body)
	must(t, err)
	must(t, resp.Body.Close())
	return time.Since(began), resp.StatusCode == http.StatusOK
}

// medianCall makes n calls, which must succeed.
func medianCall(t *testing.T, b *proc.Broker, n int, call func(i int) (method, uri, body string)) time.Duration {
	took := make([]time.Duration, n)
	for i := range took {
		method, uri, body := call(i)
		var ok bool
		if took[i], ok = timeRegistry(t, b, method, uri, body); !ok {
			t.Fatalf("%s %s has failed", method, uri)
		}
	}
	slices.Sort(took)
	return took[n/2]
}

// order is an Avro record with 20 fields, of about 1 KB.
func order(n int) string {
	text := fmt.Sprintf(`{"type":"record","name":"Order%d","fields":[`, n)
	for i := range 20 {
		text += fmt.Sprintf(`{"name":"field_%d","type":"string","default":""},`, i)
	}
	return text[:len(text)-1] + "]}"
}

// fillRegistry writes the registry's topic as another registry would, and returns its leader.
func fillRegistry(t *testing.T, c *proc.Cluster, schemas int) (leader int) {
	cl := connect(t, c.Broker(1).Addr)
	admin := kadm.NewClient(cl)
	_, err := admin.CreateTopic(t.Context(), 1, -1, map[string]*string{"cleanup.policy": new("compact")}, "_schemas")
	must(t, err)
	var records []*kgo.Record
	for id := 1; id <= schemas; id++ {
		records = append(records, &kgo.Record{
			Topic: "_schemas", Key: fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":"s%d","version":1,"magic":1}`, id),
			Value: fmt.Appendf(nil, `{"subject":"s%[1]d","version":1,"id":%[1]d,"schema":%q,"deleted":false}`, id, order(id)),
		})
	}
	must(t, cl.ProduceSync(t.Context(), records...).FirstErr())
	topics, err := admin.ListTopics(t.Context(), "_schemas")
	must(t, err)
	return int(topics["_schemas"].Partitions[0].Leader)
}

// The calls go to a broker that does not lead the topic, if there is one.
func TestRegistryWithTenThousandSchemas(t *testing.T) {
	const schemas = 10_000
	f := newMetricTable(t, "schemas")
	for i, name := range []string{"one broker", "three brokers"} {
		t.Run(name, func(t *testing.T) {
			c := proc.NewCluster(t, 1+2*i)
			c.Start()
			c.AwaitHealth()
			leader := fillRegistry(t, c, schemas)
			b := c.Broker(leader%len(c.Brokers) + 1)
			syscall.Sync() // earlier writes are not part of this

			before, busy := process(b.PID()).residentMiB(t), process(b.PID()).cpu(t)
			var load time.Duration
			await(t, "the registry answers", func() (ok bool) {
				load, ok = timeRegistry(t, b, "GET", "/schemas/ids/1", "")
				return ok
			})
			t.Logf("CPU to load: %v", process(b.PID()).cpu(t)-busy)
			f.add(name+": load "+thousands(schemas)+" schemas", millis(load), "ms").atMost(200)
			f.add(name+": memory for "+thousands(schemas)+" schemas",
				process(b.PID()).residentMiB(t)-before, "MiB").atMost(30)
			medianCall(t, b, 1, func(int) (_, _, _ string) { return "POST", kctlmsg.RegistryTopicPath, "" })
			f.add(name+": get a schema by id, p50", millis(medianCall(t, b, 3000, func(int) (_, _, _ string) {
				return "GET", fmt.Sprint("/schemas/ids/", 1+rand.N(schemas)), ""
			})), "ms").atMost(0.3)
			f.add(name+": get a subject's latest version, p50", millis(medianCall(t, b, 300, func(i int) (_, _, _ string) {
				return "GET", fmt.Sprintf("/subjects/s%d/versions/latest", i+1), ""
			})), "ms")
			register := func(i int) (_, _, _ string) {
				return "POST", fmt.Sprintf("/subjects/new%d/versions", i), fmt.Sprintf(`{"schema":%q}`, order(schemas+1+i))
			}
			f.add(name+": register a schema, p50", millis(medianCall(t, b, 300, register)), "ms").atMost(5)
			if len(c.Brokers) > 1 {
				killed := time.Now()
				c.Broker(leader).Kill()
				medianCall(t, b, 1, func(int) (_, _, _ string) { return register(300) })
				f.add(name+": register a schema after the leader of `_schemas` is killed",
					millis(time.Since(killed)), "ms").atMost(1000)
			}
		})
	}
}

// The two topics take turns, and the median ratio of their times counts.
func TestOverheadOfSchemaIDValidation(t *testing.T) {
	f := newMetricTable(t, "schema-ids")
	k := startKarst(t)
	cl := connect(t, k.addr)
	createTopics(t, cl, 1, "plain", "checked")
	k.MustKctl("topic", "alter", "checked", "-c", "confluent.value.schema.validation=true")
	medianCall(t, k.Broker(1), 1, func(int) (_, _, _ string) {
		return "POST", "/subjects/checked-value/versions", `{"schema":"\"bytes\""}`
	})
	topics, err := kadm.NewClient(cl).ListTopics(t.Context())
	must(t, err)
	for _, load := range []struct {
		codec batch.Codec
		bytes int
	}{{batch.None, 1000}, {batch.LZ4, 1000}, {batch.None, 100}} {
		w, r := batch.NewBuilder(batch.BuilderOptions{Codec: load.codec, LeaderEpoch: -1}), rand.New(rand.NewPCG(1, 2))
		for range 64_000 / load.bytes {
			v := event(r)
			v = schema.EncodeFrame(1, schema.Payload{Bytes: v[:min(len(v), load.bytes)]})
			must(t, w.Append(batch.Record{Timestamp: time.Now().UnixMilli(), Value: v}))
		}
		b, err := w.Build()
		must(t, err)
		timeTo := func(topic string) float64 {
			set := []kmsg.ProduceRequestTopic{{
				Topic: topic, TopicID: topics[topic].ID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: b}},
			}}
			began := time.Now()
			var senders sync.WaitGroup
			for range 4 {
				senders.Go(func() {
					for range 25 {
						req := &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 60_000, Topics: set}
						if err := produce(t.Context(), cl, req); err != nil {
							t.Error(err)
						}
					}
				})
			}
			senders.Wait()
			return time.Since(began).Seconds()
		}
		// The order is random, because a fixed one can fall into step with the broker's syncs.
		order, losses := []string{"plain", "plain", "checked", "checked"}, []float64(nil)
		for range 201 {
			r.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
			took := map[string]float64{}
			for _, topic := range order {
				took[topic] += timeTo(topic)
			}
			losses = append(losses, 100*(1-took["plain"]/took["checked"]))
		}
		what := fmt.Sprintf("throughput lost to validation, records of %d bytes, codec %s", load.bytes, load.codec)
		f.add(what, middle(losses), "%").atMost(5)
	}
}
