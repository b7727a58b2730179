package process

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// killStage is a step of the transaction protocol at which brokers are killed.
type killStage struct {
	name string
	done int      // how many of the steps before EndTxn
	old  bool     // a step that only the old protocol has
	hold []string // EndTxn is under way, and held there
	// The stage is reached when the hold point named by reached has been hit the given number of
	// times.
	reached string
	times   int
	// responded indicates that EndTxn has returned.
	responded bool
}

// killStages returns all stages, in the order of the protocol. The steps before EndTxn are those of
// txnDriver.step.
func killStages() []killStage {
	end := func(name string, reached string, times int, responded bool, hold ...string) killStage {
		return killStage{name: name, done: 6, hold: append(hold, reached), reached: reached, times: times, responded: responded}
	}
	return []killStage{
		{name: "InitProducerId", done: 1},
		{name: "AddPartitionsToTxn", done: 2, old: true},
		{name: "Produce_to_the_first_partition", done: 3},
		{name: "Produce_to_the_second_partition", done: 4},
		{name: "AddOffsetsToTxn", done: 5, old: true},
		{name: "TxnOffsetCommit", done: 6},
		end("EndTxn_before_prepare", "before-prepare", 1, false),
		end("EndTxn_after_prepare", "after-prepare", 1, false, "before-markers"),
		end("before_markers", "before-markers", 1, true),
		// When the hold point is hit a second time, the other requests have received their
		// responses.
		end("before_the_marker_to_the_first_partition", "before-marker.t-0", 2, true),
		end("before_the_marker_to_the_second_partition", "before-marker.t-1", 2, true),
		end("before_the_marker_to_the_offsets", "before-marker.__consumer_offsets-0", 2, true),
		end("before_complete", "before-complete", 1, true),
		{name: "after_complete", done: 6, hold: []string{}, responded: true},
	}
}

// TestKilledAtEachStepOfATransaction kills the coordinator, a partition leader, or all brokers, at
// each step of both the old transaction protocol and version 2. A transaction that was decided must
// be complete, with its offsets. So must an undecided one if its producer continues, and it must be
// absent if a new producer replaces the old one. Either producer can then begin the next
// transaction, and nothing blocks consumers.
func TestKilledAtEachStepOfATransaction(t *testing.T) {
	testkit.Slow(t)
	holds := t.TempDir()
	binary := proc.BinaryWithTag(t, "failpoint")
	c := proc.NewClusterOf(t, 3, func(int) proc.Options {
		return proc.Options{
			Binary: binary, Env: []string{"KARST_TEST_FAILPOINTS=" + holds},
			Settings: []string{"offsets.topic.num.partitions=1", "offsets.topic.replication.factor=3"},
		}
	})
	c.Start()
	c.AwaitHealth()
	id := controller(t, c)
	others := []int{1 + id%3, 1 + (id+1)%3}
	c.MustKctl("topic", "create", "t", "-c", "min.insync.replicas=2", "--assignments",
		fmt.Sprintf("0:%d,%d,%d;1:%d,%d,%d", others[0], others[1], id, others[1], others[0], id))
	for _, victim := range []string{"leader", "coordinator", "all"} {
		t.Run(victim, func(t *testing.T) { killAtEachStep(t, c, holds, victim) })
	}
}

func killAtEachStep(t *testing.T, c *proc.Cluster, holds, victim string) {
	var drives []*txnDriver
	for _, s := range killStages() {
		for _, version := range []int{1, 2} {
			for _, abandoned := range []bool{false, true} {
				if version == 2 && s.old {
					continue
				}
				d := &txnDriver{t: t, c: c, holds: holds, stage: s, version: version, abandoned: abandoned}
				d.name = fmt.Sprintf("%s/version_%d/%s", s.name, version, map[bool]string{false: "goes_on", true: "abandoned"}[abandoned])
				d.id = strings.ReplaceAll(victim+"/"+d.name, "/", "-")
				drives = append(drives, d)
				d.reach()
			}
		}
	}
	victims := c.Brokers
	switch victim {
	case "coordinator":
		victims = []*proc.Broker{c.Broker(controller(t, c))}
	case "leader":
		victims = []*proc.Broker{c.Broker(leaderOf(t, c, "t"))}
	}
	for _, b := range victims {
		b.Kill()
	}
	release(t, holds)
	for _, b := range victims {
		b.StartWithoutWaiting()
	}
	for _, d := range drives {
		d.resolve(victim != "leader")
	}
	c.AwaitHealth()
	seen := [2][]string{}
	for p := range seen {
		seen[p] = readCommitted(t, c, int32(p))
	}
	for _, d := range drives {
		t.Run(d.name, func(t *testing.T) { d.verify(t, seen) })
	}
}

