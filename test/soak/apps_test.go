package soak

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/test/internal/check"
)

// These are the topics. The operator never changes the first three. Only the operator writes to
// notes, which has min.insync.replicas=1.
const (
	payments, copies, jobs                 = "payments", "copies", "jobs"
	notes                                  = "notes"
	orders, clicks, table, state, webTopic = "orders", "clicks", "table", "state", "web"
)

const (
	shareGroup    = "workers"
	writeInterval = 400 * time.Millisecond // between two writes of an application
)

// app is a client application. It works in sessions, each with a new client, and is idle between
// them.
type app struct {
	name    string        // also of its group or transactional id
	topics  []string      // that it uses
	idle    float64       // the longest time between two sessions, in seconds
	length  time.Duration // of a session; 0 chooses a random length
	session func(*session)

	rng   *rand.Rand
	begun bool
	keys  int    // the number of keys that it has generated
	stop  func() // nil while it is stopped
}

func (a *app) hasOffsets() bool { return a.name == "copier" || strings.Contains(a.name, "-") }

// session is one run of an application. It ends at its first error.
type session struct {
	*app
	w        *world
	id       int
	seeds    []string
	urls     []string
	ports    []string        // all addresses of the seeds' brokers
	stopping context.Context // ends when it should stop cleanly
	ctx      context.Context // ends when it must abort
}

func (w *world) newApps() {
	add := func(name string, idle float64, run func(*session), topics ...string) {
		rng := rand.New(rand.NewPCG(w.seed, uint64(2+len(w.apps))))
		w.apps = append(w.apps, &app{name: name, topics: topics, idle: idle, session: run, rng: rng})
	}
	w.operatorApp = &app{name: "clerk", rng: rand.New(rand.NewPCG(w.seed, math.MaxUint32))}
	add("shop", 1, (*session).produce, orders, table, jobs)
	add("sensors", 1, (*session).produce, clicks)
	add("nightly", 60, (*session).produce, orders, table)
	add("loader", 1, (*session).produceBursts, orders, clicks, state)
	add("meter", 1, (*session).produceAcrossExpiry, jobs)
	add("pulse", 0.3, (*session).writeCanaries)
	w.canary = w.apps[len(w.apps)-1]
	add("bank", 1, (*session).transact, payments, state)
	add("monthly", 60, (*session).transact, payments, clicks)
	add("copier", 8, (*session).copyExactlyOnce, payments, copies)
	add(shareGroup, 10, (*session).runShareConsumer, jobs)
	add("browser", 5, (*session).produceOverHTTP, webTopic)
	add("classic-steady", 1, (*session).consume, orders, clicks)
	add("classic-once", 20, (*session).commitAndAbandon, jobs)
	for i, idle := range []float64{20, 40, 60} {
		protocol := []string{"consumer", "classic"}[i%2]
		add(fmt.Sprint(protocol, "-", i), idle, (*session).consume, orders, pick(w.rng, table, state, webTopic))
	}
	add("balancer", 0.3, (*session).runPortChecks)
	add(deployedGroup, 10, (*session).deploy, jobs)
	w.redeployedApp = w.apps[len(w.apps)-1]
	w.redeployedApp.length = 5 * time.Minute
}

// startApps starts the applications that are stopped, with the live site's addresses. Those that
// have run before are idle first.
func (w *world) startApps() {
	var urls, ports []string
	for _, b := range w.live.brokers {
		if b.isSeed() {
			urls, ports = append(urls, b.HTTP), append(ports, b.ports()...)
		}
	}
	for _, a := range w.apps {
		if a.stop != nil {
			continue
		}
		stopped, stop := context.WithCancel(w.t.Context())
		aborted, abort := context.WithCancel(w.t.Context())
		s, done := session{app: a, w: w, seeds: w.live.seeds, urls: urls, ports: ports, ctx: aborted}, make(chan struct{})
		go func() {
			defer close(done)
			for !a.begun || sleep(stopped, randomSeconds(a.rng, 0.2, a.idle)) {
				a.begun = true
				s.run(stopped)
			}
		}()
		a.stop = func() {
			stop()
			grace := time.AfterFunc(2*time.Second, abort)
			<-done
			grace.Stop()
			abort()
		}
	}
}

