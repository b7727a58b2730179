//go:build compare && linux

package compare

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/proc"
)

var (
	replayMiB    = flag.Int64("replay", 10240, "MiB of old records that a consumer replays")
	replayMemory = flag.Int64("replay-memory", 1024, "MiB of memory for the broker, page cache included")
	replayQuiet  = flag.Duration("replay-quiet", 10*time.Second, "measured before and after the replay")
	replayWindow = flag.Int64("replay-window", 512, "karst.page.cache.window.bytes in MiB; 0 switches it off")
	replayRate   = flag.Int64("replay-rate", -1, "karst.replay.bytes.per.second; -1: 128 MiB a core; 0: no limit")
	replayClient = flag.Bool("replay-client", false, "replay with franz-go, which decodes every record")
)

// One consumer reads old records from the disk as fast as it can, while another stays at the tail
// of a second topic. The first represents a program on another machine, so it runs in its own
// process, and only on idle processors.
func TestTailLatencyDuringAReplay(t *testing.T) {
	if addr := os.Getenv("KARST_REPLAY_FROM"); addr != "" {
		if *replayClient {
			replayRecords(t, addr, "old")
		} else {
			replay(t, addr, "old", 6)
		}
		return
	}
	f := newMetricTable(t, "replay")
	cluster := proc.NewCluster(t, 1, fmt.Sprint("karst.page.cache.window.bytes=", *replayWindow<<20),
		fmt.Sprint("karst.replay.bytes.per.second=", *replayRate))
	cluster.Start()
	broker := cluster.Broker(1)
	c := connect(t, broker.Addr)
	createTopics(t, c, 6, "old", "live")
	fill(t, c, "old", 6, *replayMiB<<20)
	emptyPageCache(t, broker.Data)
	memory := "no memory limit"
	if limitMemory(t, broker.PID(), *replayMemory<<20) {
		memory = thousands(*replayMemory) + " MiB of memory"
	}

	tail := followTail(t, broker.Addr, "live")
	tail.during(func() { time.Sleep(2 * time.Second) })
	quiet := tail.during(func() { time.Sleep(*replayQuiet) })
	began, read := time.Now(), readFromDisk(t, broker.PID())
	busy := tail.during(func() {
		cmd := exec.Command("chrt", "--idle", "0", os.Args[0], "-test.run", t.Name(),
			fmt.Sprint("-replay-client=", *replayClient))
		cmd.Env = append(os.Environ(), "KARST_REPLAY_FROM="+broker.Addr)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	})
	took, read := time.Since(began), readFromDisk(t, broker.PID())-read
	quiet = append(quiet, tail.during(func() { time.Sleep(*replayQuiet) })...)
	if read < *replayMiB<<20*9/10 {
		t.Fatalf("only %d MiB came from the disk", read>>20)
	}

	p99 := func(d []time.Duration) float64 { slices.Sort(d); return millis(d[len(d)*99/100]) }
	what := fmt.Sprintf("replay of %s MiB, with %s and `karst.replay.bytes.per.second=%d`",
		thousands(*replayMiB), memory, *replayRate)
	f.add(what, float64(read)/1e6/took.Seconds(), "MB/s")
	f.add("left in the page cache", float64(cachedBytes(t, broker.Data, "old-")>>20), "MiB")
	f.add("end-to-end p99 at the tail, before and after", p99(quiet), "ms")
	f.add("the same during the replay", p99(busy), "ms")
	f.add("their ratio", p99(busy)/p99(quiet), "").atMost(1.5)
}

// replay fetches a whole topic, 1 MiB of each partition at a time, and looks only at the headers.
// It reads in small chunks into one buffer, because the kernel may not preempt a long system call.
func replay(t *testing.T, addr, topic string, partitions int32) {
	conn, err := net.Dial("tcp", addr)
	must(t, err)
	defer conn.Close()
	wanted := make([]kmsg.FetchRequestTopicPartition, partitions)
	for i := range partitions {
		wanted[i] = kmsg.FetchRequestTopicPartition{Partition: i, PartitionMaxBytes: 1 << 20}
	}
	req := &kmsg.FetchRequest{Version: 4, ReplicaID: -1, MinBytes: 1, MaxWaitMillis: 500, MaxBytes: 50 << 20}
	req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: wanted}}
	buf := make([]byte, (partitions+1)<<20)
	for more := true; more; {
		_, err = conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 0))
		must(t, err)
		_, err = io.ReadFull(conn, buf[:4])
		must(t, err)
		frame := buf[:binary.BigEndian.Uint32(buf)]
		for chunk := range slices.Chunk(frame, 64<<10) {
			_, err = io.ReadFull(conn, chunk)
			must(t, err)
		}
		resp := kmsg.FetchResponse{Version: 4}
		must(t, resp.UnsafeReadFrom(frame[4:]))
		more = false
		for _, p := range resp.Topics[0].Partitions {
			must(t, kerr.ErrorForCode(p.ErrorCode))
			for b, rest, err := batch.SplitFirst(p.RecordBatches); err == nil; b, rest, err = batch.SplitFirst(rest) {
				wanted[p.Partition].FetchOffset = b.NextOffset()
			}
			more = more || wanted[p.Partition].FetchOffset < p.HighWatermark // the limit may have held it back
		}
	}
}

