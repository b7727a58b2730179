package process

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

// loadClient is a client of TestMemoryLimitHolds. It repeats one request.
type loadClient struct {
	request   []byte
	sendRate  int // bytes per second; 0: no limit
	readRate  int // the same, or never
	pipelines bool
	secure    bool
	conn      net.Conn
}

const never = -1

// loadClients has, for each kind of client, a function that creates the i-th one.
var loadClients = map[string]func(c *memoryLoad, i int) loadClient{
	"slow-60KB-producer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.write(batch.None, 1, 60_000), sendRate: 20_000}
	},
	"slow-1MB-producer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.write(batch.None, 1, 1e6), sendRate: 400_000}
	},
	"slow-10MB-producer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.write(batch.None, 10, 1e6), sendRate: 400_000}
	},
	"greedy-1MB-producer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.write(batch.None, 1, 1e6), pipelines: true}
	},
	"greedy-100MB-producer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.write(batch.None, 100, 1e6)}
	},
	"zstd-producer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.write(batch.Zstd, 1, 48<<20)}
	},
	"gzip-producer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.write(batch.Gzip, 1, 4<<20)}
	},
	"slow-share-consumer": func(c *memoryLoad, i int) loadClient {
		return loadClient{request: c.shareFetch(i), readRate: 64 << 10}
	},
	"slow-tls-consumer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.fetch(11, "large", 10, 0), readRate: 64 << 10, secure: true}
	},
	"slow-old-consumer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.fetch(3, "large", 10, 0), readRate: 64 << 10}
	},
	"greedy-consumer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.fetch(11, "large", 1, 0)}
	},
	"deaf-wide-consumer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.fetch(11, "wide", 200, 0), readRate: never, pipelines: true}
	},
	"parked-consumer": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: bytes.Repeat(c.fetch(11, "wide", 10, 1<<30), 256), readRate: never}
	},
	"deaf-metadata": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: bytes.Repeat(c.frame(&kmsg.MetadataRequest{Version: 9}), 256), readRate: never, pipelines: true}
	},
	"time-search": func(c *memoryLoad, _ int) loadClient {
		return loadClient{request: c.frame(&kmsg.ListOffsetsRequest{Version: 1, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{
			Topic: "packed", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: 1}},
		}}})}
	},
}

// memoryLoad holds the topics and requests of the load clients.
type memoryLoad struct {
	*rawConn
	addr, secureAddr string
	tls              *tls.Config
	cl               *kgo.Client
	large            [16]byte
	writes           map[string][]byte
}

func newMemoryLoad(t *testing.T, addr, secureAddr string, secure *tls.Config) *memoryLoad {
	c := &memoryLoad{
		rawConn: dial(t, addr), addr: addr, secureAddr: secureAddr, tls: secure,
		cl: e2ekit.Client(t, addr), writes: map[string][]byte{},
	}
	e2ekit.Create(t, c.cl, "bulk", 10, "segment.bytes", "16777216", "retention.bytes", "16777216")
	for topic, partitions := range map[string]int32{"healthy": 1, "packed": 1, "large": 10, "wide": 200} {
		e2ekit.Create(t, c.cl, topic, partitions)
	}
	fill := func(topic string, partitions int, records []byte) {
		for _, p := range c.roundTrip(produceMany(topic, partitions, records)).(*kmsg.ProduceResponse).Topics[0].Partitions {
			if p.ErrorCode != 0 {
				t.Fatalf("fill %s: error %d", topic, p.ErrorCode)
			}
		}
	}
	megabyte := logLines(t, batch.None, 1e6)
	for range 6 {
		fill("large", 10, megabyte)
	}
	fill("wide", 200, logLines(t, batch.None, 10_000))
	fill("packed", 1, logLines(t, batch.Zstd, 48<<20))
	topics, err := kadm.NewClient(c.cl).ListTopics(e2ekit.Within(t), "large")
	if err != nil {
		t.Fatal(err)
	}
	c.large = topics["large"].ID
	return c
}

// logLines is a batch with one record of n bytes that compress about a hundred times.
func logLines(t *testing.T, codec batch.Codec, n int) []byte {
	var lines []byte
	for i := 0; len(lines) < n; i++ {
		lines = fmt.Appendf(lines, "%d %s\n", i, bytes.Repeat([]byte("the same words "), 40))
	}
	w := batch.NewBuilder(batch.BuilderOptions{Codec: codec})
	_ = w.Append(batch.Record{Timestamp: time.Now().UnixMilli(), Value: lines[:n]}) // Build repeats the error
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func produceMany(topic string, partitions int, records []byte) *kmsg.ProduceRequest {
	req := produceRequest(topic, records)
	for p := int32(1); p < int32(partitions); p++ {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ProduceRequestTopicPartition{Partition: p, Records: records})
	}
	return req
}

