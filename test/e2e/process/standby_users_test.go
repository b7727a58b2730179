package process

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

// This file has what users do on the live site. Each step acts through franz-go and then updates
// the model. The steps are limited to cases in which the manual allows only one result. So a step
// that removes something first lets the mirror catch up, if the mirror's state would otherwise
// depend on a race. What a site creates just before it is lost gets a name that was never used.

const dayMillis = int64(24 * time.Hour / time.Millisecond)

// quickSteps returns the steps after which a cutover needs no decision from the operator.
func (s *service) quickSteps() []func() {
	return []func(){
		s.write, s.write, s.transact, s.updateTable, s.trim, s.changeRetention, s.changeMessageLimit, s.createTopic,
		s.consume, s.consume, s.rewindGroup, s.deleteGroup, s.grant, s.revoke, s.grantAgain, s.changeQuota,
		s.changeDurability,
	}
}

func (s *service) allSteps() []func() {
	return append(s.quickSteps(), s.deleteTopic, s.replaceTopic, s.maybeKill)
}

// play runs steps, and checks the live site after each.
func (s *service) play(steps ...func()) {
	for _, step := range steps {
		step()
		s.checkLiveSite()
	}
}

// administer sends requests to the live site until they succeed, so they must be safe to repeat.
func (s *service) administer(do func(context.Context, *kadm.Client) error) {
	s.t.Helper()
	testkit.Await(s.t, func() error {
		admin := kadm.NewClient(s.liveSite.Client())
		defer admin.Close()
		return do(e2ekit.Within(s.t), admin)
	})
}

func ignoring(harmless, err error) error {
	if errors.Is(err, harmless) {
		return nil
	}
	return err
}

// plainTopics returns the live site's topics that are not compacted. One of them is never deleted.
func (s *service) plainTopics() []string {
	return slices.DeleteFunc(s.live.topicNames(), func(name string) bool { return s.live.topics[name].compacted })
}

// factsOf returns the live site's facts of some kinds.
func (s *service) factsOf(kinds ...factKind) []fact {
	return slices.DeleteFunc(sortedFacts(s.live.facts), func(f fact) bool { return !slices.Contains(kinds, f.kind) })
}

// setUp creates what the steps need to begin with.
func (s *service) setUp() {
	s.create(s.prefix+"orders", false)
	s.create(s.prefix+"table", true)
	s.play(s.createTopic, s.createTopic, s.consume, s.consume, s.grant, s.changeQuota, s.changeQuota)
}

// create makes a topic with some records. Its retention is longer than any earlier one.
func (s *service) create(name string, compacted bool) {
	birth := s.step("create the topic %s", name)
	t := &modelTopic{birth: birth, compacted: compacted}
	t.bornAt, t.chosen = s.liveSite.name, map[string]string{"max.message.bytes": fmt.Sprint(1_000_000 + birth)}
	t.setRetention((1000 + int64(birth)) * dayMillis)
	own := map[string]string{"retention.ms": fmt.Sprint(t.retention)}
	if compacted {
		maps.Copy(t.chosen, map[string]string{
			"cleanup.policy": "compact", "delete.retention.ms": "1000", "segment.ms": "200",
			"min.cleanable.dirty.ratio": "0.01",
		})
	} else if s.tiered && s.atHome() {
		t.chosen["segment.ms"] = "200"
		maps.Copy(own, tiering)
	}
	maps.Copy(own, t.chosen)
	settings := map[string]*string{}
	for name, value := range own {
		settings[name] = &value
	}
	s.administer(func(ctx context.Context, admin *kadm.Client) error {
		_, err := admin.CreateTopic(ctx, modelPartitions, int16(len(s.liveSite.Brokers)), settings, name)
		return ignoring(kerr.TopicAlreadyExists, err)
	})
	s.live.topics[name] = t
	s.writeTo(name)
}

// createTopic takes one of a few names, so that the name of a deleted topic returns later.
func (s *service) createTopic() {
	name := fmt.Sprint(s.prefix, "events", s.random.IntN(4))
	if s.live.topics[name] == nil {
		s.create(name, false)
	}
}

