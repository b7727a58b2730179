package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/util/retriable"
	"github.com/karstlog/karst/internal/util/startoffsets"
	"github.com/karstlog/karst/internal/util/timeutil"
)

var (
	errNoBootstrap         = errors.New("at least one bootstrap server is required")
	errNoTopics            = errors.New("either topics or partitions must be specified")
	errTopicsAndPartitions = errors.New("a consumer group assigns its own partitions; set either Topics with Group, or " +
		"Partitions without Group")
	errNoResetStart = errors.New("the start offset in Extra is AtCommitted or NoResetOffset, so set FailOutOfRange; " +
		"to resume at the start of the log instead, add kgo.ConsumeResetOffset(kgo.NewOffset().At(0))")
)

// ErrNoGroup is returned when a consumer without a group commits. Such a program stores its offsets itself.
var ErrNoGroup = errors.New("the consumer is not configured with a group")

// Delivery selects when a group's offsets are committed.
type Delivery int8

// The values of Delivery.
const (
	// AtLeastOnce commits records after they are handled: at the next Poll, or by Commit. If the consumer crashes before
	// that, another member handles them again.
	AtLeastOnce Delivery = iota
	// AtMostOnce commits records before Poll returns them. If the consumer crashes while handling them, they are lost.
	AtMostOnce
	// Manual commits by Commit only.
	Manual
)

// ConsumerOptions configures a Consumer. Bootstrap and either Topics or Partitions must be given.
type ConsumerOptions struct {
	Bootstrap []string // host:port of some brokers (bootstrap.servers)
	ClientID  string   // client.id; "": karst

	Topics     []string           // all partitions of these, divided among the members when there is a group
	Partitions map[string][]int32 // without a group: just these partitions
	// Group is the consumer group to join (group.id). If it is empty, the consumer reads without a
	// group and commits no offsets.
	Group    string
	Member   string // group.instance.id: a restart within SessionTimeout causes no rebalance
	Delivery Delivery

	// Start is where to begin when the group has no offset yet, and without a group; zero: Earliest. A group commits Earliest
	// and Latest when it gets the partition (with Manual, at the next Commit), so a restart skips nothing.
	Start Position
	// FailOutOfRange makes Poll and Run return OFFSET_OUT_OF_RANGE if the consumer's offset is not in
	// the log. By default, the consumer resumes at the start of the log.
	FailOutOfRange bool

	CommitInterval  time.Duration // longest time between commits (auto.commit.interval.ms); 0: 5 s
	SessionTimeout  time.Duration // until a member without heartbeats is removed (session.timeout.ms); 0: 45 s
	RebalanceWithin time.Duration // how long a rebalance waits for a member that handles records (max.poll.interval.ms); 0: 5 min

	// MinBytes and MaxWait control long polling: a broker responds once MinBytes are available or MaxWait has passed
	// (fetch.min.bytes, fetch.max.wait.ms). 0: one byte, 500 ms.
	MinBytes int
	MaxWait  time.Duration

	// Deprecated: ReadCommitted has no effect, because read_committed is the default. For
	// read_uncommitted, put kgo.FetchIsolationLevel(kgo.ReadUncommitted()) in Extra.
	ReadCommitted bool

	Extra []kgo.Opt // franz-go options, which override those above

	// Report, if set, receives the errors that do not end Run: the member was removed from the
	// group and is rejoining, the log was truncated and reading continues at its new end
	// (kgo.ErrDataLoss), or the brokers keep closing or rejecting new connections.
	//
	// It also receives an error once the consumer has been unable to read for about five seconds,
	// and then every 30 seconds: no broker is reachable, a topic does not exist, or a partition has
	// no reachable leader. The consumer keeps retrying. A rolling restart of a replicated topic's
	// brokers is not reported. Report is called by Run and Poll, on their goroutine.
	Report func(error)
}

// Consumer reads records. It skips those of aborted transactions, and waits for open transactions
// to end. Poll, Run, Commit, Seek and Rewind must be called from one goroutine. Close may be called
// from another.
type Consumer struct {
	cl       *kgo.Client
	group    string
	delivery Delivery
	report   func(error)
	outages  *outageWatch // nil without Report
	watching sync.WaitGroup
	handled  []*Record // returned by the last Poll; they count as handled at the next Poll
	held     []*Record // polled and not committed, with AtMostOnce
	mu       struct {
		sync.Mutex
		assigned map[string]map[int32]bool
		starts   startoffsets.Offsets // start positions that the next Commit stores
		changed  chan struct{}        // closed and replaced when assigned changes
		seeks    pendingSeeks
	}
}

