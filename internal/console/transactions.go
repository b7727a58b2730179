package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/txnops"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func ageCell(startMillis int64) any {
	if startMillis < 0 {
		return nil
	}
	return page.Millis(max(0, time.Now().UnixMilli()-startMillis))
}

func transactionsPage(v *request) error {
	var open, held [][]any
	var waiting []blockedPartition
	for t := range v.Image().ActiveTxns() {
		if v.may(acl.Describe, acl.TransactionalID, t.ID) {
			open = append(open, []any{
				link(t.ID, urlByID("/transaction", t.ID)), stateBadge(t.State.String()), page.ID(t.ProducerID),
				len(t.Partitions),
				ageCell(t.StartedMillis), page.Millis(t.TimeoutMillis),
			})
		}
	}
	empty := "None."
	for topic, p := range v.visiblePartitions() {
		if !p.Stable.Known() {
			empty = "None found, but some partitions cannot be reached."
		}
		if p.Stable.Known() && p.Stable < p.HighWatermark {
			waiting = append(waiting, blockedPartition{topic, p})
			producers := link(topic, urlByName("/topic/producers", topic))
			held = append(held, []any{producers, page.ID(p.Index), page.ID(p.Stable), p.HighWatermark - p.Stable})
		}
	}
	v.AddTable("Open transactions", "Transactional ID, State, Producer, Partitions, Age, Timeout", open)
	blocked := v.AddTable("Waiting partitions", "Topic, Partition, Last stable, Records held back", held)
	// The table's key in exports is "waiting_partitions".
	blocked.Title, blocked.Empty = "Partitions with open transactions", empty
	v.AddTable("Hanging transactions", "Topic, Partition, Producer, Start offset, Last write, Outcome",
		hangingRows(v, waiting)).
		Empty = empty
	v.Command = "kctl txn find-hanging"
	return nil
}

// maxSearchedPartitions bounds the partitions that one page searches for hanging transactions.
const maxSearchedPartitions = 1000

type blockedPartition struct {
	topic string
	clusterview.Partition
}

// hangingRows lists the transactions that are open in a partition although no coordinator will end
// them. This broker's metadata may be behind, so a transaction counts only if it began below the
// high watermark that the cluster view had already reported.
func hangingRows(v *request, waiting []blockedPartition) (rows [][]any) {
	slices.SortFunc(waiting, func(a, b blockedPartition) int {
		return cmp.Compare(b.HighWatermark-b.Stable, a.HighWatermark-a.Stable)
	})
	var set kadm.TopicsSet
	ends := map[group.TopicPartition]clusterview.Count{}
	for _, p := range waiting {
		if len(ends) < maxSearchedPartitions && v.may(acl.Read, acl.Topic, p.topic) {
			set.Add(p.topic, p.Index)
			ends[group.TopicPartition{Topic: p.topic, Partition: p.Index}] = p.HighWatermark
		}
	}
	if len(ends) < len(waiting) {
		v.MarkIncomplete(fmt.Sprintf("Only %d of %d partitions with open transactions were searched for hanging "+
			"transactions. The search covers at most %d partitions, and only topics that you have permission to read.",
			len(ends), len(waiting), maxSearchedPartitions))
	}
	written := map[kctlmsg.OpenTxn]time.Time{}
	found, err := ops.HangingTxnSearch{
		Producers: func(partitions kadm.TopicsSet) (inView []kadm.DescribedProducer, _ error) {
			for _, p := range producersOf(v, partitions) {
				end := ends[group.TopicPartition{Topic: p.Topic, Partition: p.Partition}]
				if clusterview.Count(p.CurrentTxnStartOffset) < end {
					inView, written[ops.OpenTxnOf(p)] = append(inView, p), time.UnixMilli(p.LastTimestamp)
				}
			}
			return inView, nil
		},
		QueryCoordinators: func(open []kctlmsg.OpenTxn) ([]kctlmsg.OpenTxn, error) {
			return health.WithCoordinatorState(v.Image(), open), nil
		},
	}.Run(set)
	v.warnIfIncomplete(err)
	for _, t := range found {
		outcome := string(health.TxnOutcomeOf(t))
		t.Coordinator = nil
		rows = append(rows, []any{
			topicLink(t.Topic), page.ID(t.Partition), page.ID(t.ProducerID), page.ID(t.Start), written[t], outcome,
		})
	}
	if len(rows) > 0 {
		v.AddNote(page.ToneWarn, "Hanging transactions block read_committed consumers. Run the command below to confirm "+
			"them and see how to resolve them.")
	}
	return rows
}

func transactionPage(v *request) error {
	id := v.idParam()
	described, err := v.admin.DescribeTransactions(v.ctx, id)
	t := described[id]
	if err := cmp.Or(err, t.Err); err != nil {
		return err
	}
	v.Title = id
	v.AddTile("State", stateBadge(t.State))
	v.AddTile("Producer", page.ID(t.ProducerID))
	v.AddTile("Epoch", page.ID(t.ProducerEpoch))
	v.AddTile("Age", ageCell(t.StartTimestamp))
	var rows [][]any
	for _, topic := range t.Topics.Sorted() {
		rows = append(rows, []any{topicLink(topic.Topic), topic.Partitions})
	}
	v.AddTable("Partitions", "Topic, Partitions", rows)
	if t.State != "Ongoing" {
		return nil
	}
	started := fmt.Sprint(t.StartTimestamp)
	v.addAction(page.Form{
		Title: "Abort transaction", Help: "Aborts the transaction in the partitions below and fences its producer.",
		Danger: true, Button: reviewButton, Fields: []page.Field{hiddenField("started", started)},
	}, func() (ops.Change, error) {
		if v.input("started") != started {
			return ops.Change{}, httpErrorf(http.StatusConflict, "The transaction that you selected has already ended, "+
				"and a new transaction has started.")
		}
		if err := v.require(acl.Write, acl.TransactionalID, id); err != nil {
			return ops.Change{}, err
		}
		v.setSuccessMessage("The transaction of %s was aborted, and its producer was fenced.", id)
		ch := txnops.AbortChange(v.ops(), txnops.NewTransaction(t))
		ch.ApprovalWord = "abort" // not every id can be typed
		return ch, nil
	})
	return nil
}
