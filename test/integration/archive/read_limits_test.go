package archive_test

import (
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// A fetch never waits for the object store, and the local partitions in the same request are served
// in the meantime (KAFKA-14915 and KAFKA-19795). The store does not respond at all until the test
// releases it.
func TestSlowStoreDelaysOnlyArchivedRecords(t *testing.T) {
	t.Parallel()
	s := startReadCluster(t, 1)
	s.tier("a", 40, 45)
	s.tier("b", 40, 40)
	s.CreateTopic("local", 1)
	s.fill("local", 0, 0, 5)
	release := s.blockObjectReads()

	got := s.fetch(fetchOf(0, "a", "local", "b"))
	for i, want := range []bool{false, true, false} {
		if p := got[i]; p.ErrorCode != 0 || len(p.RecordBatches) > 0 != want {
			t.Errorf("partition %d of the fetch: %+v", i, p)
		}
	}
	s.awaitMetric("karst_archive_read_loads", "", func(n float64) bool { return n == 2 })
	if first, _ := spanOf(s.fetch(fetchOf(40, "a"))[0]); first != 40 {
		t.Errorf("the local records begin at %d", first)
	}
	s.equal(s.lookUp(lookupOf("a", time.Now().Add(time.Hour).UnixMilli())).ErrorCode, 0)
	search := lookupOf("a", 0)
	search.TimeoutMillis = 20
	s.equal(s.lookUp(search).ErrorCode, kerr.RequestTimedOut.Code)

	// A connection's next request is served while a timestamp lookup waits.
	search.Version, search.TimeoutMillis = 10, int32(testcluster.RequestTimeout/time.Millisecond)
	create := kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{
		{Topic: "next", NumPartitions: 1, ReplicationFactor: 1},
	}, TimeoutMillis: 60_000}
	s.sendUnread(search, &create)
	s.fill("next", 0, 0, 1)

	misses := s.metric("karst_archive_read_misses_total", "")
	go func() {
		s.awaitMetric("karst_archive_read_misses_total", "", func(n float64) bool { return n > misses })
		release()
	}()
	if _, end := spanOf(s.fetch(fetchOf(0, "b"))[0]); end == 0 {
		t.Error("the fetch that waited has no records")
	}

	size := len(s.fetch(fetchOf(0, "a"))[0].RecordBatches)
	for _, maxBytes := range []int{1, size + 1} {
		q := fetchOf(0, "a", "b", "local")
		q.MaxBytes, q.Topics[0].Partitions[0].PartitionMaxBytes = int32(maxBytes), 1
		got = s.fetch(q)
		first := len(got[0].RecordBatches)
		if all := first + len(got[1].RecordBatches) + len(got[2].RecordBatches); first == 0 || all > max(first, maxBytes) {
			t.Errorf("asked for %d bytes, and got %d with a first batch of %d", maxBytes, all, first)
		}
	}
}

// sendUnread sends requests on a new connection, and reads no response.
func (s readCluster) sendUnread(requests ...kmsg.Request) net.Conn {
	s.T.Helper()
	conn, err := net.Dial("tcp", s.Addresses()[0])
	s.Must(err)
	s.T.Cleanup(func() { _ = conn.Close() })
	for i, q := range requests {
		_, err := conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, q, int32(i)))
		s.Must(err)
	}
	return conn
}

func TestCorruptOrMissingDataObjectIsAStorageErrorUntilRestored(t *testing.T) {
	testkit.SlowParallel(t)
	s := startReadCluster(t, 1)
	s.CreateTopic("t", 1, tiered, keepsNone)
	s.Produce("t", 0, valueAt(0))
	s.keepFrom("t", 1)
	name := s.dataObjects()[0]
	s.fill("t", 0, 1, 10)
	whole, err := s.store.Get(s.Ctx(), name)
	s.Must(err)
	consumer := s.NewClient(kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))

	s.Must(s.store.Put(s.Ctx(), name, objstore.BytesBody([]byte(strings.Replace(string(whole), "000", "001", 1)))))
	s.equal(s.fetch(fetchOf(0, "t"))[0].ErrorCode, kerr.KafkaStorageError.Code)
	s.Must(s.store.Delete(s.Ctx(), name))
	s.equal(s.lookUp(lookupOf("t", 0)).ErrorCode, kerr.KafkaStorageError.Code)
	consumer.AddConsumePartitions(map[string]map[int32]kgo.Offset{"t": {0: kgo.NewOffset().At(0)}})
	failures := s.metric("karst_archive_read_failures_total", "")
	s.awaitMetric("karst_archive_read_failures_total", "", func(n float64) bool { return n > failures })
	s.fill("t", 0, 10, 15) // the partition is not offline

	s.Must(s.store.Put(s.Ctx(), name, objstore.BytesBody(whole)))
	s.pollFilled(consumer, 15)
}