// release unblocks everything that is waiting at a hold point.
func release(t *testing.T, holds string) {
	t.Helper()
	files, err := os.ReadDir(holds)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if err := os.Remove(filepath.Join(holds, f.Name())); err != nil {
			t.Fatal(err)
		}
	}
}

// txnDriver is a transactional producer, driven step by step.
type txnDriver struct {
	t         *testing.T
	c         *proc.Cluster
	holds     string
	stage     killStage
	version   int // of transactions: 1 or 2
	abandoned bool
	name, id  string

	pid   int64
	epoch int16
	ended chan int16 // EndTxn's error code; noResponse if there is no response
	want  string     // "committed", "aborted" or "either"
	err   error      // of what must succeed
}

const noResponse = int16(-2)

// step performs one of the steps before EndTxn. All but the first are idempotent.
func (d *txnDriver) step(i int) {
	switch {
	case i == 0:
		d.init()
	case i == 1 && d.version == 1:
		d.must("AddPartitionsToTxn", d.addPartitions())
	case i == 2 || i == 3:
		d.must("Produce", d.produce(i-2, d.id))
	case i == 4 && d.version == 1:
		req := kmsg.NewPtrAddOffsetsToTxnRequest()
		req.Version, req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Group = 3, d.id, d.pid, d.epoch, d.id
		d.must("AddOffsetsToTxn", d.send(d.coordinator(1), req, func(r kmsg.Response) int16 {
			return r.(*kmsg.AddOffsetsToTxnResponse).ErrorCode
		}))
	case i == 5:
		d.must("TxnOffsetCommit", d.commitOffsets())
	}
}

func (d *txnDriver) must(what string, code int16) {
	if code != 0 && d.err == nil {
		d.err = fmt.Errorf("%s of %s: code %d", what, d.id, code)
	}
}

// reach drives the transaction up to its stage.
func (d *txnDriver) reach() {
	for i := range d.stage.done {
		d.step(i)
	}
	if d.err != nil {
		d.t.Fatal(d.err) // before anything was killed
	}
	if d.stage.hold == nil {
		return
	}
	for _, h := range d.stage.hold {
		if err := os.WriteFile(filepath.Join(d.holds, h+"."+d.id), nil, 0o600); err != nil {
			d.t.Fatal(err)
		}
	}
	d.ended = make(chan int16, 1)
	go func() { d.ended <- d.end(d.abandoned) }()
	if d.stage.responded {
		d.must("EndTxn", <-d.ended)
	}
	held := filepath.Join(d.holds, d.stage.reached+"."+d.id+".held")
	switch {
	case d.err != nil:
	case d.stage.reached == "":
		testkit.Eventually(d.t, d.id+" is complete", func() bool { return d.state() == "CompleteCommit" })
	default:
		testkit.Eventually(d.t, d.id+" is held", func() bool {
			f, err := os.Stat(held)
			return err == nil && f.Size() >= int64(d.stage.times)
		})
	}
}

// resolve ends the transaction after the kill, in one way or another, and runs the next one. killed
// indicates that the coordinator was killed.
func (d *txnDriver) resolve(killed bool) {
	var reply int16 = noResponse
	if d.ended != nil && !d.stage.responded {
		reply = <-d.ended
	}
	decided := d.stage.responded || d.stage.reached == "after-prepare" || reply == 0
	switch {
	case !d.abandoned && d.ended == nil:
		for i := max(d.stage.done-1, 1); i < 6; i++ { // the last step is repeated, as after a lost response
			d.step(i)
		}
		d.must("EndTxn", d.end(false))
		d.want = "committed"
	case !d.abandoned:
		if !d.stage.responded {
			d.must("EndTxn", reply)
		}
		d.want = "committed"
	default:
		d.init()
		d.want = "aborted"
		if decided {
			d.want = "committed"
		} else if d.ended != nil && !killed {
			d.want = "either"
		}
	}
	if d.version == 1 {
		d.must("AddPartitionsToTxn of the next", d.addPartitions())
	}
	for p := range 2 {
		d.must("Produce of the next", d.produce(p, d.id+"/next"))
	}
	d.must("EndTxn of the next", d.end(false))
}

