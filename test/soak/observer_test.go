package soak

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/check"
)

const (
	probeTopic       = "probe"
	guest            = "guest" // the user whose permissions change
	granted          = "granted"
	secretTopicCount = 6 // how many topics the guest may be allowed to describe
)

var admin = scram.Auth{User: "admin", Pass: password}

func secretTopic(i int) string { return fmt.Sprint("secret-", i) }

// siteView is the content of a site, as read by a new client.
type siteView struct {
	site      string
	logs      map[string][]log
	registers map[string]string
}

func runConcurrently(calls ...func()) {
	var all sync.WaitGroup
	for _, do := range calls {
		all.Go(do)
	}
	all.Wait()
}

type clientWork func(context.Context, *kgo.Client) error

// withClient runs work with a new client that authenticates as a user. Faults begin and end
// meanwhile.
func (w *world) withClient(s *site, auth scram.Auth, work clientWork, more ...kgo.Opt) error {
	return w.withClientTimeout(2*requestTimeout, s, auth, work, more...)
}

func (w *world) withClientTimeout(limit time.Duration, s *site, auth scram.Auth, work clientWork, more ...kgo.Opt) (err error) {
	ctx, cancel := context.WithTimeout(w.t.Context(), limit)
	done := make(chan struct{})
	defer func() {
		cancel()
		<-done
	}()
	go func() {
		defer close(done)
		cl := newClient(w.clientOptions(ctx, s.seeds, auth, more...))
		defer cl.Close()
		err = work(ctx, cl)
	}()
	w.wait(done)
	return err
}

// observe reads all topics and registers of a site. It has a long timeout, because an old site has
// thousands of segments, and each takes one fetch.
func (w *world) observe(s *site) (v siteView, err error) {
	v = siteView{site: s.name, logs: map[string][]log{}, registers: map[string]string{}}
	err = w.withClientTimeout(recoveryTimeout, s, admin, func(ctx context.Context, cl *kgo.Client) error {
		// The copies topic is read before the payments topic, so that each output's input is read
		// too.
		for _, name := range slices.Sorted(maps.Keys(w.topics)) {
			logs, err := readTopic(ctx, cl, name, w.topics[name].partitions)
			if err != nil {
				return err
			}
			v.logs[name] = logs
		}
		return errors.Join(w.readOffsets(ctx, cl, v.registers), w.readSchemas(ctx, s, v.registers),
			w.readPermissions(ctx, s, v.registers), readOtherACLs(ctx, cl, v.registers))
	})
	if err != nil {
		return v, fmt.Errorf("a client cannot read %s: %w", s.name, err)
	}
	return v, nil
}

func readTopic(ctx context.Context, cl *kgo.Client, name string, partitions int32) (logs []log, err error) {
	topics, err := kadm.NewClient(cl).ListTopics(ctx, name)
	if err != nil {
		return nil, err
	}
	t := topics[name]
	if t.Err != nil || len(t.Partitions) != int(partitions) {
		return nil, fmt.Errorf("%s has %d of %d partitions: %w", name, len(t.Partitions), partitions, t.Err)
	}
	for p := range partitions {
		l, err := readLog(ctx, cl, t, p)
		for tries := 0; errors.Is(err, kerr.OffsetOutOfRange) && tries < 3; tries++ { // retention was faster
			l, err = readLog(ctx, cl, t, p)
		}
		if err != nil {
			return nil, fmt.Errorf("%s-%d: %w", name, p, err)
		}
		logs = append(logs, l)
	}
	return logs, nil
}

