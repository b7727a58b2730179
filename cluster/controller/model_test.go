package controller

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
)

// model holds an image and what the brokers' logs really contain. Decisions may be made on one
// image and applied to a later one, as happens with the metadata log.
type model struct {
	t             *rapid.T
	im            *metadata.Image
	index         uint64
	incarnationNo map[metadata.BrokerID]byte // incarnations
	// hw is the high watermark of each partition, and has is how many records each replica is
	// certain to have.
	hw  map[int32]int
	has map[replica]int
	// known lists the members of the ISR and ELR at the last time when all of them had every
	// committed record.
	known map[int32][]metadata.BrokerID
	// late holds the commands that are decided but not yet applied.
	late []metadata.Command
	// off holds the brokers that have lost records and have not registered since, so the image is
	// wrong about them.
	off  map[metadata.BrokerID]bool
	seen map[string]int
}

type replica struct {
	partition int32
	broker    metadata.BrokerID
}

const brokers, partitions = 4, 3

func newModel(t *rapid.T) *model {
	w := &model{
		t: t, im: metadata.EmptyImage(), incarnationNo: map[metadata.BrokerID]byte{},
		hw: map[int32]int{}, has: map[replica]int{}, known: map[int32][]metadata.BrokerID{},
		seen: map[string]int{},
	}
	for id := metadata.BrokerID(1); id <= brokers; id++ {
		w.register(id, true)
	}
	if err := w.apply(metadata.CreateTopic{
		ID: uuid.UUID{1}, Name: "t", Partitions: [][]metadata.BrokerID{{1, 2, 3}, {2, 3}, {3}},
		Configs: map[string]string{"min.insync.replicas": "2"},
	}); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *model) view() View {
	return View{Image: w.im, Self: 1, Defaults: config.Topics{NumPartitions: 1}}
}

func (w *model) topic() *metadata.Topic {
	t, _ := w.im.Topic("t")
	return t
}

func incarnation(id metadata.BrokerID, incarnationNo byte) uuid.UUID {
	return uuid.UUID{byte(id), incarnationNo}
}

func (w *model) apply(c metadata.Command) error {
	w.index++
	before := w.topic()
	if before != nil {
		w.note(before)
	}
	im, _, err := w.im.Apply(w.index, c)
	w.im = im
	if err == nil && before != nil {
		w.lost(before, c)
	}
	w.check(c)
	return err
}

// note records the members of the ISR and ELR, as long as all of them have every committed record.
func (w *model) note(t *metadata.Topic) {
	for i := range t.Partitions {
		n, p := int32(i), &t.Partitions[i]
		all := append(slices.Clone(p.ISR), p.ELR...)
		if !slices.ContainsFunc(all, func(id metadata.BrokerID) bool { return w.has[replica{n, id}] < w.hw[n] }) {
			w.known[n] = all
		}
	}
}

// lost lowers the high watermark to what a new leader has, and checks that no other choice would
// have saved more.
func (w *model) lost(before *metadata.Topic, c metadata.Command) {
	for i := range w.topic().Partitions {
		n, p, old := int32(i), &w.topic().Partitions[i], &before.Partitions[i]
		has := w.has[replica{n, p.Leader}]
		if p.Leader == metadata.NoBroker || p.LeaderEpoch == old.LeaderEpoch || has >= w.hw[n] || w.off[p.Leader] {
			continue
		}
		for _, id := range w.known[n] {
			if more := w.has[replica{n, id}]; more > has && slices.Contains(p.Replicas, id) && !unclean(c) {
				w.t.Fatalf("after %+v broker %d leads partition %d with %d of %d, and %d had %d: %+v", c, p.Leader, i, has, w.hw[n], id, more, p)
			}
		}
		w.seen["lost"]++
		w.hw[n] = has
	}
}

func unclean(c metadata.Command) bool {
	a, ok := c.(metadata.AlterPartitions)
	return ok && slices.ContainsFunc(a.Changes, func(ch metadata.PartitionChange) bool { return ch.Kind == metadata.ElectionUnclean })
}

// register restarts a broker. Unless verified is set, its logs lose everything.
func (w *model) register(id metadata.BrokerID, verified bool) {
	old := incarnation(id, w.incarnationNo[id])
	w.incarnationNo[id]++
	c := metadata.RegisterBroker{
		Broker:            metadata.Broker{ID: id, Incarnation: incarnation(id, w.incarnationNo[id])},
		KnownIncarnations: []uuid.UUID{old, incarnation(id, w.incarnationNo[id])}, Completeness: metadata.LogCompletenessFull,
	}
	if !verified {
		c.Completeness = metadata.LogCompletenessUnknown
	}
	if err := w.apply(c); err != nil {
		w.t.Fatalf("register: %v", err)
	}
}