// verify compares the consumed records with the expected outcome.
func (d *txnDriver) verify(t *testing.T, seen [2][]string) {
	offset := int64(-2)
	if d.err == nil {
		offset = d.committedOffset()
	}
	if d.err != nil {
		t.Fatal(d.err)
	}
	var times []int
	for p := range seen {
		n := 0
		for _, v := range seen[p] {
			if v == d.id {
				n++
			}
		}
		times = append(times, n)
		if !slices.Contains(seen[p], d.id+"/next") {
			t.Errorf("partition %d has no record of the next transaction", p)
		}
	}
	whole := map[string]bool{
		"committed": times[0] == 1 && times[1] == 1 && offset == 7,
		"aborted":   times[0] == 0 && times[1] == 0 && offset == -1,
	}
	whole["either"] = whole["committed"] || whole["aborted"]
	if !whole[d.want] {
		t.Errorf("%d and %d records and the offset %d are there of a transaction that should be %s", times[0], times[1], offset, d.want)
	}
}

func (d *txnDriver) init() {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version, req.TransactionalID, req.TransactionTimeoutMillis, req.ProducerID, req.ProducerEpoch = 4, &d.id, 300_000, -1, -1
	d.must("InitProducerId", d.send(d.coordinator(1), req, func(r kmsg.Response) int16 {
		a := r.(*kmsg.InitProducerIDResponse)
		d.pid, d.epoch = a.ProducerID, a.ProducerEpoch
		return a.ErrorCode
	}))
}

func (d *txnDriver) addPartitions() int16 {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.Version, req.TransactionalID, req.ProducerID, req.ProducerEpoch = 3, d.id, d.pid, d.epoch
	req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{Topic: "t", Partitions: []int32{0, 1}})
	return d.send(d.coordinator(1), req, func(r kmsg.Response) int16 {
		ps := r.(*kmsg.AddPartitionsToTxnResponse).Topics[0].Partitions
		return max(ps[0].ErrorCode, ps[1].ErrorCode)
	})
}

// produce writes one record. Producing the same value again resends the same batch.
func (d *txnDriver) produce(partition int, value string) int16 {
	seq := int32(0)
	if strings.HasSuffix(value, "/next") && d.version == 1 && !d.abandoned {
		seq = 1 // the epoch is the same
	}
	req := produceRequest("t", txnRecord(d.t, d, seq, value))
	req.Version, req.TransactionID = 9, &d.id
	if d.version == 2 {
		req.Version = 12
	}
	req.Topics[0].Partitions[0].Partition = int32(partition)
	leader := func() (string, error) { return leaderAddr(d.t, d.c, int32(partition)) }
	return d.send(leader, req, func(r kmsg.Response) int16 { return r.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode })
}

func (d *txnDriver) commitOffsets() int16 {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.Version, req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch = 3, d.id, d.id, d.pid, d.epoch
	if d.version == 2 {
		req.Version = 5
	}
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 7, LeaderEpoch: -1}}}}
	return d.send(d.coordinator(0), req, func(r kmsg.Response) int16 {
		return r.(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
	})
}

// end requests the commit. If once is set, it does not retry after a lost response.
func (d *txnDriver) end(once bool) int16 {
	req := kmsg.NewPtrEndTxnRequest()
	req.Version, req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = 4, d.id, d.pid, d.epoch, true
	if d.version == 2 {
		req.Version = 5
	}
	code := func(r kmsg.Response) int16 {
		a := r.(*kmsg.EndTxnResponse)
		if a.ErrorCode == 0 && d.version == 2 {
			d.pid, d.epoch = a.ProducerID, a.ProducerEpoch
		}
		return a.ErrorCode
	}
	if once {
		return d.sendOnce(d.coordinator(1), req, code)
	}
	return d.send(d.coordinator(1), req, code)
}

func (d *txnDriver) state() string {
	req := kmsg.NewPtrDescribeTransactionsRequest()
	req.TransactionalIDs = []string{d.id}
	state := ""
	d.must("DescribeTransactions", d.send(d.coordinator(1), req, func(r kmsg.Response) int16 {
		s := r.(*kmsg.DescribeTransactionsResponse).TransactionStates[0]
		state = s.State
		return s.ErrorCode
	}))
	return state
}

// committedOffset returns the group's offset once no transaction is pending for it.
func (d *txnDriver) committedOffset() int64 {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group, req.RequireStable = 7, d.id, true
	req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}
	offset := int64(-2)
	d.must("OffsetFetch", d.send(d.coordinator(0), req, func(r kmsg.Response) int16 {
		a := r.(*kmsg.OffsetFetchResponse)
		if a.ErrorCode != 0 {
			return a.ErrorCode
		}
		offset = a.Topics[0].Partitions[0].Offset
		return a.Topics[0].Partitions[0].ErrorCode
	}))
	return offset
}