// NewConsumer creates a consumer, which begins to fetch immediately. It does not wait for a broker.
// If none is reachable, or a topic does not exist, Poll and Run keep retrying and pass the cause to
// ConsumerOptions.Report.
func NewConsumer(o ConsumerOptions) (*Consumer, error) {
	switch {
	case len(o.Bootstrap) == 0:
		return nil, errNoBootstrap
	case len(o.Topics) == 0 && len(o.Partitions) == 0:
		return nil, errNoTopics
	case o.Group != "" && len(o.Partitions) > 0 || len(o.Topics) > 0 && len(o.Partitions) > 0:
		return nil, errTopicsAndPartitions
	}
	c := &Consumer{group: o.Group, delivery: o.Delivery, report: o.Report}
	if c.report == nil {
		c.report = func(error) {}
	}
	c.mu.seeks.to = map[topicPartition]int64{}
	c.mu.assigned, c.mu.changed = map[string]map[int32]bool{}, make(chan struct{})
	c.mu.starts = startoffsets.Offsets{}
	// franz-go's default reset would skip records if the offset is beyond the end of the log.
	start, reset := o.Start.offset(), kgo.NewOffset().AtStart()
	if o.FailOutOfRange {
		reset = kgo.NoResetOffset()
	}
	opts := []kgo.Opt{
		kgo.SeedBrokers(o.Bootstrap...), kgo.ClientID(cmp.Or(o.ClientID, "karst")),
		kgo.ConsumeTopics(o.Topics...), kgo.ConsumeStartOffset(start), kgo.ConsumeResetOffset(reset),
		kgo.FetchMinBytes(int32(cmp.Or(o.MinBytes, 1))), kgo.FetchMaxWait(cmp.Or(o.MaxWait, 500*time.Millisecond)),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	}
	if len(o.Partitions) > 0 {
		offsets := map[string]map[int32]kgo.Offset{}
		for topic, partitions := range o.Partitions {
			offsets[topic] = map[int32]kgo.Offset{}
			for _, p := range partitions {
				offsets[topic][p] = start
			}
			c.assign(map[string][]int32{topic: partitions})
		}
		opts = append(opts, kgo.ConsumePartitions(offsets))
	}
	if o.Group != "" {
		opts = append(opts, c.groupOpts(o)...)
	}
	if o.Report != nil {
		c.outages = &outageWatch{partitions: maps.Clone(o.Partitions), suspect: make(chan struct{}, 1)}
		opts = append(opts, kgo.WithHooks(c.outages))
	}
	var err error
	if c.cl, err = kgo.NewClient(slices.Concat(opts, o.Extra)...); err != nil {
		return nil, err
	}
	if resetContradictsStart(c.cl) {
		c.Close()
		return nil, errNoResetStart
	}
	if c.outages != nil {
		c.watching.Go(func() { c.outages.run(c.cl) })
	}
	return c, nil
}

// resetContradictsStart reports whether the client has the default reset offset, although its start
// offset asks for no reset. franz-go would silently reset.
func resetContradictsStart(cl *kgo.Client) bool {
	start, _ := cl.OptValue(kgo.ConsumeStartOffset).(kgo.Offset)
	return cl.OptValue(kgo.ConsumeResetOffset) == kgo.NewOffset().AtStart() &&
		start.AtEnd().Relative(0).WithEpoch(-1) == kgo.NoResetOffset()
}

func (c *Consumer) groupOpts(o ConsumerOptions) []kgo.Opt {
	forget := func(_ context.Context, _ *kgo.Client, lost map[string][]int32) { c.unassign(lost) }
	opts := []kgo.Opt{
		kgo.ConsumerGroup(o.Group),
		kgo.SessionTimeout(cmp.Or(o.SessionTimeout, 45*time.Second)),
		kgo.RebalanceTimeout(cmp.Or(o.RebalanceWithin, 5*time.Minute)),
		kgo.BlockRebalanceOnPoll(), // no partition is revoked while its records are being handled
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, got map[string][]int32) { c.assign(got) }),
		kgo.OnPartitionsLost(forget),
		kgo.OnPartitionsRevoked(func(ctx context.Context, cl *kgo.Client, lost map[string][]int32) {
			if o.Delivery == AtLeastOnce {
				_ = cl.CommitMarkedOffsets(ctx) // on failure, the next owner handles the records again
			}
			c.unassign(lost)
		}),
	}
	opts = append(opts, startoffsets.ResolveOnAssignment(c.onStartOffsets)...)
	if o.Member != "" {
		opts = append(opts, kgo.InstanceID(o.Member))
	}
	if o.Delivery == AtLeastOnce {
		return append(opts, kgo.AutoCommitMarks(), kgo.AutoCommitInterval(cmp.Or(o.CommitInterval, 5*time.Second)))
	}
	return append(opts, kgo.DisableAutoCommit())
}