// lose drops the unsynced records from a broker's logs.
func (w *model) lose(id metadata.BrokerID) {
	w.note(w.topic())
	for i := range int32(partitions) {
		r := replica{i, id}
		w.has[r] = rapid.IntRange(0, w.has[r]).Draw(w.t, "left")
	}
}

// check verifies that every member of the ISR and ELR has all records below the high watermark.
func (w *model) check(c metadata.Command) {
	t := w.topic()
	if t == nil {
		return
	}
	for i := range t.Partitions {
		n, p := int32(i), &t.Partitions[i]
		if len(p.ISR)+len(p.ELR) == 0 {
			w.t.Fatalf("after %+v nobody may lead partition %d: %+v", c, i, p)
		}
		if p.Leader != metadata.NoBroker && (!slices.Contains(p.ISR, p.Leader) || p.Unverified) {
			w.t.Fatalf("after %+v the leader of partition %d is not in the ISR, or has no proof: %+v", c, i, p)
		}
		if p.Unverified || len(w.off) > 0 {
			continue
		}
		for _, id := range append(slices.Clone(p.ISR), p.ELR...) {
			if w.has[replica{n, id}] < w.hw[n] {
				w.t.Fatalf("after %+v broker %d is to have everything of partition %d up to %d, but has %d: %+v", c, id, i, w.hw[n], w.has[replica{n, id}], p)
			}
		}
	}
}

// produce advances the high watermarks, and gives all ISR members the records below them.
func (w *model) produce() {
	for i := range w.topic().Partitions {
		n, p := int32(i), &w.topic().Partitions[i]
		bar := int32(MinISR(w.view(), "t", p))
		if p.Leader == metadata.NoBroker || len(p.ISR) < int(bar) || len(p.ELR) > 0 {
			continue
		}
		w.hw[n]++
		for _, id := range p.ISR {
			w.has[replica{n, id}] = w.hw[n]
		}
		w.seen["produced"]++
	}
}

// isr proposes an ISR as a leader would: any of its live followers, after they have caught up.
func (w *model) isr(n int32, v View) {
	p := &w.topic().Partitions[n]
	if p.Leader == metadata.NoBroker {
		return
	}
	c := ISRChange{TopicID: uuid.UUID{1}, Partition: n, LeaderEpoch: p.LeaderEpoch, PartitionEpoch: p.PartitionEpoch}
	for _, id := range p.Replicas {
		if id == p.Leader || rapid.Bool().Draw(w.t, "in") {
			c.ISR = append(c.ISR, v.member(id))
			w.has[replica{n, id}] = max(w.has[replica{n, id}], w.hw[n])
		}
	}
	cmd, err := v.ChangeISR(v.member(p.Leader), c)
	if err == nil && w.apply(cmd) == nil {
		w.seen["isr"]++
	}
}

func (w *model) step() {
	v := w.view()
	id := metadata.BrokerID(rapid.IntRange(1, brokers).Draw(w.t, "broker"))
	n := int32(rapid.IntRange(0, partitions-1).Draw(w.t, "partition"))
	switch rapid.SampledFrom([]string{
		"produce", "produce", "isr", "isr", "fence", "return", "return", "lose", "repair", "repair", "drain", "reassign", "cancel", "prefer",
		"bar", "late", "resign", "elect", "recover", "power", "lose",
	}).Draw(w.t, "step") {
	case "produce":
		w.produce()
	case "isr":
		w.isr(n, v)
	case "fence":
		if c, ok := v.FenceBroker(id); ok {
			w.propose(c)
		}
	case "return":
		w.register(id, true)
	case "lose":
		w.lose(id)
		w.register(id, false)
	case "power": // all lose power together, and some never had what others have
		for _, id := range rapid.Permutation([]metadata.BrokerID{1, 2, 3, 4}).Draw(w.t, "order") {
			if c, ok := w.view().FenceBroker(id); ok && rapid.Bool().Draw(w.t, "noticed") {
				_ = w.apply(c)
			}
		}
		for id := metadata.BrokerID(1); id <= brokers; id++ {
			w.lose(id)
		}
		w.off = map[metadata.BrokerID]bool{1: true, 2: true, 3: true, 4: true}
		for _, id := range rapid.Permutation([]metadata.BrokerID{1, 2, 3, 4}).Draw(w.t, "back") {
			delete(w.off, id)
			w.register(id, false)
		}
		for i := range int32(partitions) {
			w.recover(i, w.view())
		}
	case "repair":
		for _, c := range v.RepairTopic(w.topic()) {
			w.propose(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{c}})
		}
	case "drain":
		if c, _, err := v.DrainBroker(id, rapid.Bool().Draw(w.t, "on")); err == nil {
			w.propose(c)
		}
	case "reassign":
		target := rapid.SliceOfNDistinct(rapid.Map(rapid.IntRange(1, brokers), func(n int) metadata.BrokerID { return metadata.BrokerID(n) }), 1,
			3, rapid.ID).Draw(w.t, "target")
		w.change(v.Reassign(Reassignment{TopicPartition: TopicPartition{"t", n}, Replicas: target}))
	case "cancel":
		w.change(v.Reassign(Reassignment{TopicPartition: TopicPartition{"t", n}}))
	case "prefer":
		for _, c := range v.ElectPreferredLeaders(2, func(metadata.BrokerID) bool { return true }) {
			w.change(c, nil)
		}
	case "bar":
		bar := fmt.Sprint(rapid.IntRange(1, 3).Draw(w.t, "bar"))
		_ = w.apply(metadata.SetConfigs{
			Resource: metadata.Resource{Type: metadata.ResourceTopic, Name: "t"}, Set: map[string]string{"min.insync.replicas": bar},
		})
	case "late":
		if len(w.late) > 0 {
			c := w.late[0]
			w.late = w.late[1:]
			_ = w.apply(c)
		}
	case "resign":
		if c, ok := v.ResignReplica(id, TopicPartition{"t", n}); ok {
			w.change(c, nil)
		}
	case "elect":
		c, err := v.ElectLeader(TopicPartition{"t", n}, rapid.Bool().Draw(w.t, "unclean"))
		w.change(c, err)
	case "recover":
		w.recover(n, v)
	}
}