func (s *service) deleteTopic() { s.deleteAnyTopic() }

func (s *service) replaceTopic() {
	if name, deleted := s.deleteAnyTopic(); deleted {
		s.create(name, false)
	}
}

func (s *service) deleteAnyTopic() (name string, deleted bool) {
	names := slices.DeleteFunc(s.plainTopics(), func(name string) bool { return name == s.prefix+"orders" })
	if len(names) == 0 {
		return "", false
	}
	name = pickOne(s.random, names)
	s.catchUp()
	s.step("delete the topic %s", name)
	s.administer(func(ctx context.Context, admin *kadm.Client) error {
		_, err := admin.DeleteTopic(ctx, name)
		return ignoring(kerr.UnknownTopicOrPartition, err)
	})
	s.live.deleteTopic(name)
	return name, true
}

// send produces records, and adds them to the model.
func (s *service) send(cl *kgo.Client, outcome recordOutcome, records ...*kgo.Record) {
	s.t.Helper()
	if err := cl.ProduceSync(e2ekit.Within(s.t), records...).FirstErr(); err != nil {
		s.t.Fatalf("%s does not take the records for %s: %v", s.liveSite.name, records[0].Topic, err)
	}
	for _, r := range records {
		l := &s.live.topics[r.Topic].logs[r.Partition]
		l.records = append(l.records,
			modelRecord{offset: r.Offset, key: string(r.Key), value: string(r.Value), outcome: outcome})
	}
}

// newRecords returns a few records for each partition. A compacted topic gets tombstones too.
func (s *service) newRecords(topic string, step int) (records []*kgo.Record) {
	for p := range int32(modelPartitions) {
		for i := range 2 + s.random.IntN(4) {
			r := kgo.KeyStringRecord(fmt.Sprint("key", s.random.IntN(6)), fmt.Sprintf("step%d.%d", step, i))
			r.Topic, r.Partition, r.Timestamp = topic, p, time.Now().Add(-s.age())
			if s.live.topics[topic].compacted && s.random.IntN(3) == 0 {
				r.Value = nil
			}
			records = append(records, r)
		}
	}
	return records
}

func (s *service) write()       { s.writeTo(pickOne(s.random, s.plainTopics())) }
func (s *service) writeOrders() { s.writeTo(s.prefix + "orders") }
func (s *service) updateTable() { s.writeTo(s.prefix + "table") }

func (s *service) writeTo(topic string) {
	cl := s.liveSite.Client()
	defer cl.Close()
	s.send(cl, recordCommitted, s.newRecords(topic, s.step("write to %s", topic))...)
}

// eraseKey deletes a key, and writes another one until compaction has removed the tombstone too.
func (s *service) eraseKey() {
	topic := s.prefix + "table"
	keys := slices.Sorted(maps.Keys(lastValues(s.live.topics[topic].logs[0].readable())))
	if len(keys) == 0 {
		return
	}
	cl := s.liveSite.Client()
	defer cl.Close()
	step := s.step("delete %s in %s-0, and wait until its tombstone is gone", keys[0], topic)
	s.send(cl, recordCommitted, &kgo.Record{Topic: topic, Key: []byte(keys[0])})
	testkit.AwaitCostly(s.t, func() error {
		s.send(cl, recordCommitted, &kgo.Record{Topic: topic, Key: []byte("pad"), Value: fmt.Append(nil, "step", step)})
		found, err := readSiteContent(s.liveSite.ClusterDriver, topic)
		left := slices.ContainsFunc(found.topics[topic].logs[0].records,
			func(r modelRecord) bool { return r.key == keys[0] })
		return errors.Join(err, testkit.ErrorUnless(!left, "compaction has not removed %s from %s-0", keys[0], topic))
	})
}

func (s *service) transact() {
	s.beginTransaction()
	s.endTransaction()
}

