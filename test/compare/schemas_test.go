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
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/schema"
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

func atMost(t *testing.T, what string, got, goal float64) {
	t.Helper()
	if t.Logf("%s: %.2f (goal %g)", what, got, goal); got > goal {
		t.Fail()
	}
}

func TestRegistryWithTenThousandSchemas(t *testing.T) {
	const schemas = 10_000
	ms := func(d time.Duration) float64 { return d.Seconds() * 1000 }
	for _, brokers := range []int{1, 3} {
		t.Run(fmt.Sprint(brokers), func(t *testing.T) {
			check := atMost
			if brokers > 1 { // the goals are for one broker
				check = func(t *testing.T, what string, got, _ float64) { t.Logf("%s: %.2f", what, got) }
			}
			c := proc.NewCluster(t, brokers)
			c.Start()
			cl := connect(t, c.Broker(1).Addr)
			admin := kadm.NewClient(cl)
			_, err := admin.CreateTopic(t.Context(), 1, -1, map[string]*string{"cleanup.policy": new("compact")}, "_schemas")
			must(t, err)
			var records []*kgo.Record
			for id := 1; id <= schemas; id++ {
				records = append(records, &kgo.Record{
					Topic: "_schemas", Key: fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":"s%d","version":1,"magic":1}`, id),
					Value: fmt.Appendf(nil, `{"subject":"s%[1]d","version":1,"id":%[1]d,"schema":%q,"deleted":false}`,
						id, order(id)),
				})
			}
			must(t, cl.ProduceSync(t.Context(), records...).FirstErr())
			topics, err := admin.ListTopics(t.Context(), "_schemas")
			must(t, err)
			b := c.Broker(int(topics["_schemas"].Partitions[0].Leader)%brokers + 1) // not the leader, if it can

			before, busy := process(b.PID()).residentMiB(t), process(b.PID()).cpu(t)
			var load time.Duration
			await(t, "the registry answers", func() (ok bool) {
				load, ok = timeRegistry(t, b, "GET", "/schemas/ids/1", "")
				return ok
			})
			t.Logf("ms of CPU to load: %.0f", ms(process(b.PID()).cpu(t)-busy))
			check(t, "ms to load", ms(load), 200)
			check(t, "MiB more", process(b.PID()).residentMiB(t)-before, 30)
			medianCall(t, b, 1, func(int) (_, _, _ string) { return "POST", private.RegistryTopicPath, "" })
			check(t, "ms by id", ms(medianCall(t, b, 3000, func(int) (_, _, _ string) {
				return "GET", fmt.Sprint("/schemas/ids/", 1+rand.N(schemas)), ""
			})), 0.3)
			t.Logf("ms for the latest version: %.2f", ms(medianCall(t, b, 300, func(i int) (_, _, _ string) {
				return "GET", fmt.Sprintf("/subjects/s%d/versions/latest", i+1), ""
			})))
			check(t, "ms to register", ms(medianCall(t, b, 300, func(i int) (_, _, _ string) {
				return "POST", fmt.Sprintf("/subjects/new%d/versions", i), fmt.Sprintf(`{"schema":%q}`, order(schemas+1+i))
			})), 5)
		})
	}
}

// The two topics take turns, and the median ratio of their times counts.
func TestValidationOfIDsBesideNone(t *testing.T) {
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
			v = schema.Join(1, schema.Payload{Bytes: v[:min(len(v), load.bytes)]})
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
		var losses []float64
		for range 31 {
			plain, checked := timeTo("plain"), timeTo("checked")
			checked, plain = checked+timeTo("checked"), plain+timeTo("plain")
			losses = append(losses, 100*(1-plain/checked))
		}
		slices.Sort(losses)
		atMost(t, fmt.Sprintf("%% less throughput, %d bytes, codec %s", load.bytes, load.codec), losses[len(losses)/2], 5)
	}
}
