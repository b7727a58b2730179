package sim

import (
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/test/internal/check"
)

// Result is the outcome of a run.
type Result struct {
	Options           Options
	Err               error // the first violated invariant; nil if all held
	Trace             uint64
	Events            int64
	Faults            int64
	Acked             int64         // records acknowledged with acks=all
	Simulated         time.Duration // simulated duration of the run
	UnavoidableLosses int64         // unavoidable data losses
	Commits           int64         // of transactions, acknowledged
	PipelinedTxns     int64         // entries that have completed a transaction and begun the next
	MarkerRewrites    int64         // of lost markers
	JournalReplays    int64         // of journals
	CompactionPasses  int64         // of compaction
	Rebuilds          int64         // of followers that had missed tombstones or markers
	Rewinds           int64         // of mirror partitions whose source had lost records
	KeyComparisons    int64         // between a mirror partition and its source
	ArchiveCounts
	HandoverCounts
}

// Run runs one simulation. It writes a trace to traceOut, which may be nil.
func Run(o Options, traceOut io.Writer) Result {
	w := newWorld(o, traceOut)
	w.begin()
	if o.Source == nil {
		w.runClients(o.FaultPeriod)
	} else if w.failure == nil {
		mirrorRun{w}.runMirrors()
	}
	r := Result{
		Options: o, Err: w.failure, Trace: w.traceHash, Events: w.steps, Faults: w.faults, Acked: w.ackCount, Simulated: w.now,
		Commits: w.commitCount, MarkerRewrites: w.markerRewrites, CompactionPasses: w.compactionPasses, Rebuilds: w.rebuilds, Rewinds: w.rewinds,
		JournalReplays: w.journalReplays, KeyComparisons: w.comparisons, PipelinedTxns: w.pipelinedTxns, HandoverCounts: w.handovers,
	}
	r.UnavoidableLosses = int64(lossesIn(w))
	if w.store != nil {
		r.ArchiveCounts = w.store.ArchiveCounts
	}
	return r
}

func (w *World) runClients(until time.Duration) {
	w.run(until)
	if w.failure == nil {
		w.heal()
		w.awaitConvergence()
	}
	if w.failure == nil && w.store != nil {
		w.store.awaitConvergence()
	}
	if w.failure == nil && w.diskLossOracle != nil {
		w.diskLossOracle.checkFinalState(w)
	} else if w.failure == nil {
		w.checkFinalState()
	}
	if w.failure == nil && w.retentionOracle != nil {
		w.retentionOracle.awaitConvergence()
	}
}

func newWorld(o Options, traceOut io.Writer) *World {
	w := &World{
		o: o, rng: rand.New(rand.NewPCG(o.Seed, 2)), traceOut: traceOut, traceHash: o.Seed,
		oracles: map[part]*partitionOracle{}, losableValues: map[int64]bool{},
		recorder: check.NewRecorder(nil), images: []*metadata.Image{metadata.EmptyImage()},
		transactions: map[int64]*transaction{}, commits: map[metadata.PrepareTxn]*transaction{},
		mirrors: map[part]*mirrorOracle{}, defaults: map[uuid.UUID]brokerDefault{},
	}
	w.net, w.chaos = newNetwork(w), injector{w}
	w.raft = &raft{w: w, lostSince: -1}
	if o.DiskLoss {
		w.diskLossOracle = newDiskLossOracle()
	}
	if o.MisconfiguredBroker {
		w.retentionOracle = &retentionOracle{w: w, written: map[int64]time.Duration{}}
	}
	if o.Store != nil {
		w.store = newStore(w)
	}
	for i := range o.Brokers {
		n := newNode(w, i+1)
		n.voter = i < 3 || o.Brokers >= 5 && i < 5
		if o.MisconfiguredBroker {
			n.skew = 0
		}
		if o.Racks != "" {
			n.rack = o.Racks[i : i+1]
		}
		w.nodes = append(w.nodes, n)
	}
	return w
}