// replayRecords reads a whole topic as an application does.
func replayRecords(t *testing.T, addr, topic string) {
	c := connect(t, addr, kgo.ConsumeTopics(topic))
	for left, _ := ends(t, c, topic); left > 0; {
		fetches := c.PollFetches(t.Context())
		must(t, fetches.Err())
		left -= int64(fetches.NumRecords())
	}
}

// tailLatencies collects the times from a producer's call to a consumer.
type tailLatencies struct {
	mu    sync.Mutex
	times []time.Duration
}

// followTail writes and reads 10,000 records of 1 KiB a second until the test ends.
func followTail(t *testing.T, addr, topic string) *tailLatencies {
	producer := connect(t, addr, kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	consumer := connect(t, addr, kgo.ConsumeTopics(topic))
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(func() { cancel(); running.Wait() })
	tail, began := &tailLatencies{}, time.Now()
	running.Go(func() {
		for sent := 0; ctx.Err() == nil; time.Sleep(time.Millisecond) {
			for due := int(time.Since(began).Seconds() * 10_000); sent < due; sent++ {
				value := make([]byte, 1024)
				binary.BigEndian.PutUint64(value, uint64(time.Since(began)))
				producer.Produce(ctx, &kgo.Record{Value: value}, func(_ *kgo.Record, err error) {
					if err != nil && ctx.Err() == nil {
						t.Error(err)
					}
				})
			}
		}
	})
	running.Go(func() {
		for ctx.Err() == nil {
			fetches := consumer.PollFetches(ctx)
			now := time.Since(began)
			tail.mu.Lock()
			fetches.EachRecord(func(r *kgo.Record) {
				tail.times = append(tail.times, now-time.Duration(binary.BigEndian.Uint64(r.Value)))
			})
			tail.mu.Unlock()
		}
	})
	return tail
}

// during returns the latencies of the records that arrive while do runs.
func (l *tailLatencies) during(do func()) []time.Duration {
	take := func() (times []time.Duration) {
		l.mu.Lock()
		defer l.mu.Unlock()
		times, l.times = l.times, nil
		return times
	}
	take()
	do()
	return take()
}

// eachSegment opens the log files below dir whose paths contain part.
func eachSegment(t *testing.T, dir, part string, do func(vfs.File, int64)) {
	must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if !strings.HasSuffix(path, ".log") || !strings.Contains(path, part) {
			return nil // also for a temporary file that is gone
		}
		f, err := vfs.OS().OpenFile(path, os.O_RDONLY, 0)
		must(t, err)
		size, err := f.Size()
		must(t, err)
		do(f, size)
		return f.Close()
	}))
}

func emptyPageCache(t *testing.T, dir string) {
	eachSegment(t, dir, "", func(f vfs.File, _ int64) {
		must(t, f.Sync())
		f.DropCache(0)
	})
}

// cachedBytes samples one page in each MiB.
func cachedBytes(t *testing.T, dir, part string) (n int64) {
	eachSegment(t, dir, part, func(f vfs.File, size int64) {
		for at := int64(0); at < size; at += 1 << 20 {
			if f.Cached(at) {
				n += 1 << 20
			}
		}
	})
	return n
}

func readFromDisk(t *testing.T, pid int) int64 {
	counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	must(t, err)
	_, rest, _ := strings.Cut(string(counters), "read_bytes:")
	n, err := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
	must(t, err)
	return n
}

// limitMemory moves a process into a control group below this one's, until the test ends. That
// takes root and version 1 of control groups; version 2 has no limits below a group in use.
func limitMemory(t *testing.T, pid int, bytes int64) (limited bool) {
	groups, err := os.ReadFile("/proc/self/cgroup")
	must(t, err)
	_, rest, found := strings.Cut(string(groups), ":memory:")
	own, _, _ := strings.Cut(rest, "\n")
	parent := filepath.Join("/sys/fs/cgroup/memory", own)
	group := filepath.Join(parent, fmt.Sprint("karst-replay-", pid))
	if !found || os.Mkdir(group, 0o755) != nil {
		return false
	}
	set := func(group, file string, value int64) error {
		return os.WriteFile(filepath.Join(group, file), strconv.AppendInt(nil, value, 10), 0)
	}
	t.Cleanup(func() {
		_ = set(parent, "cgroup.procs", int64(pid)) // it may have ended
		must(t, os.Remove(group))
	})
	must(t, set(group, "memory.limit_in_bytes", bytes))
	must(t, set(group, "cgroup.procs", int64(pid)))
	return true
}