// onStartOffsets commits the start offsets of the partitions for which the group has no offset yet,
// or leaves that to Commit. Poll reports partitions that cannot be read.
func (c *Consumer) onStartOffsets(ctx context.Context, cl *kgo.Client, starts startoffsets.Offsets, _ error) {
	if c.delivery != Manual && startoffsets.Commit(ctx, cl, starts) == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for topic, partitions := range starts {
		if c.mu.starts[topic] == nil {
			c.mu.starts[topic] = map[int32]kgo.EpochOffset{}
		}
		maps.Copy(c.mu.starts[topic], partitions)
	}
}

// commitStartOffsets commits the pending start offsets of the partitions whose position has not
// moved since they were assigned.
func (c *Consumer) commitStartOffsets(ctx context.Context) error {
	pending := startoffsets.Offsets{}
	c.mu.Lock()
	for topic, partitions := range c.mu.starts {
		if len(partitions) > 0 {
			pending[topic] = maps.Clone(partitions)
		}
	}
	c.mu.Unlock()
	err := startoffsets.Commit(ctx, c.cl, pending)
	if err == nil {
		c.dropStartOffsets(pending)
	}
	return err
}

func (c *Consumer) dropStartOffsets(of startoffsets.Offsets) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for topic, partitions := range of {
		for p := range partitions {
			delete(c.mu.starts[topic], p)
		}
	}
}

func (c *Consumer) assign(got map[string][]int32) { c.setAssigned(got, true) }

func (c *Consumer) unassign(lost map[string][]int32) { c.setAssigned(lost, false) }

func (c *Consumer) setAssigned(partitions map[string][]int32, have bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for topic, ps := range partitions {
		if c.mu.assigned[topic] == nil {
			c.mu.assigned[topic] = map[int32]bool{}
		}
		for _, p := range ps {
			if have {
				c.mu.assigned[topic][p] = true
			} else {
				delete(c.mu.assigned[topic], p)
				delete(c.mu.starts[topic], p)
				delete(c.mu.seeks.to, topicPartition{topic, p})
			}
		}
	}
	c.dropForeignSeeksLocked()
	close(c.mu.changed)
	c.mu.changed = make(chan struct{})
}

// Poll returns up to limit records (0: all that are buffered). It waits for at least one; if ctx
// ends first, it returns no records and no error. With AtLeastOnce, calling Poll marks the records
// of the previous Poll as handled. Errors of individual partitions are returned together with the
// records of other partitions. Poll may be called again after an error.
func (c *Consumer) Poll(ctx context.Context, limit int) ([]*Record, error) {
	records, errs := c.poll(ctx, limit)
	return records, errors.Join(errs...)
}

func (c *Consumer) poll(ctx context.Context, limit int) (records []*Record, errs []error) {
	if c.group != "" {
		if c.delivery == AtLeastOnce {
			c.cl.MarkCommitRecords(c.handled...)
		}
		c.cl.AllowRebalance()
		c.mu.Lock()
		c.held = slices.DeleteFunc(c.held, func(r *Record) bool { return !c.mu.assigned[r.Topic][r.Partition] })
		c.mu.Unlock()
	}
	c.handled = nil
	if records = c.held; len(records) == 0 {
		records, errs = c.fetch(ctx, limit)
	}
	if c.group != "" && c.delivery == AtMostOnce && len(records) > 0 {
		c.held = records // not delivered yet: the next Poll retries if the commit fails
		if err := c.cl.CommitRecords(ctx, records...); err != nil {
			if retriable.IsCommitError(err) { // another member may handle them before the partition returns
				c.held = nil
				c.redeliver(records)
			}
			return nil, append(errs, fmt.Errorf("cannot commit offsets for at-most-once delivery: %w", err))
		}
		c.held = nil
	}
	c.handled = records
	return records, errs
}

// fetch polls the client until it has records or errors, or ctx ends.
func (c *Consumer) fetch(ctx context.Context, limit int) (records []*Record, errs []error) {
	for {
		c.reportOutage()
		wait, cancel := c.pollContext(ctx)
		fetches := c.cl.PollRecords(wait, limit)
		interrupted := wait.Err()
		cancel()
		if fetches.IsClientClosed() {
			return nil, []error{kgo.ErrClientClosed}
		}
		records = c.confirmSeeks(fetches.Records())
		c.mu.Lock()
		for _, r := range records {
			delete(c.mu.starts[r.Topic], r.Partition)
		}
		c.mu.Unlock()
		for _, e := range fetches.Errors() {
			if retriable.IsMetadataError(e) {
				c.report(e.Err)
			} else if interrupted == nil || !errors.Is(e.Err, interrupted) {
				errs = append(errs, fmt.Errorf("%s-%d: %w", e.Topic, e.Partition, e.Err))
			}
		}
		if len(records) > 0 || len(errs) > 0 || ctx.Err() != nil {
			return records, errs
		}
		c.cl.AllowRebalance()
	}
}