// stopApps stops the applications that have one of the names, or use a topic of that name. Without
// names it stops all.
func (w *world) stopApps(names ...string) {
	var stops []func()
	for _, a := range w.apps {
		named := slices.ContainsFunc(names, func(n string) bool { return n == a.name || slices.Contains(a.topics, n) })
		if a.stop != nil && (named || len(names) == 0) {
			stops, a.stop = append(stops, a.stop), nil
		}
	}
	runConcurrently(stops...)
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

func (s session) run(stopped context.Context) {
	length := cmp.Or(s.length, randomSeconds(s.rng, 10, 40))
	if s.idle >= 20 {
		length = randomSeconds(s.rng, 2, 5)
	}
	var end, abort context.CancelFunc
	s.stopping, end = context.WithTimeout(stopped, length)
	defer end()
	s.ctx, abort = context.WithTimeout(s.ctx, length+2*requestTimeout)
	defer abort()
	s.id = s.rng.Int()
	s.session(&s)
}

// clientOptions returns the options of a client that finds a new leader quickly.
func (w *world) clientOptions(ctx context.Context, seeds []string, auth scram.Auth, more ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.WithContext(ctx), kgo.SeedBrokers(seeds...), kgo.DialTLSConfig(w.tls()), kgo.DisableClientMetrics(),
		kgo.SASL(auth.AsSha256Mechanism()),
		kgo.MetadataMinAge(200 * time.Millisecond), kgo.MetadataMaxAge(5 * time.Second),
		kgo.RetryBackoffFn(func(int) time.Duration { return 200 * time.Millisecond }),
		kgo.DialTimeout(2 * time.Second), kgo.RequestTimeoutOverhead(3 * time.Second),
		kgo.ProduceRequestTimeout(3 * time.Second), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(time.Second), kgo.ProducerLinger(0),
		kgo.SessionTimeout(6 * time.Second), kgo.HeartbeatInterval(time.Second), kgo.RebalanceTimeout(6 * time.Second),
	}, more...)
}

func (s *session) options(more ...kgo.Opt) []kgo.Opt {
	codec := pick(s.rng, kgo.NoCompression(), kgo.SnappyCompression(), kgo.Lz4Compression())
	return s.w.clientOptions(s.ctx, s.seeds, admin, append(more, kgo.ProducerBatchCompression(codec))...)
}

// newClient is for options that are known to be valid.
func newClient(options []kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(options...)
	if err != nil {
		panic(err)
	}
	return cl
}

// transactional returns the options of a transactional producer, of the old protocol or the new.
func (s *session) transactional(more ...kgo.Opt) []kgo.Opt {
	if s.rng.IntN(2) == 0 {
		more = append(more, kgo.MaxVersions(kversion.V3_9_0()))
	}
	return s.options(append(more, kgo.TransactionalID(s.name), kgo.TransactionTimeout(5*time.Second))...)
}

// newWrite generates a record for a topic, and adds it to the model before it is sent. Each
// application has its own keys. In the topic "table", most keys are written once, and the others
// often.
func (s *session) newWrite(name string, outcome check.Outcome) *write {
	w := &write{sent: time.Now(), timestamp: time.Now().Truncate(time.Millisecond), brokerTimestamp: name == webTopic}
	key := s.rng.IntN(8)
	if name == table {
		key = s.rng.IntN(s.keys + 1)
		if s.rng.IntN(4) > 0 {
			s.keys++
			key = s.keys
		}
	}
	w.key = fmt.Sprint(s.name, "-", key)
	w.tombstone = (name == table || name == state) && s.rng.IntN(8) == 0
	if name == clicks { // late, early, or equal to its neighbours
		w.timestamp = pick(s.rng, w.timestamp.Add(-8*time.Second), w.timestamp.Add(4*time.Second), w.timestamp.Truncate(4*time.Second))
	}
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(w.key))
	s.w.Lock()
	defer s.w.Unlock()
	t := s.w.topics[name]
	s.w.values++
	w.Write = check.Write{
		Process: s.id, Seq: s.w.values, Value: s.w.values, Outcome: outcome, Offset: -1, Acks: -1,
		Partition: check.Partition{Topic: name, Index: int32(hash.Sum32() % uint32(t.partitions))},
	}
	t.writes[w.Value] = w
	return w
}

