package broker

import (
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
)

// In each request the first write is slow, and the next two finish only if they run concurrently.
func TestSlowProduceAppendsInParallelAndPreservesOrder(t *testing.T) {
	if runtime.GOMAXPROCS(0) < 2 {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	}
	r := newTestBroker(t, brokerOptions{faulty: true, sync: true})
	r.topic("t", 8, nil)
	r.topic("synced", 2, map[string]string{"karst.durability": "fsync"})
	meet := make(chan struct{})
	r.faults.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind != vfs.OpWrite || !strings.HasSuffix(op.Path, ".log") {
			return nil
		}
		if strings.Contains(op.Path, "/t-1/") || strings.Contains(op.Path, "/t-2/") {
			select {
			case meet <- struct{}{}:
			case <-meet:
			case <-time.After(time.Minute):
				return &vfs.Fault{Err: syscall.EIO}
			}
		}
		time.Sleep(time.Millisecond)
		return nil
	})
	broken := plainBatch(t, 1)
	broken[len(broken)-1]++
	c := r.dial()
	var reqs []*kmsg.ProduceRequest
	for i := range int32(20) {
		b := makeBatch(t, batch.BuilderOptions{HasProducer: true, ProducerID: 7, BaseSequence: i, Codec: batch.LZ4},
			rec{value: "v"})
		reqs = append(reqs, produceReq(9, -1,
			part{"t", 0, b}, part{"t", 1, b}, part{"t", 2, b}, part{"t", 3, broken}, part{"t", 9, b}, part{"t", 2, b},
			part{"synced", 0, b}, part{"synced", 1, b}, part{"t", 4, b}, part{"t", 5, b}))
		c.send(reqs[i])
	}
	codes := []int16{0, 0, 0, codeCorruptMessage, codeUnknownTopic, codeInvalidRequest, 0, 0, 0, 0}
	for i, req := range reqs {
		var got []kmsg.ProduceResponseTopicPartition
		for _, topic := range c.receive(req).(*kmsg.ProduceResponse).Topics {
			got = append(got, topic.Partitions...)
		}
		for j, code := range codes {
			if p := got[j]; p.ErrorCode != code || code == 0 && p.BaseOffset != int64(i) {
				t.Fatalf("request %d, batch %d: error %d, offset %d; want error %d", i, j, p.ErrorCode, p.BaseOffset, code)
			}
		}
		for index := range int32(2) {
			if ends, err := r.mustGet("synced", index).OffsetBounds(-1); err != nil || ends.HighWatermark <= int64(i) {
				t.Fatalf("request %d was answered before its sync: %+v, %v", i, ends, err)
			}
		}
	}
}