// begin starts the brokers, creates the topics, and starts the clients and the faults.
func (w *World) begin() {
	for _, n := range w.nodes {
		n.start()
	}
	w.raft.tick()
	w.watchResynced()
	w.watchStaleLeaders()
	w.await(10*time.Second, "registered brokers", func() bool { return len(w.newestImage().Brokers()) == len(w.nodes) })
	if w.o.Source != nil {
		n := w.nodes[0]
		w.proposeCommand(metadata.AllocateProducerIDs{Broker: n.id, Incarnation: n.incarnation, Count: sourceProducers})
		w.await(10*time.Second, "producer ids", func() bool { return w.newestImage().NextProducerID() > 0 })
	}
	if w.store != nil {
		w.proposeCommand(metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 1}})
		w.await(10*time.Second, "the claim", func() bool { return metadata.ArchiveVersionOf(w.newestImage()).Generation > 0 })
	}
	for i, t := range w.o.Topics {
		w.createTopic("t"+strconv.Itoa(i), t)
	}
	w.await(10*time.Second, "topics", func() bool { return w.newestImage().TopicCount() == len(w.o.Topics) })
	for t := range w.newestImage().Topics() {
		w.addParts(t)
	}
	for range w.o.Producers {
		p := newProducer(w, w.parts)
		w.producers = append(w.producers, p)
		p.run()
	}
	for range w.o.Consumers {
		c := newConsumer(w, w.parts)
		w.consumers = append(w.consumers, c)
		c.run()
	}
	for i := range w.o.TxnProducers {
		w.startTxnProducer("x"+strconv.Itoa(i), i%2 == 1)
	}
	w.o.FaultPeriod += w.now
	if w.o.MixedDurability {
		w.changeDurability()
	}
	if w.diskLossOracle != nil && w.chance(0.3) {
		w.runOperator()
	}
	if len(w.o.Faults) > 0 {
		w.after(w.between(0, w.o.FaultEvery), w.chaos.nextFault)
	}
}

// await runs until ok holds, and fails the run on a timeout.
func (w *World) await(timeout time.Duration, what string, ok func() bool) {
	for end := w.now + timeout; !ok() && w.failure == nil; {
		if w.now >= end {
			w.fail("no progress: %s not there after %s", what, timeout)
			return
		}
		w.run(w.now + 20*time.Millisecond)
	}
}

func (w *World) createTopic(name string, o TopicOptions) {
	var partitions [][]metadata.BrokerID
	for i := range o.Partitions {
		partitions = append(partitions, w.assignReplicas(i, o.Replicas))
	}
	configs := map[string]string{}
	if o.MinInsync > 0 {
		configs["min.insync.replicas"] = strconv.Itoa(o.MinInsync)
	}
	if o.Fsync {
		configs["karst.durability"] = "fsync"
	}
	c := metadata.CreateTopic{ID: w.newID(), Name: name, Partitions: partitions, Configs: configs}
	if w.o.Source != nil {
		c.Ingest = &metadata.Ingest{Phase: metadata.IngestPhaseRunning}
	}
	w.proposeCommand(c)
}

// assignReplicas picks the replicas of a partition at random. With racks, the brokers lead in turn,
// and followers in unused racks are preferred.
func (w *World) assignReplicas(partition, replicas int) (ids []metadata.BrokerID) {
	order := w.rng.Perm(len(w.nodes))
	if w.o.Racks != "" {
		order = slices.Insert(order, 0, partition%len(w.nodes))
	}
	used := map[string]bool{}
	for _, again := range []bool{false, true} {
		for _, i := range order {
			if n := w.nodes[i]; len(ids) < replicas && !slices.Contains(ids, n.id) && (again || !used[n.rack]) {
				ids, used[n.rack] = append(ids, n.id), true
			}
		}
	}
	return ids
}

// proposeCommand makes a random broker propose a command, and retries until the outcome is known.
func (w *World) proposeCommand(c metadata.Command) {
	n := w.nodes[w.rng.IntN(len(w.nodes))]
	if !n.up {
		return
	}
	n.propose([]metadata.Command{c}, func(_ []error, err error) {
		if err != nil {
			w.proposeCommand(c)
		}
	})
}

// addParts makes the partitions of a new topic known.
func (w *World) addParts(t *metadata.Topic) (added []part) {
	w.topics = append(w.topics, t.ID)
	for i := range t.Partitions {
		p := part{t.ID, t.Name, int32(i)}
		w.oracleOf(p)
		added = append(added, p)
	}
	return added
}