// write returns a Produce request, which all clients of a kind share.
func (c *memoryLoad) write(codec batch.Codec, partitions, n int) []byte {
	key := fmt.Sprint(codec, partitions, n)
	if c.writes[key] == nil {
		c.writes[key] = c.frame(produceMany("bulk", partitions, logLines(c.t, codec, n)))
	}
	return c.writes[key]
}

func (c *memoryLoad) fetch(version int16, topic string, partitions, minBytes int32) []byte {
	req := fetchRequest(topic, 0, time.Hour, 10<<20)
	req.Version, req.MaxBytes, req.MinBytes = version, 50<<20, minBytes
	for p := int32(1); p < partitions; p++ {
		next := req.Topics[0].Partitions[0]
		next.Partition = p
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, next)
	}
	return c.frame(req)
}

// shareFetch makes a share group that starts at the beginning, and asks for what clients do by default.
func (c *memoryLoad) shareFetch(i int) []byte {
	group := fmt.Sprint("group-", i)
	reset := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: "large"}
	topic := kmsg.ShareFetchRequestTopic{TopicID: c.large}
	for p := range int32(10) {
		reset.Partitions = append(reset.Partitions, kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: p})
		topic.Partitions = append(topic.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p})
	}
	testkit.Eventually(c.t, "the share group has offsets", func() bool {
		req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{reset}}
		resp, err := req.RequestWith(c.t.Context(), c.cl)
		return err == nil && resp.ErrorCode == 0 && resp.Topics[0].Partitions[0].ErrorCode == 0
	})
	open := &kmsg.ShareFetchRequest{ // loads the partitions, so that the next fetch finds all of them ready
		Version: 1, GroupID: &group, MemberID: &group, MaxWaitMillis: 1, MaxRecords: 1, Topics: []kmsg.ShareFetchRequestTopic{topic},
	}
	c.roundTrip(open)
	open.MaxWaitMillis, open.MaxBytes, open.MaxRecords = 500, 50<<20, 500
	return c.frame(open)
}

func (c *memoryLoad) connect(m loadClient) loadClient {
	if !m.secure {
		// Real clients queue their requests on their own machines. Here a thousand full send
		// buffers would use up the TCP memory of the broker's machine, and its kernel would drop
		// everybody's packets.
		tcp := dial(c.t, c.addr).Conn.(*net.TCPConn)
		if err := tcp.SetWriteBuffer(128 << 10); err != nil {
			c.t.Fatal(err)
		}
		m.conn = tcp
		return m
	}
	conn := tls.Client(dial(c.t, c.secureAddr).Conn, c.tls)
	if err := conn.Handshake(); err != nil {
		c.t.Fatal(err)
	}
	m.conn = conn
	return m
}

// run continues until ctx ends or the broker closes the connection.
func (m loadClient) run(ctx context.Context) {
	var reader sync.WaitGroup
	defer reader.Wait()
	defer m.conn.Close()
	context.AfterFunc(ctx, func() { _ = m.conn.SetDeadline(time.Now()) })
	if m.pipelines && m.readRate != never {
		reader.Go(func() { _, _ = io.Copy(io.Discard, m.conn) })
	}
	for copyAtRate(ctx, m.conn, bytes.NewReader(m.request), len(m.request), m.sendRate) {
		var size [4]byte
		if m.pipelines {
			continue
		}
		if m.readRate == never {
			<-ctx.Done()
		}
		_, err := io.ReadFull(m.conn, size[:])
		if err != nil || !copyAtRate(ctx, io.Discard, m.conn, int(binary.BigEndian.Uint32(size[:])), m.readRate) {
			return
		}
	}
}

// copyAtRate copies n bytes at a rate, and reports whether it succeeded.
func copyAtRate(ctx context.Context, to io.Writer, from io.Reader, n, rate int) bool {
	if whole, ok := from.(*bytes.Reader); ok && rate == 0 {
		_, err := whole.WriteTo(to)
		return err == nil
	}
	if rate == 0 {
		_, err := io.CopyN(to, from, int64(n))
		return err == nil
	}
	for ticks := time.Tick(time.Second / 4); n > 0 && ctx.Err() == nil; n -= rate / 4 {
		if _, err := io.CopyN(to, from, int64(min(n, rate/4))); err != nil {
			return false
		}
		<-ticks
	}
	return n <= 0
}