func (s *service) beginTransaction() {
	topic := pickOne(s.random, s.plainTopics())
	step := s.step("begin a transaction in %s and %stable", topic, s.prefix)
	s.producer = s.liveSite.Client(kgo.TransactionalID(s.prefix+"producer"), kgo.TransactionTimeout(10*time.Minute))
	if err := s.producer.BeginTransaction(); err != nil {
		s.t.Fatalf("%s does not begin the transaction: %v", s.liveSite.name, err)
	}
	s.send(s.producer, recordOpen, append(s.newRecords(topic, step), s.newRecords(s.prefix+"table", step)...)...)
}

func (s *service) endTransaction() {
	defer s.producer.Close()
	outcome, verb := recordCommitted, "commit"
	if s.random.IntN(3) == 0 {
		outcome, verb = recordAborted, "abort"
	}
	s.step("%s the transaction", verb)
	if err := s.producer.EndTransaction(e2ekit.Within(s.t), outcome == recordCommitted); err != nil {
		s.t.Fatalf("%s does not %s the transaction: %v", s.liveSite.name, verb, err)
	}
	s.live.endTransaction(outcome)
}

// trim deletes the oldest records of a partition, or all. It leaves some of the records that both
// sites agree on if the other site has more, so that the difference can be found.
func (s *service) trim() {
	topic, p := pickOne(s.random, s.plainTopics()), s.random.Int32N(modelPartitions)
	s.catchUp()
	l := &s.live.topics[topic].logs[p]
	var choices []int64
	for _, r := range l.readable() {
		choices = append(choices, r.offset)
	}
	_, open := l.firstOpen()
	other := s.other.topics[topic]
	if !s.mirrored && other != nil {
		// A mirror copies whole batches, so it would get trimmed records that the model has dropped.
		choices = slices.DeleteFunc(choices, func(offset int64) bool { return offset > other.logs[p].end })
	}
	if other != nil && other.logs[p].mayHaveDiverged {
		choices = slices.DeleteFunc(choices, func(offset int64) bool { return offset >= other.logs[p].agreedEnd })
	} else if !open && s.random.IntN(3) == 0 {
		choices = []int64{l.end}
	}
	if len(choices) == 0 {
		return
	}
	s.trimBefore(topic, p, pickOne(s.random, choices))
}

// trimOldest leaves the other site with the only copy of a record.
func (s *service) trimOldest() {
	topic := s.prefix + "orders"
	l, other := &s.live.topics[topic].logs[0], s.other.topics[topic].logs[0]
	if records := l.readable(); len(records) > 1 && records[1].offset < other.agreedEnd {
		s.trimBefore(topic, 0, records[1].offset)
	}
}

func (s *service) trimBefore(topic string, p int32, before int64) {
	l := &s.live.topics[topic].logs[p]
	s.step("trim %s-%d before offset %d; it ends at %d", topic, p, before, l.end)
	s.administer(func(ctx context.Context, admin *kadm.Client) error {
		var offsets kadm.Offsets
		offsets.AddOffset(topic, p, before, -1)
		trimmed, err := admin.DeleteRecords(ctx, offsets)
		return errors.Join(err, trimmed.Error())
	})
	l.drop(0, before)
}

// changeRetention never chooses a retention that is short enough to delete a record.
func (s *service) changeRetention() {
	if s.smallStandby && !s.atHome() {
		return
	}
	topic, days := pickOne(s.random, s.plainTopics()), 30+s.random.Int64N(900)
	s.catchUp()
	millis := days*dayMillis + int64(s.steps)
	s.alterTopic(topic, "retention.ms", fmt.Sprint(millis))
	s.live.topics[topic].setRetention(millis)
}

func (s *service) changeMessageLimit() {
	s.choose(pickOne(s.random, s.live.topicNames()), "max.message.bytes", fmt.Sprint(1_000_000+s.steps))
}

// changeDurability sets and unsets one of Karst's own settings in turn.
func (s *service) changeDurability() {
	topic, value := s.prefix+"orders", "cache"
	if s.live.topics[topic].chosen["karst.durability"] != "" {
		value = ""
	}
	s.choose(topic, "karst.durability", value)
}

