package main

import (
	"context"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/batch"
)

// openTxn leaves a transaction open that has written one record to t-0.
func openTxn(t *testing.T, b *karsttest.Broker, id string) {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Bootstrap()...), kgo.TransactionalID(id), kgo.DefaultProduceTopic("t"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	if err := cl.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := cl.ProduceSync(context.Background(), kgo.StringRecord("open")).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

func TestTransactionsAreListedAndAborted(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	openTxn(t, b, "pay-3")
	at := func(args ...string) (int, string) {
		stdout, stderr, status := execute(t, "", append(args, "-b", b.Bootstrap()[0])...)
		return status, stdout + stderr
	}
	if status, out := at("txn", "list", "--state", "Ongoing"); status != 0 || !strings.Contains(out, "pay-3") {
		t.Errorf("list: %d %s", status, out)
	}
	if _, out := at("txn", "list", "--older-than", "1h"); strings.Contains(out, "pay-3") {
		t.Errorf("list --older-than 1h: %s", out)
	}
	if status, out := at("txn", "describe", "pay-3"); status != 0 || !strings.Contains(out, "t-0") {
		t.Errorf("describe: %d %s", status, out)
	}
	if status, out := at("txn", "producers", "t"); status != 0 || !strings.Contains(out, "pay-3") {
		t.Errorf("producers: %d %s", status, out)
	}
	if status, out := at("txn", "find-hanging"); status != 0 {
		t.Errorf("its coordinator knows it: %d %s", status, out)
	}
	if status, out := at("txn", "abort", "--txn-id", "pay-3", "--yes"); status != exit.Usage {
		t.Errorf("abort without --fence: %d %s", status, out)
	}
	if status, out := at("txn", "abort", "--txn-id", "pay-3", "--fence", "--yes"); status != 0 {
		t.Errorf("abort: %d %s", status, out)
	}
	if status, out := at("txn", "list", "--state", "Ongoing"); status != 0 || strings.Contains(out, "pay-3") {
		t.Errorf("list after the abort: %d %s", status, out)
	}
	if status, out := at("txn", "describe", "none"); status == 0 {
		t.Errorf("describe of none: %s", out)
	}
}

// TestHangingTransactionIsFoundAndAborted creates a transaction that no coordinator knows. That
// requires a broker with transaction verification disabled.
func TestHangingTransactionIsFoundAndAborted(t *testing.T) {
	testkit.Slow(t)
	b := karsttest.Start(t, karsttest.Topic("t", 1), karsttest.Setting("transaction.partition.verification.enable", "false"))
	startHangingTxn(t, b.Bootstrap()[0], "t", 0)
	at := func(args ...string) (int, string) {
		stdout, stderr, status := execute(t, "", append(args, "-b", b.Bootstrap()[0])...)
		return status, stdout + stderr
	}
	if status, out := at("txn", "find-hanging", "--topic", "t"); status != exit.Unhealthy || !strings.Contains(out, "4711") {
		t.Errorf("find-hanging: %d %s", status, out)
	}
	if status, out := at("txn", "abort", "--topic", "t", "--partition", "0", "--start-offset", strconv.Itoa(5),
		"--yes"); status != exit.NotFound {
		t.Errorf("abort of none: %d %s", status, out)
	}
	if status, out := at("txn", "abort", "--topic", "t", "--partition", "0", "--start-offset", "0", "--yes"); status != 0 {
		t.Errorf("abort: %d %s", status, out)
	}
	if status, out := at("txn", "find-hanging"); status != 0 {
		t.Errorf("after the abort: %d %s", status, out)
	}
}

// startHangingTxn writes a transactional record from a producer that no coordinator knows.
func startHangingTxn(t *testing.T, addr, topic string, partition int32) {
	t.Helper()
	build := batch.NewBuilder(batch.BuilderOptions{HasProducer: true, ProducerID: 4711, Transactional: true})
	if err := build.Append(batch.Record{Value: []byte("hangs")}); err != nil {
		t.Fatal(err)
	}
	records, err := build.Build()
	if err != nil {
		t.Fatal(err)
	}
	cl, err := kgo.NewClient(kgo.SeedBrokers(addr))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	id := "x"
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.TransactionID, req.Acks, req.TimeoutMillis = 9, &id, -1, 10_000
	rt := kmsg.NewProduceRequestTopic()
	rt.Topic = topic
	rp := kmsg.NewProduceRequestTopicPartition()
	rp.Partition, rp.Records = partition, records
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	topics, err := kadm.NewClient(cl).ListTopics(t.Context(), topic)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := cl.Broker(int(topics[topic].Partitions[partition].Leader)).Request(context.Background(), pinnedProduceRequest{req})
	if err != nil {
		t.Fatal(err)
	}
	if code := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode; code != 0 {
		t.Fatalf("produce: %d", code)
	}
}

// pinnedProduceRequest limits a Produce request to a version that identifies topics by name.
type pinnedProduceRequest struct{ *kmsg.ProduceRequest }

// MaxVersion implements kmsg.Request.
func (pinnedProduceRequest) MaxVersion() int16 { return 9 }
