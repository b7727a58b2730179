package interop

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// This file has what the mirror test does to the source cluster besides producing and consuming.

func (m *mirrorMigration) createTopics() {
	req := kmsg.NewPtrCreateTopicsRequest()
	for _, topic := range m.writers.topics {
		t := kmsg.CreateTopicsRequestTopic{Topic: topic.name, NumPartitions: 2, ReplicationFactor: 1}
		for _, setting := range topic.settings {
			name, value, _ := strings.Cut(setting, "=")
			t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := req.RequestWith(m.within(), m.client(m.plain))
	m.must(err)
	for _, t := range resp.Topics {
		if t.ErrorCode != 0 {
			m.t.Fatalf("%s is not created: code %d", t.Topic, t.ErrorCode)
		}
	}
	retryUntilDone(m.t, "all partitions have leaders", func(context.Context) error {
		logs, err := readLogs(m.within(), m.plain, false)
		if err == nil && len(logs) != 2*50 {
			return fmt.Errorf("%d partitions", len(logs))
		}
		return err
	})
	m.produce(1000, "shop.emptied", 0)
	m.trim("shop.emptied", 1000)
}

// produce writes n records that no group reads.
func (m *mirrorMigration) produce(n int, topic string, partition int32) {
	retryUntilDone(m.t, "the partition exists", func(ctx context.Context) error {
		cl := m.client(m.plain)
		defer cl.Close()
		ends, err := kadm.NewClient(cl).ListEndOffsets(ctx, topic)
		if end, ok := ends.Lookup(topic, partition); !ok || end.Err != nil {
			return errors.Join(errors.New("it has no end"), err, end.Err)
		}
		return nil
	})
	var records []*kgo.Record
	for range n {
		records = append(records, &kgo.Record{Topic: topic, Partition: partition, Value: []byte("unread")})
	}
	cl := m.client(m.plain, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	m.must(cl.ProduceSync(m.within(), records...).FirstErr())
}

func (m *mirrorMigration) trim(topic string, start int64) {
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, start, -1)
	trimmed, err := m.source.DeleteRecords(m.within(), offsets)
	m.must(errors.Join(err, trimmed.Error()))
}

// highEpochTopics have a partition 0 that has seen hundreds of elections.
var highEpochTopics = []string{"shop.none", "shop.txn-0", "shop.format1-gzip", "shop.empty"}

// raiseEpochs avoids running those elections by writing their result into ZooKeeper. A reassignment
// that changes nothing then makes the controller read the epoch and increment it.
func (m *mirrorMigration) raiseEpochs(epoch int32) {
	if m.zooKeeper == "" {
		return
	}
	var script strings.Builder
	var same kadm.AlterPartitionAssignmentsReq
	for _, topic := range highEpochTopics {
		fmt.Fprintf(&script, `set /brokers/topics/%s/partitions/0/state `+
			`{"controller_epoch":1,"leader":1,"version":1,"leader_epoch":%d,"isr":[1]}`+"\n", topic, epoch)
		same.Assign(topic, 0, []int32{1})
	}
	shell := javaArgs(m.jars, "org.apache.zookeeper.ZooKeeperMain", "-server", m.zooKeeper)
	run(m.t, strings.NewReader(script.String()), "java", shell...)
	moved, err := m.source.AlterPartitionAssignments(m.within(), same)
	m.must(errors.Join(err, moved.Error()))
	retryUntilDone(m.t, "records have the new epoch", func(ctx context.Context) error {
		var ask kadm.OffsetForLeaderEpochRequest
		ask.Add("shop.none", 0, epoch+1)
		ends, err := m.source.OffsetForLeaderEpoch(ctx, ask)
		if end := ends["shop.none"][0]; end.LeaderEpoch != epoch+1 {
			return errors.Join(fmt.Errorf("the epoch is %d", end.LeaderEpoch), err)
		}
		return nil
	})
}

// setFormat upgrades the message format of topics, whose logs then have several.
func (m *mirrorMigration) setFormat(version string, topics ...string) {
	if m.release != kafka2 {
		return
	}
	change := []kadm.AlterConfig{{Name: "message.format.version", Value: &version}}
	altered, err := m.source.AlterTopicConfigs(m.within(), change, topics...)
	m.must(err)
	for _, topic := range altered {
		m.must(topic.Err)
	}
}

// createShareGroup gives the share group work a start offset.
func (m *mirrorMigration) createShareGroup() {
	var offsets kadm.Offsets
	offsets.AddOffset("grown", 0, 3, -1)
	retryUntilDone(m.t, "the share group is created", func(ctx context.Context) error {
		altered, err := m.source.AlterShareGroupOffsets(ctx, "work", offsets)
		return errors.Join(err, altered.Error(), checkShareGroup(ctx, m.source))
	})
}

func checkShareGroup(ctx context.Context, admin *kadm.Client) error {
	groups, err := admin.DescribeShareGroupOffsets(ctx, "work")
	if start := groups["work"].Offsets["grown"][0].StartOffset; start != 3 {
		return errors.Join(fmt.Errorf("its start offset is %d", start), err, groups.Error())
	}
	return nil
}

// awaitCompaction waits until compaction has left gaps for the mirror to handle, in each kind of
// batch.
func (m *mirrorMigration) awaitCompaction() {
	for _, topic := range []string{"table.format0", "table.format1", "table.lz4", "table.txn-10"} {
		retryUntilDone(m.t, "Kafka compacts", func(context.Context) error {
			if log := m.logs(m.plain, false, topic)[partitionID{topic, 0}]; int64(len(log.records)) >= log.end {
				return fmt.Errorf("%s has no gap", topic)
			}
			return nil
		})
	}
}

func compacted(topic string) bool {
	return strings.HasPrefix(topic, "table.") || strings.HasSuffix(topic, "-changelog")
}

func (m *mirrorMigration) createACLs(all ...*kadm.ACLBuilder) {
	for _, acls := range all {
		results, err := m.source.CreateACLs(m.within(), acls)
		m.must(err)
		for _, r := range results {
			m.must(r.Err)
		}
	}
}

func (m *mirrorMigration) setQuota(op kadm.AlterClientQuotaOp, entity ...kadm.ClientQuotaEntityComponent) {
	entries := []kadm.AlterClientQuotaEntry{{Entity: entity, Ops: []kadm.AlterClientQuotaOp{op}}}
	altered, err := m.source.AlterClientQuotas(m.within(), entries)
	m.must(err)
	m.must(altered[0].Err)
}

func literalACLs() *kadm.ACLBuilder {
	return kadm.NewACLs().ResourcePatternType(kadm.ACLPatternLiteral)
}

func bobsACL() *kadm.ACLBuilder {
	return literalACLs().Topics("grown").Allow("User:bob").AllowHosts("*").Operations(kadm.OpWrite)
}

func quotaOf(kind, name string) kadm.ClientQuotaEntityComponent {
	return kadm.ClientQuotaEntityComponent{Type: kind, Name: &name}
}

func (m *mirrorMigration) createACLsAndQuotas() {
	m.createACLs(
		bobsACL(),
		literalACLs().Topics("shop.none").Deny("User:alice").DenyHosts("127.0.0.9").Operations(kadm.OpAll),
		literalACLs().Clusters().Allow("User:alice").Operations(kadm.OpIdempotentWrite),
		kadm.NewACLs().ResourcePatternType(kadm.ACLPatternPrefixed).Topics("shop.").Groups("shop-").
			TransactionalIDs("shop-").Allow("User:alice").Operations(kadm.OpDescribe),
	)
	alice := quotaOf("user", "alice")
	m.setQuota(kadm.AlterClientQuotaOp{Key: "producer_byte_rate", Value: 1 << 20}, alice)
	m.setQuota(kadm.AlterClientQuotaOp{Key: "request_percentage", Value: 12.5}, alice, quotaOf("client-id", "a b/c"))
	defaultUser := kadm.ClientQuotaEntityComponent{Type: "user"}
	m.setQuota(kadm.AlterClientQuotaOp{Key: "consumer_byte_rate", Value: 1 << 30}, defaultUser)
	m.setQuota(kadm.AlterClientQuotaOp{Key: "consumer_byte_rate", Value: 1 << 10}, quotaOf("user", "bob"))
}

// changeACLsAndQuotas revokes everything from bob and grants something to carol.
func (m *mirrorMigration) changeACLsAndQuotas() {
	deleted, err := m.source.DeleteACLs(m.within(), bobsACL())
	m.must(err)
	if len(deleted[0].Deleted) != 1 {
		m.t.Fatalf("bob's ACL is not deleted: %+v", deleted)
	}
	m.setQuota(kadm.AlterClientQuotaOp{Key: "consumer_byte_rate", Remove: true}, quotaOf("user", "bob"))
	m.createACLs(literalACLs().Topics("late").Allow("User:carol").Operations(kadm.OpRead))
	m.setQuota(kadm.AlterClientQuotaOp{Key: "producer_byte_rate", Value: 1 << 21}, quotaOf("user", "carol"))
}

// createMirrorUser returns a file with the credentials of a user who may only mirror, freeze the
// source and roll back.
func (m *mirrorMigration) createMirrorUser() (file string) {
	user := kadm.UpsertSCRAM{User: "mirror", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "secret"}
	altered, err := m.source.AlterUserSCRAMs(m.within(), nil, []kadm.UpsertSCRAM{user})
	m.must(errors.Join(err, altered.Error()))
	m.createACLs(
		literalACLs().Groups("*").Allow("User:mirror").Operations(kadm.OpRead),
		literalACLs().Clusters().Allow("User:mirror").Operations(kadm.OpDescribe, kadm.OpDescribeConfigs),
		literalACLs().Topics("*").Allow("User:mirror").Operations(kadm.OpAlterConfigs, kadm.OpWrite),
		literalACLs().Topics("*").Allow("User:mirror").Operations(kadm.OpRead),
	)
	retryUntilDone(m.t, "the login works", func(ctx context.Context) error {
		cl := m.client(m.sasl, kgo.SASL(scram.Auth{User: "mirror", Pass: "secret"}.AsSha256Mechanism()))
		defer cl.Close()
		topics, err := kadm.NewClient(cl).ListTopics(ctx, "grown")
		return errors.Join(err, topics.Error())
	})
	file = filepath.Join(m.dir, "mirror.properties")
	m.write(file, "bootstrap.servers="+m.sasl+"\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"+
		"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required "+
		`username="mirror" password="secret";`+"\n")
	return file
}
