package kafkaimport_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/node/kafkaimport"
	"github.com/karstlog/karst/internal/util/vfs"
)

func TestImportRejectsMissingPartitions(t *testing.T) {
	k, data := newKafka(t), t.TempDir()
	k.topic("r1", []int32{1}, []int32{2}, []int32{1, 2}, []int32{3})
	k.topic("elsewhere", []int32{2})
	k.topic("whole", []int32{1, 2})
	k.produce("r1-2", from(0), "here")
	lost := []string{"r1 has 4 partitions, but the following are not on this broker: 1, 3", "elsewhere has 1", "!whole has"}
	requireContains(t, k.dryRunOutput(), append(lost, "cannot import without losing")...)
	_, err := k.tryStart(vfs.OS(), data)
	if err == nil {
		t.Fatal("the broker starts")
	}
	requireContains(t, err.Error(), lost...)

	requireContains(t, k.dryRunOutput("karst.import.accept.loss=true"), append(lost, "!cannot import without losing")...)
	b := k.start(data, "karst.import.accept.loss=true")
	topics, err := b.adm.ListTopics(b.within())
	if err != nil || len(topics["r1"].Partitions) != 4 || len(topics["elsewhere"].Partitions) != 1 {
		t.Errorf("%v, %v", topics, err)
	}
	b.expect("r1", "here")
}

func TestPlanReportsLossesAndOmissions(t *testing.T) {
	const rejected, fine = "cannot import without losing", "refusal: <nil>"
	shutdown, unfence := record(17, int32(1), int64(0), oneTag(1, int8(1))), record(17, int32(1), int64(0), oneTag(0, int8(-1)))
	for name, c := range map[string]struct {
		kafka  func(*kafka)
		static []string
		want   []string
	}{
		"a replica that lagged": {
			kafka: func(k *kafka) { k.meta(k.isr("t", 2)); k.meta(shutdown) }, want: []string{rejected, "not in sync: 0"},
		},
		"a replica that left in the shutdown": {kafka: func(k *kafka) { k.meta(k.isr("t", 2), shutdown) }, want: []string{fine}},
		"a replica that did not catch up after a restart": {
			kafka: func(k *kafka) { k.meta(shutdown, k.isr("t", 2)); k.meta(unfence); k.meta(shutdown) }, want: []string{rejected},
		},
		"tiered storage": {
			kafka:  func(k *kafka) { k.set(ofTopic, "t", "remote.storage.enable=true") },
			static: []string{"karst.store=file:///store"}, want: []string{rejected, "tiered", "kctl mirror create"},
		},
		"a gap under ZooKeeper": {
			kafka: func(k *kafka) {
				k.topic("__consumer_offsets", []int32{1}, []int32{2}, []int32{1})
				k.zooKeeper()
			}, static: []string{"offsets.topic.num.partitions=4"},
			want: []string{rejected, "4 partitions, but the following are not on this broker: 1, 3"},
		},
		"ACLs in ZooKeeper": {
			kafka: (*kafka).zooKeeper, static: []string{"authorizer.class.name=karst", "allow.everyone.if.no.acl.found=true"},
			want: []string{rejected, "every user"},
		},
		"a Deny rule that Karst cannot store": {kafka: func(k *kafka) {
			k.meta(record(18, k.ids["t"], int8(2), "t", int8(3), "User:bob", "*", int8(99), int8(2), noTags))
		}, static: []string{"authorizer.class.name=karst"}, want: []string{rejected, "cannot be imported"}},
		"a deleted topic": {
			kafka: func(k *kafka) { k.meta(record(9, k.ids["t"], noTags)) }, want: []string{fine, "that was deleted in Kafka", "!retention.ms: t"},
		},
		"a deleted topic whose successor is elsewhere": {
			kafka: func(k *kafka) { k.meta(record(9, k.ids["t"], noTags)); k.topic("t", []int32{2}) },
			want:  []string{rejected, "that was deleted in Kafka", "not on this broker: 0"},
		},
		"a timeout above the limit": {
			kafka:  func(k *kafka) { k.txn("long", 1, metadata.TxnOngoing, "t", time.Now()) },
			static: []string{"transaction.max.timeout.ms=1000"}, want: []string{rejected, "increase transaction.max.timeout.ms"},
		},
		"a damaged transaction log": {kafka: func(k *kafka) {
			k.txn("a", 1, metadata.TxnPrepareCommit, "t", time.Now())
			k.stop()
			k.must(os.Truncate(k.path("__transaction_state-0", firstFile), 70))
		}, want: []string{rejected, "cannot read the transactions in __transaction_state-0"}},
		"an unknown record": {kafka: func(k *kafka) { k.meta(record(99)) }, want: []string{fine, "unknown types [99]"}},
		"another node":      {kafka: func(*kafka) {}, static: []string{"node.id=2"}, want: []string{"impossible", "--id 1"}},
		"an unfinished copy": {kafka: func(k *kafka) {
			_, err := kafkaimport.MarkCopyInProgress(vfs.OS(), k.dir)
			k.must(err)
		}, want: []string{"impossible", "incomplete copy"}},
	} {
		t.Run(name, func(t *testing.T) {
			k := newKafka(t)
			k.topic("t", []int32{1, 2})
			c.kafka(k)
			requireContains(t, k.dryRunOutput(c.static...), c.want...)
		})
	}
}

func TestPlanWarnsIfDataDirIsInsideLogDir(t *testing.T) {
	k := newKafka(t)
	k.topic("t")
	requireContains(t, k.dryRunOutput("karst.data="+filepath.Join(k.dir, ".karst")), "Kafka cannot start while")
	requireContains(t, k.dryRunOutput(), "!Kafka cannot start while")
}