// readLog sends its own fetch requests, because a consumer cannot detect that it has passed the
// last gap.
func readLog(ctx context.Context, cl *kgo.Client, t kadm.TopicDetail, p int32) (log, error) {
	starts, err := kadm.NewClient(cl).ListStartOffsets(ctx, t.Topic)
	if err = errors.Join(err, starts.Error()); err != nil {
		return log{}, fmt.Errorf("its start: %w", err)
	}
	l, leader := log{start: starts[t.Topic][p].Offset, stable: -1}, cl.Broker(int(t.Partitions[p].Leader))
	for next := l.start; l.stable < 0 || next < l.stable; {
		from := kmsg.NewFetchRequestTopicPartition()
		from.Partition, from.FetchOffset, from.PartitionMaxBytes = p, next, 8<<20
		request := kmsg.NewPtrFetchRequest()
		request.IsolationLevel, request.MaxWaitMillis = 1, 100
		request.Topics = []kmsg.FetchRequestTopic{
			{Topic: t.Topic, TopicID: t.ID, Partitions: []kmsg.FetchRequestTopicPartition{from}},
		}
		if l.stable >= 0 {
			request.MinBytes = 1
		}
		response, err := request.RequestWith(ctx, leader)
		if err != nil || len(response.Topics) == 0 {
			return l, fmt.Errorf("no answer at offset %d: %w", next, err)
		}
		o := kgo.ProcessFetchPartitionOpts{Offset: next, IsolationLevel: kgo.ReadCommitted(), Partition: p}
		got, after := kgo.ProcessFetchPartition(o, &response.Topics[0].Partitions[0], decompressor, nil)
		if got.Err != nil {
			return l, fmt.Errorf("at offset %d: %w", next, got.Err)
		}
		if l.stable < 0 {
			l.stable, l.end = got.LastStableOffset, got.HighWatermark
		}
		for _, r := range got.Records {
			l.records = append(l.records, recordOf(r))
		}
		next = after
	}
	return l, nil
}

var decompressor = kgo.DefaultDecompressor()

// recordOf gives a record with a corrupt payload the value 0, which no producer has sent.
func recordOf(r *kgo.Record) record {
	payload := r.Value
	if payload == nil && len(r.Headers) > 0 {
		payload = r.Headers[0].Value
	}
	value, _ := check.DecodePayload(payload)
	return record{check.LogEntry{Offset: r.Offset, Value: value}, string(r.Key), r.Value == nil, r.Timestamp}
}

func (w *world) readOffsets(ctx context.Context, cl *kgo.Client, registers map[string]string) error {
	for _, a := range w.apps {
		if !a.hasOffsets() {
			continue
		}
		offsets, err := groupoffsets.Fetch(ctx, kadm.NewClient(cl), a.name)
		if err = errors.Join(err, offsets.Error()); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return fmt.Errorf("the offsets of %s: %w", a.name, err)
		}
		offsets.Each(func(o kadm.OffsetResponse) {
			if o.At >= 0 {
				registers[offsetName(a.name, o.Topic, o.Partition)] = fmt.Sprint(o.At)
			}
		})
	}
	return nil
}

func (w *world) readSchemas(ctx context.Context, s *site, registers map[string]string) error {
	var schemas []struct {
		Subject string
		ID      int
	}
	err := w.httpCall(ctx, s.brokers[0].HTTP+"/registry/schemas", nil, &schemas)
	for _, schema := range schemas {
		registers[schemaKind+schema.Subject] = fmt.Sprint(schema.ID)
	}
	return err
}

// readPermissions sends metadata requests as the guest. The secret topics do not exist, and only a
// user who may describe them gets an error other than TOPIC_AUTHORIZATION_FAILED. Every topic that
// the guest can list also counts as a permission.
func (w *world) readPermissions(ctx context.Context, s *site, registers map[string]string) error {
	cl := newClient(w.clientOptions(ctx, s.seeds, scram.Auth{User: guest, Pass: password}))
	defer cl.Close()
	request := kmsg.NewPtrMetadataRequest()
	for i := range secretTopicCount {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: new(secretTopic(i))})
	}
	response, err := request.RequestWith(ctx, cl)
	if err != nil {
		return fmt.Errorf("the guest: %w", err)
	}
	listed, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, cl)
	if err != nil {
		return fmt.Errorf("the guest: %w", err)
	}
	for _, t := range append(response.Topics, listed.Topics...) {
		if t.ErrorCode != kerr.TopicAuthorizationFailed.Code {
			registers[permissionKind+*t.Topic] = granted
		}
	}
	return nil
}

// readOtherACLs lists all ACLs except those whose effect readPermissions tests.
func readOtherACLs(ctx context.Context, cl *kgo.Client, registers map[string]string) error {
	request := kmsg.DescribeACLsRequest{
		ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny,
	}
	response, err := request.RequestWith(ctx, cl)
	if err != nil {
		return fmt.Errorf("the ACLs: %w", err)
	}
	for _, r := range response.Resources {
		for _, a := range r.ACLs {
			if a.Principal == "User:"+admin.User && a.PermissionType == kmsg.ACLPermissionTypeAllow {
				continue // karst.admin.user grants everything
			}
			registers[fmt.Sprintf("%s%s %s from %s to %s %s %s %s", permissionKind, a.PermissionType, a.Principal, a.Host,
				a.Operation, r.ResourcePatternType, r.ResourceType, r.ResourceName)] = granted
		}
	}
	for i := range secretTopicCount {
		delete(registers, permissionKind+"ALLOW User:"+guest+" from * to DESCRIBE LITERAL TOPIC "+secretTopic(i))
	}
	return kerr.ErrorForCode(response.ErrorCode)
}