// record returns the record to produce. A tombstone carries its payload in a header.
func (w *write) record() *kgo.Record {
	r := &kgo.Record{Topic: w.Partition.Topic, Partition: w.Partition.Index, Key: []byte(w.key), Timestamp: w.timestamp}
	r.Value = check.EncodePayload(w.Value)
	if w.tombstone {
		r.Value, r.Headers = nil, []kgo.RecordHeader{{Key: "payload", Value: r.Value}}
	}
	return r
}

// send produces the records concurrently, and stores their offsets in the model.
func (s *session) send(cl *kgo.Client, writes ...*write) error {
	var records []*kgo.Record
	for _, w := range writes {
		records = append(records, w.record())
	}
	if err := produce(s.ctx, cl, records...); err != nil {
		return err
	}
	s.w.Lock()
	defer s.w.Unlock()
	for i, w := range writes {
		// A broker on which the producer has expired may store a retry again.
		w.Offset, w.Idempotent = records[i].Offset, time.Since(w.timestamp) < producerExpiry
	}
	return nil
}

// writeRecords writes some new records to a topic, outside a transaction.
func (s *session) writeRecords(cl *kgo.Client, name string, n int) error {
	writes := make([]*write, n)
	for i := range writes {
		writes[i] = s.newWrite(name, check.OutcomeUnknown)
	}
	err := s.send(cl, writes...)
	if err == nil {
		s.confirm(writes...)
	}
	return err
}

// produce is like ProduceSync, but returns when ctx ends, even if a record is in flight.
func produce(ctx context.Context, cl *kgo.Client, records ...*kgo.Record) error {
	outcomes := make(chan error, len(records))
	for _, r := range records {
		cl.Produce(ctx, r, func(r *kgo.Record, err error) {
			if err != nil {
				err = fmt.Errorf("a write to %s-%d: %w", r.Topic, r.Partition, err)
			}
			outcomes <- err
		})
	}
	for left := len(records); left > 0; left-- {
		select {
		case err := <-outcomes:
			if err != nil {
				return err
			}
		case <-ctx.Done():
			return fmt.Errorf("%d writes get no answer", left)
		}
	}
	return nil
}

func (s *session) confirm(writes ...*write) {
	s.w.Lock()
	defer s.w.Unlock()
	for _, w := range writes {
		w.confirm(time.Now())
	}
	s.w.tally.add(workHeading, s.name, len(writes))
}

// produce is an idempotent producer of single records.
func (s *session) produce() {
	cl := newClient(s.options())
	defer cl.Close()
	for sleep(s.stopping, writeInterval/time.Duration(len(s.topics))) && s.writeRecords(cl, pick(s.rng, s.topics...), 1) == nil {
	}
}

// produceBursts sends bursts that fill several compressed batches, some of which are in flight
// concurrently.
func (s *session) produceBursts() {
	codec := pick(s.rng, kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression())
	cl := newClient(append(s.options(), kgo.ProducerBatchCompression(codec), kgo.ProducerBatchMaxBytes(4096),
		kgo.ProducerLinger(20*time.Millisecond)))
	defer cl.Close()
	for s.writeRecords(cl, pick(s.rng, s.topics...), 200) == nil && sleep(s.stopping, 15*writeInterval) {
	}
}

// produceAcrossExpiry writes, waits until its producer has expired on the brokers, and writes
// again.
func (s *session) produceAcrossExpiry() {
	cl := newClient(s.options())
	defer cl.Close()
	if s.writeRecords(cl, jobs, 8) == nil && sleep(s.stopping, producerExpiry+5*time.Second) && s.writeRecords(cl, jobs, 8) == nil {
		s.w.countEvent("a producer expires", s.id)
	}
}