func (s *service) choose(topic, setting, value string) {
	s.alterTopic(topic, setting, value)
	t := s.live.topics[topic]
	t.noteChange(setting)
	t.chosen[setting] = value
}

// alterTopic unsets the setting if the value is empty.
func (s *service) alterTopic(topic, setting, value string) {
	s.step("set %s=%s on %s", setting, value, topic)
	change := kadm.AlterConfig{Name: setting, Value: &value}
	if value == "" {
		change.Op = kadm.DeleteConfig
	}
	s.administer(func(ctx context.Context, admin *kadm.Client) error {
		altered, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{change}, topic)
		if err != nil {
			return err
		}
		return altered[0].Err
	})
}

// commit stores a group's offsets in all partitions, after the records that choose selects.
func (s *service) commit(group, topic string, choose func([]modelRecord) modelRecord) {
	var offsets kadm.Offsets
	var texts []string
	for p, l := range s.live.topics[topic].logs {
		o := kadm.Offset{Topic: topic, Partition: int32(p), At: l.start, LeaderEpoch: -1}
		if records := l.readable(); len(records) > 0 {
			r := choose(records)
			o.At, o.LeaderEpoch = r.offset+1, r.epoch
		}
		o.Metadata = fmt.Sprint("step", s.steps+1)
		offsets.Add(o)
		s.live.facts[fact{factOffset, group, topic, o.Partition}] = offsetText(o)
		texts = append(texts, fmt.Sprintf("%d (leader epoch %d)", o.At, o.LeaderEpoch))
	}
	s.step("commit %s for group %s in %s", strings.Join(texts, " and "), group, topic)
	s.administer(func(ctx context.Context, admin *kadm.Client) error {
		return admin.CommitAllOffsets(ctx, group, offsets)
	})
}

func newestRecord(records []modelRecord) modelRecord { return records[len(records)-1] }

func (s *service) consume() {
	s.commit(fmt.Sprint(s.prefix, "readers", s.random.IntN(4)), pickOne(s.random, s.plainTopics()), newestRecord)
}

func (s *service) rewindGroup() {
	if offsets := s.factsOf(factOffset); len(offsets) > 0 {
		f := pickOne(s.random, offsets)
		s.commit(f.owner, f.resource, func(records []modelRecord) modelRecord { return records[len(records)/3] })
	}
}

func (s *service) deleteGroup() {
	offsets := s.factsOf(factOffset)
	if len(offsets) == 0 {
		return
	}
	group := pickOne(s.random, offsets).owner
	s.step("delete the group %s", group)
	s.administer(func(ctx context.Context, admin *kadm.Client) error {
		_, err := admin.DeleteGroup(ctx, group)
		return ignoring(kerr.GroupIDNotFound, err)
	})
	maps.DeleteFunc(s.live.facts, func(f fact, _ string) bool { return f.kind == factOffset && f.owner == group })
}

func aclOf(f fact) *kadm.ACLBuilder {
	b := kadm.NewACLs().Allow("User:" + f.owner).AllowHosts("*").Operations(kadm.OpRead).
		ResourcePatternType(kadm.ACLPatternLiteral)
	if f.kind == factGroupPermission {
		return b.Groups(f.resource)
	}
	return b.Topics(f.resource)
}

// grant gives a new user some permissions.
func (s *service) grant() {
	user := fmt.Sprint(s.prefix, "user", s.steps+1)
	s.allow(fact{kind: factTopicPermission, owner: user, resource: s.prefix + "orders"})
	s.allow(fact{kind: factGroupPermission, owner: user, resource: s.prefix + "readers0"})
	if s.commonTopic != "" {
		s.allow(fact{kind: factTopicPermission, owner: user, resource: s.commonTopic})
	}
}

