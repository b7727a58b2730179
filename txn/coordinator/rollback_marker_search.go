package coordinator

import (
	"context"
	"sort"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// A marker search reads increasingly long suffixes of a log, until it has found everything that
// matters or a suffix reaches maxSearchBytes. The first suffix has firstSearchOffsets offsets.
const (
	firstSearchOffsets = 256
	maxSearchBytes     = 256 << 20
)

// MarkerSearchRequest asks a leader for the markers that show how orphaned transactions have ended.
type MarkerSearchRequest struct {
	Queries    []txn.MarkerQuery
	Partitions []metadata.TxnPartition
	Recovered  bool // search only what was written before the last metadata recovery
}

// MarkerSearchResponse holds the evidence for each of MarkerSearchRequest.Queries.
type MarkerSearchResponse struct {
	Found    [][]txn.MarkerEvidence
	Complete bool // every partition was searched
}

// SearchMarkers searches the requested partitions that this broker leads. The request may come from
// another broker.
func (c *Coordinator) SearchMarkers(ctx context.Context, q MarkerSearchRequest) MarkerSearchResponse {
	found := make([][]txn.MarkerEvidence, len(q.Queries))
	missing := map[metadata.TxnPartition]bool{}
	for _, at := range q.Partitions {
		missing[at] = true
	}
	for l := range c.o.Set.LocalLogs(c.o.Quorum.Image()) {
		if missing[l.At] && c.leadsWithLongestLog(l.At) && searchLog(ctx, l, q, found) == nil {
			delete(missing, l.At)
		}
	}
	return MarkerSearchResponse{Found: found, Complete: len(missing) == 0}
}

// leadsWithLongestLog reports whether this broker leads a partition, and expects no replica to have
// a longer log, which could contain the markers. After startup, it waits up to followerWait for the
// followers to report their logs.
func (c *Coordinator) leadsWithLongestLog(at metadata.TxnPartition) bool {
	const followerWait = 30 * time.Second
	p, err := c.o.Set.ByID(at.Topic, at.Partition)
	if err != nil {
		return false
	}
	now, err := p.LeaderProgress()
	return err == nil && (now.Matched || c.monotonicNow() >= followerWait)
}

// searchLog adds a log's evidence to found. It reads nothing of a log that the producers did not use.
func searchLog(ctx context.Context, l replica.LocalLog, q MarkerSearchRequest, found [][]txn.MarkerEvidence) error {
	if err := l.Load(); err != nil {
		return err
	}
	asked := relevantQueries(l.Producers(), q.Queries)
	start, end := l.LocalStart(), l.End()
	if q.Recovered {
		end = start + int64(sort.Search(int(end-start), func(i int) bool {
			return !recoveredSince(l.EpochAt(start+int64(i)), l.Meta.LeaderEpoch)
		}))
	}
	for n := int64(firstSearchOffsets); len(asked) > 0; n *= 4 {
		from, bytes := max(start, end-n), 0
		searches, byProducer := map[int]*txn.MarkerSearch{}, map[int64][]*txn.MarkerSearch{}
		for i := range asked {
			s := &txn.MarkerSearch{MarkerQuery: q.Queries[i], Found: txn.MarkerEvidence{At: l.At}, Complete: from == 0}
			searches[i], byProducer[s.Producer.ID] = s, append(byProducer[s.Producer.ID], s)
		}
		err := l.Scan(ctx, from, end, func(b batch.Batch) error {
			bytes += len(b)
			for _, s := range byProducer[b.ProducerID()] {
				s.ObserveBatch(b)
			}
			return nil
		})
		if err != nil {
			return err
		}
		for i, s := range searches {
			if s.Complete || from == start || bytes >= maxSearchBytes {
				found[i] = append(found[i], s.Found)
				delete(asked, i)
			}
		}
	}
	return nil
}

// relevantQueries returns the indexes of the queries for which a log with these producers may have
// evidence.
func relevantQueries(producers []producer.Info, list []txn.MarkerQuery) map[int]bool {
	asked := map[int]bool{}
	for i, q := range list {
		at := sort.Search(len(producers), func(j int) bool { return producers[j].ID >= q.Producer.ID })
		if at < len(producers) && producers[at].ID == q.Producer.ID && producers[at].Epoch >= q.Producer.Epoch {
			asked[i] = true
		}
	}
	return asked
}

// searchAllLeaders sends the queries to the leaders of all partitions of the cluster, and merges
// their responses.
func (c *Coordinator) searchAllLeaders(ctx context.Context, q MarkerSearchRequest) MarkerSearchResponse {
	byBroker := partitionsByLeader(c.o.Quorum.Image())
	ctx, cancel := c.contextUntilLeaderChange(ctx, evidenceWait, byBroker)
	defer cancel()
	responses := make(chan MarkerSearchResponse, len(byBroker))
	var asking sync.WaitGroup
	defer asking.Wait()
	for broker, at := range byBroker {
		asking.Go(func() { responses <- c.searchOnBroker(ctx, broker, MarkerSearchRequest{q.Queries, at, q.Recovered}) })
	}
	all := MarkerSearchResponse{Found: make([][]txn.MarkerEvidence, len(q.Queries)), Complete: true}
	for range byBroker {
		a := <-responses
		all.Complete = all.Complete && a.Complete
		for i, found := range a.Found {
			all.Found[i] = append(all.Found[i], found...)
		}
	}
	return all
}

func (c *Coordinator) searchOnBroker(ctx context.Context, broker metadata.BrokerID, q MarkerSearchRequest) MarkerSearchResponse {
	switch {
	case broker == c.o.BrokerID:
		return c.SearchMarkers(ctx, q)
	case broker == metadata.NoBroker || c.o.Peers == nil:
		return MarkerSearchResponse{}
	}
	a, err := c.o.Peers.SearchMarkers(ctx, broker, q)
	if err != nil {
		c.o.Logger.Debug("failed to get the result of a broker's search for transaction markers",
			"broker", int32(broker), "err", err)
	}
	return a
}

// partitionsByLeader groups all partitions by their leader. It omits those that ingest another
// cluster's batches, because their markers belong to that cluster.
func partitionsByLeader(im *metadata.Image) map[metadata.BrokerID][]metadata.TxnPartition {
	byBroker := map[metadata.BrokerID][]metadata.TxnPartition{}
	for t := range im.Topics() {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; !p.Ingest.SourceOwnsLog() {
				byBroker[p.Leader] = append(byBroker[p.Leader], metadata.TxnPartition{Topic: t.ID, Partition: int32(i)})
			}
		}
	}
	return byBroker
}
