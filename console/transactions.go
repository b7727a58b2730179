package console

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/security/acl"
)

func age(startMillis int64) any {
	if startMillis < 0 {
		return nil
	}
	return page.Millis(max(0, time.Now().UnixMilli()-startMillis))
}

func transactionsPage(v *visit) error {
	var open, held [][]any
	for t := range v.Image().BusyTxns() {
		if v.may(acl.Describe, acl.TransactionalID, t.ID) {
			open = append(open, []any{
				link(t.ID, byID("/transaction", t.ID)), stateBadge(t.State.String()), page.ID(t.ProducerID), len(t.Partitions),
				age(t.StartedMillis), page.Millis(t.TimeoutMillis),
			})
		}
	}
	for topic, p := range visiblePartitions(v) {
		if p.Stable.Known() && p.Stable < p.HighWatermark {
			producers := link(topic, named("/topic/producers", topic))
			held = append(held, []any{producers, page.ID(p.Index), page.ID(p.Stable), p.HighWatermark - p.Stable})
		}
	}
	v.Table("Open transactions", "Transactional ID, State, Producer, Partitions, Age, Timeout", open)
	v.Table("Waiting partitions", "Topic, Partition, Last stable, Records held back", held)
	v.Command = "kctl txn find-hanging"
	return nil
}

func transactionPage(v *visit) error {
	id := v.idParam()
	described, err := v.admin.DescribeTransactions(v.ctx, id)
	t := described[id]
	if err := cmp.Or(err, t.Err); err != nil {
		return err
	}
	v.Title = id
	v.Tile("State", stateBadge(t.State))
	v.Tile("Producer", page.ID(t.ProducerID))
	v.Tile("Epoch", page.ID(t.ProducerEpoch))
	v.Tile("Age", age(t.StartTimestamp))
	var rows [][]any
	for _, topic := range t.Topics.Sorted() {
		rows = append(rows, []any{topicLink(topic.Topic), topic.Partitions})
	}
	v.Table("Partitions", "Topic, Partitions", rows)
	if t.State != "Ongoing" {
		return nil
	}
	started := fmt.Sprint(t.StartTimestamp)
	v.destructive(page.Form{
		Title: "Abort transaction", Help: "Its records in the partitions below are aborted, and its producer is fenced.",
		Fields: []page.Field{{Name: "started", Type: "hidden", Value: started}},
	}, "abort", func() error {
		if v.input("started") != started {
			return refuse(http.StatusConflict, "That transaction has ended, and another one has begun.")
		}
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID, req.TransactionTimeoutMillis = &id, t.TimeoutMillis
		for {
			resp, err := req.RequestWith(v.ctx, v.client)
			if err == nil {
				err = kerr.ErrorForCode(resp.ErrorCode)
			}
			if !errors.Is(err, kerr.ConcurrentTransactions) || !tick.Sleep(v.ctx.Done(), 50*time.Millisecond) {
				return err
			}
		}
	})
	return nil
}