func (s *service) allow(f fact) {
	s.step("grant %s", f)
	s.administer(func(ctx context.Context, admin *kadm.Client) error {
		created, err := admin.CreateACLs(ctx, aclOf(f))
		if err != nil {
			return err
		}
		return created[0].Err
	})
	s.live.facts[f] = permissionText
}

func (s *service) revoke() {
	s.revoked = append(s.revoked, s.revokeSome()...)
}

// revokeSome revokes two permissions, if there are as many, and returns them.
func (s *service) revokeSome() []fact {
	permissions := shuffled(s.random, s.factsOf(factTopicPermission, factGroupPermission))
	permissions = permissions[:min(2, len(permissions))]
	for _, f := range permissions {
		s.step("revoke %s", f)
		s.administer(func(ctx context.Context, admin *kadm.Client) error {
			deleted, err := admin.DeleteACLs(ctx, aclOf(f))
			if err != nil {
				return err
			}
			return deleted[0].Err
		})
		delete(s.live.facts, f)
	}
	return permissions
}

// grantAgain skips a permission that a lost site has revoked too. No mirror could distinguish this
// grant from the one which that site has revoked.
func (s *service) grantAgain() {
	s.revoked = slices.DeleteFunc(s.revoked, func(f fact) bool { return s.revokedUnseen[f] || s.live.facts[f] != "" })
	if len(s.revoked) > 0 {
		s.allow(pickOne(s.random, s.revoked))
	}
}

// changeQuota sets, changes or removes a quota.
func (s *service) changeQuota() {
	if !s.hasQuotas {
		return
	}
	f := fact{kind: factQuota, owner: fmt.Sprint(s.prefix, "client", s.random.IntN(2))}
	op := kadm.AlterClientQuotaOp{Key: "producer_byte_rate", Value: float64(1_000_000 + s.steps)}
	op.Remove = s.live.facts[f] != "" && s.random.IntN(3) == 0
	if op.Remove {
		s.step("remove %s", f)
		delete(s.live.facts, f)
	} else {
		s.live.facts[f] = fmt.Sprintf("%.0f", op.Value)
		s.step("set %s to %s", f, s.live.facts[f])
	}
	s.administer(func(ctx context.Context, admin *kadm.Client) error {
		altered, err := admin.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{
			Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: &f.owner}}, Ops: []kadm.AlterClientQuotaOp{op},
		}})
		if err != nil {
			return err
		}
		return altered[0].Err
	})
}

// workUnmirrored is what users do after the mirror last caught up and before the live site is lost.
// A transaction is open when it begins.
func (s *service) workUnmirrored() {
	s.play(
		func() {
			s.commit(fmt.Sprint(s.prefix, "uncopied", s.steps), pickOne(s.random, s.plainTopics()), newestRecord)
		},
		func() {
			for _, f := range s.revokeSome() {
				s.revokedUnseen[f] = true
			}
		},
		s.grant, s.trim, s.changeRetention, s.changeMessageLimit, s.deleteGroup)
	if s.random.IntN(2) == 0 {
		s.play(s.endTransaction)
	}
	s.play(s.writeOrders)
	if offsets := s.factsOf(factOffset); len(offsets) > 0 {
		// The group that was never mirrored must not point at records that will be discarded.
		f := pickOne(s.random, offsets)
		s.play(func() { s.writeTo(f.resource) })
		if s.copiedFacts[f] {
			s.play(func() { s.commit(f.owner, f.resource, newestRecord) })
		}
	}
	s.play(pickOne(s.random, []func(){
		s.updateTable, s.deleteTopic, func() { s.create(fmt.Sprint(s.prefix, "uncopied", s.steps), false) },
	}))
	for name, t := range s.live.topics {
		copied := s.other.topics[name]
		for p := 0; copied != nil && p < modelPartitions; p++ {
			l := &t.logs[p]
			l.agreedEnd, l.mayHaveDiverged = copied.logs[p].firstOpen()
			if !l.mayHaveDiverged {
				l.agreedEnd, l.mayHaveDiverged = copied.logs[p].end, l.end > copied.logs[p].end
			}
		}
	}
}
