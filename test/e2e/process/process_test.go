// Package process tests behaviour that needs a whole broker: a process with its signals, file
// descriptors, memory and data directory, or a clock that is changed while it runs. Tests that need
// root or strace have the build tag ostest (make test-os).
//
// Tests of upgrades, rollbacks and the data of earlier releases belong in test/e2e/upgrade. The
// exception is a test that is built on the private fixture of one mechanism, such as compaction. It
// stays here, beside that mechanism's other tests. General fixtures that both packages need are in
// test/internal/e2ekit.
package process

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/test/internal/proc"
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }

// produceOnce sends one record with acks=all and returns the error that this one attempt got.
func produceOnce(t *testing.T, addr, topic string, v []byte) error {
	t.Helper()
	w := dial(t, addr)
	defer w.Close()
	return w.produce(topic, oneRecord(v))
}

// oneRecord is a batch of format v2 with one record.
func oneRecord(v []byte) []byte {
	now := time.Now().UnixMilli()
	r := kmsg.Record{Value: v}
	r.Length = int32(len(r.AppendTo(nil)) - 1) // the length itself took one byte
	b := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1, Magic: 2, FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: 1, Records: r.AppendTo(nil),
	}
	b.Length = int32(len(b.AppendTo(nil)) - 12)
	raw := b.AppendTo(nil)
	binary.BigEndian.PutUint32(raw[17:], crc32.Checksum(raw[21:], crc32.MakeTable(crc32.Castagnoli)))
	return raw
}

// rawConn is a connection to a broker without a client library.
type rawConn struct {
	net.Conn
	t *testing.T
	n int32
}

func dial(t *testing.T, addr string) *rawConn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return &rawConn{Conn: c, t: t}
}

// frame is a whole request with its size.
func (w *rawConn) frame(req kmsg.Request) []byte {
	w.n++
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("wire")).AppendRequest(nil, req, w.n)
}

// roundTrip sends a request with the version that is set in it, and waits for the response.
func (w *rawConn) roundTrip(req kmsg.Request) kmsg.Response {
	w.t.Helper()
	_ = w.SetDeadline(time.Now().Add(time.Minute))
	if _, err := w.Write(w.frame(req)); err != nil {
		w.t.Fatal(err)
	}
	resp, err := w.readResponse(req)
	if err != nil {
		w.t.Fatalf("%s v%d: %v", kmsg.NameForKey(req.Key()), req.GetVersion(), err)
	}
	return resp
}

func (w *rawConn) readResponse(req kmsg.Request) (kmsg.Response, error) {
	var size [4]byte
	if _, err := io.ReadFull(w, size[:]); err != nil {
		return nil, err
	}
	body := make([]byte, binary.BigEndian.Uint32(size[:]))
	if _, err := io.ReadFull(w, body); err != nil {
		return nil, err
	}
	if len(body) < 4 || int32(binary.BigEndian.Uint32(body)) != w.n {
		return nil, fmt.Errorf("answer of %d bytes is not that of request %d", len(body), w.n)
	}
	body = body[4:]
	resp := req.ResponseKind()
	if resp.IsFlexible() && req.Key() != 18 {
		body = body[1:] // no tags in the header
	}
	return resp, resp.ReadFrom(body)
}

// produceRequest writes a batch to partition 0.
func produceRequest(topic string, batch []byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = 9, -1, 30_000
	rt := kmsg.NewProduceRequestTopic()
	rt.Topic = topic
	rp := kmsg.NewProduceRequestTopicPartition()
	rp.Records = batch
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	return req
}

func (w *rawConn) produce(topic string, batch []byte) error {
	w.t.Helper()
	resp := w.roundTrip(produceRequest(topic, batch)).(*kmsg.ProduceResponse)
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}

// fetchRequest reads partition 0 from an offset.
func fetchRequest(topic string, from int64, wait time.Duration, maxBytes int32) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.ReplicaID, req.MaxWaitMillis, req.MinBytes, req.MaxBytes, req.SessionEpoch = 11, -1, int32(wait.Milliseconds()), 1, maxBytes, -1
	rt := kmsg.NewFetchRequestTopic()
	rt.Topic = topic
	rp := kmsg.NewFetchRequestTopicPartition()
	rp.FetchOffset, rp.CurrentLeaderEpoch, rp.LogStartOffset, rp.PartitionMaxBytes = from, -1, -1, maxBytes
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	return req
}