func TestArchivedRecordsCountInTheMemoryBudget(t *testing.T) {
	t.Parallel()
	const recordBytes = 500 << 10
	s := startReadCluster(t, 1, "karst.memory.limit=128MiB")
	s.equal(s.metric("karst_memory_size_bytes", "store_cache"), float64(8<<20))
	topics := []string{"a", "b", "c"}
	for _, topic := range topics {
		s.CreateTopic(topic, 1, tiered, keepsNone)
		s.Must(s.Client.ProduceSync(s.Ctx(), &kgo.Record{Topic: topic, Value: make([]byte, recordBytes)}).FirstErr())
	}
	for _, topic := range topics {
		s.awaitTiered(topic, 0, 1)
		s.fetch(fetchOf(0, topic))
	}
	if used := s.metric("karst_memory_used_bytes", "store_cache"); used < 3*recordBytes {
		t.Errorf("the cache counts %v bytes", used)
	}
	q := fetchOf(0, topics...)
	got := s.fetch(q)
	s.equal([]bool{len(got[1].RecordBatches) > 0, len(got[2].RecordBatches) > 0}, "[true false]")

	var many []kmsg.Request
	for q.Version = 12; len(many) < 100; { // more than the sockets hold
		many = append(many, q)
	}
	conn := s.sendUnread(many...)
	s.awaitMetric("karst_memory_used_bytes", "responses", func(n float64) bool { return n > recordBytes })
	s.Must(conn.Close())
	s.awaitMetric("karst_memory_used_bytes", "responses", func(n float64) bool { return n == 0 })
}

func TestACLsQuotasAndTheRateLimitApplyToArchivedRecords(t *testing.T) {
	testkit.SlowParallel(t)
	s := startReadCluster(t, 1, "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found=true", "remote.log.manager.fetch.max.bytes.per.second=1")
	for _, topic := range []string{"secret", "quota", "rate"} {
		s.tier(topic, 100, 100)
	}
	t.Run("a rate limit that is lifted", func(t *testing.T) {
		s := s.sub(t)
		from, waits := int64(0), 0
		for ; from < 100 && waits < 10; waits++ {
			q := fetchOf(from, "rate")
			q.MaxWaitMillis = 50
			if _, end := spanOf(s.fetch(q)[0]); end > 0 {
				from, waits = end, 0
			}
		}
		if from == 100 {
			t.Error("all records were loaded at 1 byte a second")
		}
		s.AlterConfigs("", "remote.log.manager.fetch.max.bytes.per.second=1000000000")
		s.checkFilled("rate", 0, 0, 100)
	})
	t.Run("a right that ends during the load", func(t *testing.T) {
		s := s.sub(t)
		s.awaitMetric("karst_archive_read_loads", "", func(n float64) bool { return n == 0 })
		release := s.blockObjectReads()
		var denying sync.WaitGroup
		defer denying.Wait()
		denying.Go(func() {
			defer release()
			s.awaitMetric("karst_archive_read_loads", "", func(n float64) bool { return n > 0 })
			deny := kadm.NewACLs().Deny("User:ANONYMOUS").DenyHosts("*").Topics("secret").
				ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll)
			if _, err := s.Admin.CreateACLs(s.Ctx(), deny); err != nil {
				t.Error(err)
			}
		})
		p := s.fetch(fetchOf(0, "secret"))[0]
		s.equal([]int{int(p.ErrorCode), len(p.RecordBatches)}, []int{int(kerr.TopicAuthorizationFailed.Code), 0})
		s.equal(s.lookUp(lookupOf("secret", 0)).ErrorCode, kerr.TopicAuthorizationFailed.Code)
	})
	t.Run("a quota", func(t *testing.T) {
		s := s.sub(t)
		_, err := s.Admin.AlterClientQuotas(s.Ctx(), []kadm.AlterClientQuotaEntry{{
			Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("greedy")}},
			Ops:    []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: 1000}},
		}})
		s.Must(err)
		greedy := s.upTo(kmsg.Fetch, 12, kgo.ClientID("greedy")).SeedBrokers()[0]
		s.Eventually(func() error {
			a, err := fetchOf(0, "quota").RequestWith(s.Ctx(), greedy)
			if err == nil && a.ThrottleMillis == 0 {
				err = errors.New("not throttled")
			}
			return err
		})
	})
}
