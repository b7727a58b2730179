package process

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// txnProtocols are the old transaction protocol and that of KIP-890.
var txnProtocols = []int{1, 2}

func transactional(ctx context.Context, name string, protocol int) []kgo.Opt {
	opts := []kgo.Opt{
		kgo.TransactionalID(fmt.Sprint(name, "-", protocol)), kgo.TransactionTimeout(time.Minute), kgo.WithContext(ctx),
	}
	if protocol == 1 {
		versions := kversion.Stable()
		for key, version := range map[kmsg.Key]int16{kmsg.Produce: 10, kmsg.EndTxn: 3, kmsg.TxnOffsetCommit: 3} {
			versions.SetMaxKeyVersion(key.Int16(), version)
		}
		opts = append(opts, kgo.MaxVersions(versions))
	}
	return opts
}

// transfer writes a debit and a credit in one transaction, one after the other. Their key is id.
func transfer(ctx context.Context, cl *kgo.Client, id string, amount int, commit bool) error {
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	for _, r := range []*kgo.Record{
		{Topic: "debits", Partition: int32(amount % bankPartitions), Value: fmt.Append(nil, -amount)},
		{Topic: "credits", Partition: int32(amount / 2 % bankPartitions), Value: fmt.Append(nil, amount)},
	} {
		r.Key = []byte(id)
		if err := cl.ProduceSync(ctx, r).FirstErr(); err != nil {
			return err
		}
	}
	return cl.EndTransaction(ctx, kgo.TransactionEndTry(commit))
}

func amountOf(r *kgo.Record) int {
	amount, _ := strconv.Atoi(string(r.Value)) // 0 fails the comparisons
	return amount
}

// transfers runs a producer and a copying consumer group for each protocol. They restart after an
// error.
type transfers struct {
	bank
	stop func()

	mu        sync.Mutex
	committed []string
	steps     map[string]int // transactions, by worker
}

func startTransfers(b bank) *transfers {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	l := &transfers{bank: b, steps: map[string]int{}, stop: func() { cancel(); running.Wait() }}
	b.t.Cleanup(l.stop)
	for _, protocol := range txnProtocols {
		running.Go(func() { l.produce(ctx, protocol) })
		running.Go(func() {
			for ctx.Err() == nil {
				_ = b.copy(ctx, protocol, func([]*kgo.Record) bool { // the next member continues
					l.count(fmt.Sprint("copier ", protocol), "")
					return timeutil.Sleep(ctx.Done(), 10*time.Millisecond)
				})
			}
		})
	}
	return l
}

func (l *transfers) produce(ctx context.Context, protocol int) {
	for n := 1; ctx.Err() == nil; n++ {
		cl := l.client("root", transactional(ctx, "transfers", protocol)...)
		keep := context.AfterFunc(ctx, cl.Close) // only that fails records which wait for a dead cluster
		for ; timeutil.Sleep(ctx.Done(), 5*time.Millisecond); n++ {
			id, commit := fmt.Sprint(protocol, "-", n), n%4 != 0
			if !commit {
				id = "aborted-" + id
			}
			if transfer(ctx, cl, id, n, commit) != nil {
				break
			} else if commit {
				l.count(fmt.Sprint("producer ", protocol), id)
			}
		}
		keep()
		cl.Close()
	}
}

func (l *transfers) count(worker, committed string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.steps[worker]++
	if committed != "" {
		l.committed = append(l.committed, committed)
	}
}

// progress waits until each worker has committed some more, and returns all committed transfers.
func (l *transfers) progress() (committed []string) {
	l.t.Helper()
	l.mu.Lock()
	clear(l.steps)
	l.mu.Unlock()
	testkit.Eventually(l.t, "all producers and copiers go on", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		committed = slices.Clone(l.committed)
		busy := 0
		for _, n := range l.steps {
			busy += min(n/3, 1)
		}
		return busy == 2*len(txnProtocols)
	})
	return committed
}

// copy copies debits exactly once, until it fails or more returns false after a commit. Its member
// is static, so it replaces the member in a backup without waiting for a timeout.
func (b bank) copy(ctx context.Context, protocol int, more func(copied []*kgo.Record) bool) error {
	name := fmt.Sprint("copies-", protocol)
	s, err := kgo.NewGroupTransactSession(b.options("root", append(transactional(ctx, "copier", protocol),
		kgo.ConsumerGroup(name), kgo.InstanceID("only"), kgo.ConsumeTopics("debits"))...)...)
	if err != nil {
		return err
	}
	defer s.Close()
	defer context.AfterFunc(ctx, s.Close)()
	if _, _, err := s.Client().ProducerID(ctx); err != nil { // ends the predecessor's transaction
		return err
	}
	for {
		read := s.PollRecords(ctx, 20).Records()
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.Begin(); err != nil {
			return err
		}
		var copies []*kgo.Record
		for _, r := range read {
			copies = append(copies, &kgo.Record{Topic: name, Partition: r.Partition, Key: r.Key, Value: r.Value})
		}
		if err := s.ProduceSync(ctx, copies...).FirstErr(); err != nil {
			return err
		}
		if committed, err := s.End(ctx, kgo.TryCommit); err != nil || committed && !more(copies) {
			return err
		}
	}
}

// copyAll copies until it has seen the last transfer of each partition, which verify has written.
func (b bank) copyAll(ctx context.Context, protocol int) {
	left := bankPartitions
	if err := b.copy(ctx, protocol, func(copied []*kgo.Record) bool {
		for _, r := range copied {
			if strings.HasPrefix(string(r.Key), "after-") {
				left--
			}
		}
		return left > 0
	}); err != nil {
		b.t.Errorf("the copier of protocol %d: %v", protocol, err)
	}
}