func (w *model) recover(n int32, v View) {
	p := &w.topic().Partitions[n]
	if !v.NeedsRecoveryElection(w.topic(), p) {
		return
	}
	var ends []LogEnd
	for _, id := range p.Replicas {
		ends = append(ends, LogEnd{Replica: v.member(id), Epoch: p.LeaderEpoch, End: int64(w.has[replica{n, id}])})
	}
	if c, ok := v.HoldRecoveryElection(w.topic(), n, ends, 0); ok {
		changes := []metadata.PartitionChange{c.PartitionChange}
		if w.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: changes}) == nil {
			w.seen["recovered"]++
		}
	}
}

func (w *model) change(c metadata.PartitionChange, err error) {
	if err == nil {
		w.propose(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{c}})
	}
}

// propose applies a command immediately, or delays it until after later commands.
func (w *model) propose(c metadata.Command) {
	if rapid.IntRange(0, 3).Draw(w.t, "late") == 0 {
		w.late = append(w.late, c)
		return
	}
	before := w.im.Index()
	if err := w.apply(c); err != nil {
		w.t.Fatalf("decided on the newest image (%d), and refused: %v\n%+v\n%+v", before, err, c, w.topic())
	}
	w.seen[fmt.Sprintf("%T", c)]++
}

// heal brings all brokers back and runs the controller until it has nothing left to do. Every
// partition must then have a leader, and the minimum ISR if there are enough brokers.
func (w *model) heal() {
	for id := metadata.BrokerID(1); id <= brokers; id++ {
		w.register(id, true)
	}
	w.late = nil
	for range 10 {
		for i := range w.topic().Partitions {
			w.recover(int32(i), w.view())
			for _, c := range w.view().RepairTopic(w.topic()) {
				if err := w.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{c}}); err != nil {
					w.t.Fatalf("repair refused: %v", err)
				}
			}
		}
	}
	for i := range w.topic().Partitions {
		p := &w.topic().Partitions[i]
		if p.Leader == metadata.NoBroker && !w.needsOperator(int32(i), p) {
			w.t.Fatalf("all brokers are there, and nobody leads partition %d: %+v", i, p)
		}
	}
}

// needsOperator reports whether the last known replicas came back empty while another has records.
func (w *model) needsOperator(n int32, p *metadata.Partition) bool {
	hasRecords := func(id metadata.BrokerID) bool { return w.has[replica{n, id}] > 0 }
	return p.Unverified && !slices.ContainsFunc(p.LastKnown, hasRecords) && slices.ContainsFunc(p.Replicas, hasRecords)
}

// TestISRAndELRHaveAllCommittedRecords injects all kinds of broker failures while the controller
// makes decisions, some on stale images. It checks that every member of the ISR and ELR has all
// committed records, that the two are never both empty, and that every partition ends up with a
// leader.
func TestISRAndELRHaveAllCommittedRecords(t *testing.T) {
	seen := map[string]int{}
	rapid.Check(t, func(t *rapid.T) {
		w := newModel(t)
		for range rapid.IntRange(10, 80).Draw(t, "steps") {
			w.step()
		}
		w.heal()
		for k, n := range w.seen {
			seen[k] += n
		}
	})
	for _, k := range []string{"produced", "isr", "recovered", "metadata.FenceBroker", "metadata.DrainBroker", "metadata.AlterPartitions"} {
		if seen[k] == 0 {
			t.Errorf("%s never happened: %v", k, seen)
		}
	}
}