// recreateTopic deletes a topic and makes another one of that name, which clients then use.
func (w *World) recreateTopic() {
	old := w.parts[w.rng.IntN(len(w.parts))]
	if !w.exists(old) {
		return
	}
	w.proposeCommand(metadata.DeleteTopic{ID: old.topic})
	var again func()
	again = func() {
		t, ok := w.newestImage().Topic(old.name)
		switch {
		case ok && t.ID != old.topic:
			w.useTopic(t)
			return
		case !ok:
			w.createTopic(old.name, w.topicOf(old))
		}
		w.after(200*time.Millisecond, again)
	}
	again()
}

func (w *World) useTopic(t *metadata.Topic) {
	if slices.Contains(w.topics, t.ID) {
		return
	}
	for _, p := range w.addParts(t) {
		for _, x := range w.producers {
			x.add(p)
		}
		for _, c := range w.consumers {
			c.add(p)
		}
	}
}

// exists reports whether a partition's topic was not deleted.
func (w *World) exists(p part) bool {
	_, ok := w.newestImage().TopicByID(p.topic)
	return ok
}

func (w *World) nodeByID(id metadata.BrokerID) *node {
	if id < 1 || int(id) > len(w.nodes) {
		return nil
	}
	return w.nodes[id-1]
}

func (w *World) watchResynced() {
	w.noteResynced()
	w.after(100*time.Millisecond, w.watchResynced)
}

// heal ends all faults, and starts or resumes all brokers.
func (w *World) heal() {
	w.logf("all is healed")
	w.healed = true
	w.net.heal()
	for _, n := range w.nodes {
		n.slowSync = 0
		switch {
		case !n.up:
			n.start()
		case n.paused:
			n.resume()
		}
	}
}

// awaitConvergence requires progress: every partition has a leader and a full ISR, all producers
// get responses, and all replicas catch up.
func (w *World) awaitConvergence() {
	w.after(3*time.Second, w.runOperator)
	w.await(60*time.Second, "leaders and in-sync sets", w.inSync)
	if w.failure != nil {
		w.traceStuckState()
		return
	}
	before := w.ackCount
	hasSafe := slices.ContainsFunc(w.producers, func(p *producerClient) bool { return p.acks == -1 })
	w.await(20*time.Second, "an acknowledged record", func() bool { return w.ackCount > before || !hasSafe })
	w.endTransactions()
	for _, p := range w.producers {
		p.stopped = true
	}
	w.await(60*time.Second, "answers to all producers", func() bool {
		return !slices.ContainsFunc(w.producers, func(p *producerClient) bool {
			return slices.ContainsFunc(p.streams, func(s *stream) bool { return len(s.queue) > 0 })
		})
	})
	w.await(60*time.Second, "replicas that have caught up", func() bool {
		return w.inSync() && w.caughtUp() && startsAgree(w)
	})
	for end := w.now + 10*time.Second; w.failure == nil && (w.openTransaction() != nil || !w.inSync() || !w.caughtUp()); {
		w.run(w.now + 100*time.Millisecond)
		if w.now > end {
			w.fail("no progress: %v", w.openTransaction())
		}
	}
	if w.failure != nil {
		w.traceStuckState()
	}
}

// endTransactions requires one more commit. The coordinator must then end the transactions that the
// producers leave open.
func (w *World) endTransactions() {
	before := w.commitCount
	w.await(20*time.Second, "a committed transaction", func() bool { return w.commitCount > before || w.o.TxnProducers == 0 })
	w.stopping = true
	w.await(20*time.Second, "the end of all transactions", func() bool {
		return len(slices.Collect(w.newestImage().ActiveTxns())) == 0
	})
	w.await(20*time.Second, "the release of all decisions", func() bool { return metadata.UnsyncedTxnsOf(w.newestImage()).Len() == 0 })
}

func (w *World) inSync() bool {
	im := w.newestImage()
	for _, p := range w.parts {
		t, ok := im.TopicByID(p.topic)
		if !ok {
			continue
		}
		if m := &t.Partitions[p.index]; m.Leader == metadata.NoBroker || len(m.ISR) < len(m.Replicas) {
			return false
		}
	}
	return true
}