// writeCanaries writes to each partition of the probe topic independently, and records the time of
// each success.
func (s *session) writeCanaries() {
	cl := newClient(s.options())
	defer cl.Close()
	var lanes []func()
	for p := range int32(probePartitions) {
		lanes = append(lanes, func() {
			for sleep(s.stopping, 4*writeInterval) && produce(s.ctx, cl, &kgo.Record{Topic: probeTopic, Partition: p}) == nil {
				s.w.Lock()
				s.w.canaryWrites[p] = time.Now()
				s.w.Unlock()
			}
		})
	}
	runConcurrently(lanes...)
}

// commit sends the records of a transaction that has begun, and ends it. It reports whether the
// transaction is known to have ended, and whether it is committed.
func (s *session) commit(cl *kgo.Client, writes []*write, end func(commit bool) (bool, error)) (ended, committed bool) {
	wanted := s.rng.IntN(5) > 0
	for _, w := range writes {
		wanted = s.send(cl, w) == nil && wanted
	}
	s.w.Lock()
	for _, w := range writes {
		w.txn, w.Txn = &writes, writes[0].Value
		if wanted {
			w.Outcome = check.OutcomeUnknown
		}
	}
	s.w.Unlock()
	committed, err := end(wanted)
	if err == nil && committed {
		s.confirm(writes[0])
	}
	return err == nil, err == nil && committed
}

// transact writes to all its topics in transactions, and aborts some.
func (s *session) transact() {
	cl := newClient(s.transactional())
	defer cl.Close()
	for ended := true; ended && sleep(s.stopping, 2*writeInterval) && cl.BeginTransaction() == nil; {
		var writes []*write
		for _, name := range s.topics {
			writes = append(writes, s.newWrite(name, check.OutcomeFailed))
		}
		ended, _ = s.commit(cl, writes, func(commit bool) (bool, error) {
			sleep(s.stopping, writeInterval/2) // so that faults and steps occur while it is open
			return commit, cl.EndTransaction(s.ctx, kgo.TransactionEndTry(commit))
		})
	}
}

// copyExactlyOnce copies the payments topic in a consume-transform-produce loop.
func (s *session) copyExactlyOnce() {
	options := s.transactional(kgo.ConsumerGroup(s.name), kgo.ConsumeTopics(payments))
	group, err := kgo.NewGroupTransactSession(options...)
	if err != nil {
		panic(err)
	}
	defer group.Close()
	for ended := true; ended && sleep(s.stopping, 2*writeInterval); {
		records := group.PollRecords(s.stopping, 50).Records()
		if len(records) == 0 {
			continue
		}
		if group.Begin() != nil {
			return
		}
		var writes []*write
		for _, r := range records {
			w := s.newWrite(copies, check.OutcomeFailed)
			s.w.Lock()
			w.source, w.Partition.Index = recordOf(r).Value, r.Partition
			s.w.Unlock()
			writes = append(writes, w)
		}
		confirm, committed := s.beginOffsetChanges(records), false
		ended, committed = s.commit(group.Client(), writes, func(commit bool) (bool, error) {
			return group.End(s.ctx, kgo.TransactionEndTry(commit))
		})
		if committed {
			confirm()
		}
	}
}

// beginOffsetChanges records in the model that the group is about to commit the offsets after these
// records.
func (s *session) beginOffsetChanges(records []*kgo.Record) (confirm func()) {
	next := map[string]string{}
	for _, r := range records {
		next[offsetName(s.name, r.Topic, r.Partition)] = fmt.Sprint(r.Offset + 1)
	}
	var confirms []func()
	for name, value := range next {
		confirms = append(confirms, s.w.beginChange(name, value))
	}
	return func() { runConcurrently(confirms...) }
}