// coordinator finds the coordinator of the group (0) or of the transactional id (1), which have the same name.
func (d *txnDriver) coordinator(kind int8) func() (string, error) {
	return func() (string, error) {
		req := kmsg.NewPtrFindCoordinatorRequest()
		req.Version, req.CoordinatorKey, req.CoordinatorType = 3, d.id, kind
		resp, err := requestAny(d.t, d.c, req)
		if err != nil {
			return "", err
		}
		a := resp.(*kmsg.FindCoordinatorResponse)
		if a.ErrorCode != 0 {
			return "", fmt.Errorf("FindCoordinator: code %d", a.ErrorCode)
		}
		return a.Host + ":" + strconv.Itoa(int(a.Port)), nil
	}
}

// retriableCodes are the error codes after which clients retry.
var retriableCodes = []int16{3, 5, 6, 7, 14, 15, 16, 19, 20, 51, 88, noResponse}

// send retries a request until it gets a final response.
func (d *txnDriver) send(at func() (string, error), req kmsg.Request, code func(kmsg.Response) int16) int16 {
	reply := noResponse
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if reply = d.sendOnce(at, req, code); !slices.Contains(retriableCodes, reply) {
			break
		}
	}
	return reply
}

func (d *txnDriver) sendOnce(at func() (string, error), req kmsg.Request, code func(kmsg.Response) int16) int16 {
	addr, err := at()
	if err != nil {
		return noResponse
	}
	resp, err := requestAt(d.t, addr, req)
	if err != nil {
		return noResponse
	}
	return code(resp)
}

// requestAt sends a request to a broker that may be killed meanwhile.
func requestAt(t *testing.T, addr string, req kmsg.Request) (kmsg.Response, error) {
	conn, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	w := &rawConn{Conn: conn, t: t}
	_ = w.SetDeadline(time.Now().Add(30 * time.Second))
	if _, err := w.Write(w.frame(req)); err != nil {
		return nil, err
	}
	return w.readResponse(req)
}

// requestAny returns the response of the first broker that responds.
func requestAny(t *testing.T, c *proc.Cluster, req kmsg.Request) (resp kmsg.Response, err error) {
	err = errors.New("no broker runs")
	for _, b := range c.Brokers {
		if resp, err = requestAt(t, b.Addr, req); err == nil {
			return resp, nil
		}
	}
	return nil, err
}

// leaderAddr returns the address of the leader of a partition of the topic t.
func leaderAddr(t *testing.T, c *proc.Cluster, partition int32) (string, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 9
	name := "t"
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	resp, err := requestAny(t, c, req)
	if err != nil {
		return "", err
	}
	for _, p := range resp.(*kmsg.MetadataResponse).Topics[0].Partitions {
		if p.Partition == partition && p.Leader > 0 {
			return c.Broker(int(p.Leader)).Addr, nil
		}
	}
	return "", fmt.Errorf("partition %d has no leader", partition)
}

// txnRecord is a batch with one record of a transaction.
func txnRecord(t *testing.T, d *txnDriver, seq int32, value string) []byte {
	build := batch.NewBuilder(batch.BuilderOptions{
		HasProducer: true, ProducerID: d.pid, ProducerEpoch: d.epoch, BaseSequence: seq, Transactional: true,
	})
	if err := build.Append(batch.Record{Timestamp: time.Now().UnixMilli(), Value: []byte(value)}); err != nil {
		t.Error(err)
	}
	b, err := build.Build()
	if err != nil {
		t.Error(err)
	}
	return b
}

// readCommitted returns the values of a partition of t, once all of it is decided.
func readCommitted(t *testing.T, c *proc.Cluster, partition int32) []string {
	t.Helper()
	cl := e2ekit.Client(t, c.Broker(1).Addr, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": {partition: kgo.NewOffset().AtStart()}}))
	defer cl.Close()
	var end int64
	testkit.Eventually(t, "all transactions are over", func() bool {
		stable, err := kadm.NewClient(cl).ListCommittedOffsets(e2ekit.Within(t), "t")
		all, err2 := kadm.NewClient(cl).ListEndOffsets(e2ekit.Within(t), "t")
		s, _ := stable.Lookup("t", partition)
		e, _ := all.Lookup("t", partition)
		end = e.Offset
		return err == nil && err2 == nil && s.Err == nil && e.Err == nil && s.Offset == e.Offset
	})
	return e2ekit.ValuesUpTo(t, cl, end)
}