func (w *World) caughtUp() bool {
	im := w.newestImage()
	for _, p := range w.parts {
		t, ok := im.TopicByID(p.topic)
		if !ok {
			continue
		}
		m := &t.Partitions[p.index]
		lead := w.nodeByID(m.Leader).replicas[p]
		if lead == nil || lead.leader == nil || lead.log.HighWatermark() != lead.log.End() {
			return false
		}
		for _, id := range m.Replicas {
			r := w.nodeByID(id).replicas[p]
			if r == nil || r.log.End() != lead.log.End() || r.log.HighWatermark() != r.log.End() {
				return false
			}
		}
	}
	return true
}

// traceStuckState logs the state of a stuck run.
func (w *World) traceStuckState() {
	for _, p := range w.parts {
		if t, ok := w.newestImage().TopicByID(p.topic); ok {
			w.logf("%s-%d: %+v", p.name, p.index, t.Partitions[p.index])
		}
		for _, n := range w.nodes {
			if r := n.replicas[p]; r != nil {
				w.logf("  %s: end %d hw %d epoch %d leads %v asking %d view %+v", r, r.log.End(), r.log.HighWatermark(), r.view.LeaderEpoch,
					r.leader != nil, r.inFlight, r.view)
			}
		}
	}
	for _, p := range w.producers {
		for _, s := range p.streams {
			if len(s.queue) > 0 {
				n, epoch := p.leaderOf(s.part)
				w.logf("producer %d, acks %d: %s-%d: %d batches, first %+v, waiting %v, leader %v epoch %d", p.process, p.acks, s.part.name,
					s.part.index, len(s.queue), *s.queue[0], s.waiting, n != nil, epoch)
			}
		}
	}
	w.logf("raft: leader %+v term %d busy %v tail %+v lost %v", w.raft.leader.id, w.raft.term, w.raft.busy, w.raft.tail, w.raft.lostSince)
	for _, n := range w.nodes {
		w.logf("broker %d: up %v applied %d of %d, stored %d, term %d leads %v, brain %v, voter %v, raft leader %v", n.id, n.up, n.applied,
			len(w.raft.log), n.stored, n.leadTerm, n.leads, n.controller != nil, n.voter, n.raftLeader != nil)
	}
}

// checkFinalState reads all logs from their disks, and passes the history to package check.
func (w *World) checkFinalState() {
	h, _ := w.recorder.History()
	h.End = w.now
	h.Final = map[check.Partition][]check.LogEntry{}
	im := w.newestImage()
	lossy := map[check.Partition]bool{}
	for _, p := range w.parts {
		lossy[p.checkPartition()] = w.oracleOf(p).losses > 0
		topic, ok := im.TopicByID(p.topic)
		if !ok {
			continue
		}
		m := &topic.Partitions[p.index]
		var replicas []*replica
		for _, id := range m.Replicas {
			r := w.nodeByID(id).replicas[p]
			replicas = append(replicas, r)
			if err := r.readBack(); err != nil {
				w.fail("%v", err)
				return
			}
			d := check.ReplicaDump{
				Broker: int32(id), Partition: p.checkPartition(), Start: r.base,
				HighWatermark: r.log.HighWatermark(), Entries: r.entries(),
			}
			h.Dumps = append(h.Dumps, d)
			if id == m.Leader {
				h.Final[p.checkPartition()] = d.Entries
			}
		}
		w.checkKeyValueViews(p, replicas)
	}
	// Ignore the observations of partitions with an allowed data loss.
	h.Reads = slices.DeleteFunc(h.Reads, func(x check.Read) bool { return lossy[x.Partition] })
	h.Observations = slices.DeleteFunc(h.Observations, func(x check.BoundObservation) bool { return lossy[x.Partition] })
	found := check.Durability(h, check.DurabilityOptions{MayLose: func(x check.Write) bool {
		_, there := h.Final[x.Partition]
		return x.Acks != -1 || w.losableValues[x.Value] || !there
	}})
	found = append(found, check.Order(h)...)
	found = slices.DeleteFunc(found, func(a check.Anomaly) bool { return lossy[a.Partition] && a.Kind != check.AnomalyDiverged })
	if len(found) > 0 {
		w.fail("%d anomalies, the first: %s", len(found), found[0])
	}
}