// consume runs a consumer group member. The application's name begins with the group protocol to
// use.
func (s *session) consume() {
	options := s.options(kgo.ConsumerGroup(s.name), kgo.ConsumeTopics(s.topics...), kgo.DisableAutoCommit())
	protocol, _, _ := strings.Cut(s.name, "-")
	if protocol == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	cl := newClient(options)
	defer cl.Close()
	for pollDelay := 2 * writeInterval; sleep(s.stopping, pollDelay); {
		fetches := cl.PollFetches(s.stopping)
		pollDelay = 2 * writeInterval
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			// A fetch ends at a segment boundary, and the segments are small. With a delay between
			// polls, a lagging group would never catch up.
			if n := len(p.Records); n > 0 && p.HighWatermark-p.Records[n-1].Offset > 200 {
				pollDelay = 0
			}
		})
		records := fetches.Records()
		if len(records) == 0 {
			continue
		}
		s.w.Lock()
		s.id++ // a rebalance may have rewound it, so each poll is checked separately
		for i, r := range records {
			t := s.w.topics[r.Topic]
			t.reads = append(t.reads, check.Read{
				Process: s.id, Seq: int64(i), Partition: check.Partition{Topic: r.Topic, Index: r.Partition},
				Offset: r.Offset, Value: recordOf(r).Value,
			})
		}
		s.w.Unlock()
		confirm := s.beginOffsetChanges(records)
		if cl.CommitRecords(s.ctx, records...) != nil {
			return
		}
		confirm()
		s.w.tally.add(workHeading, protocol+" commits", 1)
	}
}

// commitAndAbandon consumes until its group has an offset, and then lets that offset expire.
func (s *session) commitAndAbandon() {
	if !s.w.hasCommitted(s.name) {
		s.consume()
	}
}

// produceOverHTTP writes records over HTTP, and registers a schema now and then.
func (s *session) produceOverHTTP() {
	for sleep(s.stopping, 2*writeInterval) {
		url, w := pick(s.rng, s.urls...), s.newWrite(webTopic, check.OutcomeUnknown)
		var stored struct{ Offsets []struct{ Offset int64 } }
		target := fmt.Sprintf("%s/v1/topics/%s/records?key=%s&partition=%d", url, webTopic, w.key, w.Partition.Index)
		if s.w.httpCall(s.ctx, target, check.EncodePayload(w.Value), &stored) != nil {
			return
		}
		s.w.Lock()
		w.Offset = stored.Offsets[0].Offset
		s.w.Unlock()
		s.confirm(w)
		if s.rng.IntN(10) == 0 {
			_ = s.w.registerSchema(s.ctx, url, fmt.Sprint("R", w.Value)) // a schema without a known id is not added to the model
		}
	}
}

// registerSchema registers a new schema under its own subject, and stores the schema's id in the
// model.
func (w *world) registerSchema(ctx context.Context, url, subject string) error {
	var stored struct{ ID int }
	body := fmt.Sprintf(`{"schema":"{\"type\":\"record\",\"name\":\"%s\",\"fields\":[]}"}`, subject)
	if err := w.httpCall(ctx, url+"/registry/subjects/"+subject+"/versions", []byte(body), &stored); err != nil {
		return err
	}
	w.beginChange(schemaKind+subject, fmt.Sprint(stored.ID))()
	w.tally.add(workHeading, "schemas", 1)
	return nil
}

// registerSchemaAt registers a schema at a site, on behalf of the operator.
func (w *world) registerSchemaAt(s *site) error {
	return w.withClient(s, admin, func(ctx context.Context, _ *kgo.Client) error {
		return w.registerSchema(ctx, s.brokers[0].HTTP, fmt.Sprint("T", time.Now().UnixNano()))
	})
}

// httpCall sends an HTTP request as the administrator, and decodes the response. With a body, it is
// a POST.
func (w *world) httpCall(ctx context.Context, url string, body []byte, result any) error {
	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
	}
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.SetBasicAuth("admin", password)
	if strings.Contains(url, "/registry/") {
		request.Header.Set("Content-Type", "application/json")
	} else {
		request.Header.Set("Content-Type", "application/octet-stream")
	}
	response, err := w.httpClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s %s (%w)", url, response.Status, text, err)
	}
	if raw, ok := result.(*string); ok {
		*raw = string(text)
		return nil
	}
	return json.Unmarshal(text, result)
}