// withOperatorSession runs work as a session of the operator's own application.
func (w *world) withOperatorSession(s *site, work func(*session, *kgo.Client) error, more ...kgo.Opt) error {
	return w.withClient(s, admin, func(ctx context.Context, cl *kgo.Client) error {
		return work(&session{app: w.operatorApp, w: w, id: w.operatorApp.rng.Int(), ctx: ctx}, cl)
	}, more...)
}

func (w *world) writeNotes(n int) {
	w.retryUntil(invUsability, func() error {
		return w.withOperatorSession(w.live, func(s *session, cl *kgo.Client) error { return s.writeRecords(cl, notes, n) })
	})
}

// probe checks that a new client can use a site. It writes to each partition of every topic in a
// transaction that it aborts, and to the probe topic in one that it commits. It then reads the
// committed records, and commits an offset in each partition of __consumer_offsets.
func (w *world) probe(at *site) error {
	return w.withOperatorSession(at, func(s *session, cl *kgo.Client) error {
		var doomed, records []*kgo.Record
		for _, name := range w.topicNames() {
			for p := range w.topics[name].partitions {
				sent := s.newWrite(name, check.OutcomeFailed)
				w.Lock()
				sent.Partition.Index = p
				w.Unlock()
				doomed = append(doomed, sent.record())
			}
		}
		for p := range int32(probePartitions) {
			records = append(records, &kgo.Record{Topic: probeTopic, Partition: p, Value: []byte("probe")})
		}
		if err := transactOnce(s.ctx, cl, kgo.TryAbort, doomed); err != nil {
			return err
		}
		if err := transactOnce(s.ctx, cl, kgo.TryCommit, records); err != nil {
			return err
		}
		offsets, from := kadm.Offsets{}, map[int32]kgo.Offset{}
		for _, r := range records {
			offsets.AddOffset(probeTopic, r.Partition, r.Offset, -1)
			from[r.Partition] = kgo.NewOffset().At(r.Offset)
		}
		for _, group := range []string{"probe-0", "probe-1"} { // their hashes differ by one
			if err := kadm.NewClient(cl).CommitAllOffsets(s.ctx, group, offsets); err != nil {
				return fmt.Errorf("a commit of %s: %w", group, err)
			}
		}
		cl.AddConsumePartitions(map[string]map[int32]kgo.Offset{probeTopic: from})
		for len(from) > 0 && s.ctx.Err() == nil {
			cl.PollFetches(s.ctx).EachRecord(func(r *kgo.Record) { delete(from, r.Partition) })
		}
		return errorUnless(len(from) == 0, "a consumer gets nothing from %d partitions", len(from))
	}, kgo.TransactionalID("probe"), kgo.TransactionTimeout(requestTimeout))
}

func transactOnce(ctx context.Context, cl *kgo.Client, end kgo.TransactionEndTry, records []*kgo.Record) error {
	err := cl.BeginTransaction()
	if err == nil {
		err = produce(ctx, cl, records...)
	}
	if err == nil {
		err = cl.EndTransaction(ctx, end)
	}
	if err != nil {
		return fmt.Errorf("a transaction: %w", err)
	}
	return nil
}

// readSettings returns the settings that a topic has of its own.
func readSettings(ctx context.Context, cl *kgo.Client, name string) (map[string]string, error) {
	described, err := kadm.NewClient(cl).DescribeTopicConfigs(ctx, name)
	if err != nil {
		return nil, err
	}
	own := map[string]string{}
	for _, c := range described[0].Configs {
		if c.Source == kmsg.ConfigSourceDynamicTopicConfig {
			own[c.Key] = c.MaybeValue()
		}
	}
	return own, described[0].Err
}

// readPartitions lists the partitions of all topics.
func readPartitions(ctx context.Context, cl *kgo.Client) (all []kadm.PartitionDetail, err error) {
	topics, err := kadm.NewClient(cl).ListTopicsWithInternal(ctx)
	topics.EachPartition(func(p kadm.PartitionDetail) { all = append(all, p) })
	return all, errors.Join(err, topics.Error())
}