// pollContext returns the context for one poll of the client. It ends when pending seeks are due to
// be repeated, or when an outage may have to be reported.
func (c *Consumer) pollContext(ctx context.Context) (context.Context, context.CancelFunc) {
	limit, limited := c.untilSeeksRepeat()
	if c.outages != nil && (!limited || limit > checkInterval) {
		limit, limited = checkInterval, true
	}
	if !limited {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, limit)
}

func (c *Consumer) reportOutage() {
	if c.outages == nil {
		return
	}
	if err := c.outages.pending.Swap(nil); err != nil {
		c.report(*err)
	}
}

// rejoinBackoff is how long a member that was removed from the group waits between failed commits.
// It would otherwise repeat them in a tight loop until a heartbeat makes it rejoin.
const rejoinBackoff = 100 * time.Millisecond

// Run polls and passes the records to handle. It returns nil when ctx ends, or the first error of
// Poll or handle. The errors that ConsumerOptions.Report describes do not end Run. Records that
// arrive together with an error of Poll are handled first. With AtLeastOnce, Run commits the
// handled records before it returns; if handle fails, the next Run or Poll delivers its records
// again.
func (c *Consumer) Run(ctx context.Context, handle func(context.Context, []*Record) error) error {
	for {
		records, errs := c.poll(ctx, 0)
		pollErr := c.fatalErrors(ctx, errs)
		if errors.Is(pollErr, kgo.ErrClientClosed) {
			return pollErr
		}
		if len(records) > 0 {
			if err := handle(ctx, records); err != nil {
				failed := c.handled
				c.handled = nil
				err = errors.Join(err, pollErr, c.commitAtEnd(ctx))
				if c.delivery == AtLeastOnce {
					c.redeliver(failed) // after the commit, because seeking discards the offsets marked for it
				}
				return err
			}
		}
		if pollErr != nil {
			return errors.Join(pollErr, c.commitAtEnd(ctx))
		}
		if len(records) == 0 && len(errs) > 0 {
			timeutil.Sleep(ctx.Done(), rejoinBackoff)
		}
		if ctx.Err() != nil {
			return c.commitAtEnd(ctx)
		}
	}
}

// fatalErrors returns the errors of a poll that end Run, and reports the others.
func (c *Consumer) fatalErrors(ctx context.Context, errs []error) (lasting error) {
	if ctx.Err() != nil {
		return nil
	}
	for _, err := range errs {
		if retriable.IsPollError(err) || retriable.IsCommitError(err) {
			c.report(err)
		} else {
			lasting = errors.Join(lasting, err)
		}
	}
	return lasting
}

// redeliver seeks back to the first of records in each partition.
func (c *Consumer) redeliver(records []*Record) {
	first := map[topicPartition]int64{}
	for _, r := range slices.Backward(records) {
		first[partitionOf(r)] = r.Offset
	}
	c.cl.SetOffsets(epochOffsets(first))
}

// commitAtEnd commits even though ctx has ended.
func (c *Consumer) commitAtEnd(ctx context.Context) error {
	if c.group == "" || c.delivery != AtLeastOnce {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return c.Commit(ctx)
}

// Commit commits every record that Poll has returned, and waits for the coordinator's response. It
// returns ErrNoGroup or a Kafka error. A member that was replaced gets ILLEGAL_GENERATION or
// UNKNOWN_MEMBER_ID.
func (c *Consumer) Commit(ctx context.Context) error {
	if c.group == "" {
		return ErrNoGroup
	}
	c.repeatSeeks()
	startsErr := c.commitStartOffsets(ctx)
	if c.delivery == AtLeastOnce {
		c.cl.MarkCommitRecords(c.handled...)
		c.handled = nil
		return cmp.Or(c.cl.CommitMarkedOffsets(ctx), startsErr)
	}
	return cmp.Or(c.cl.CommitUncommittedOffsets(ctx), startsErr)
}

// Client returns the franz-go client, for features that Consumer does not offer. Do not poll or
// close it.
func (c *Consumer) Client() *kgo.Client { return c.cl }

// Close leaves the group and stops the consumer. It does not commit the records of the last Poll; use Run or Commit for
// that.
func (c *Consumer) Close() {
	c.cl.CloseAllowingRebalance()
	c.watching.Wait()
}
