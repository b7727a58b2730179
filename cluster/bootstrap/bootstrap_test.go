package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/gossip"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
)

func id(n byte) uuid.UUID { return uuid.UUID{0: n, 15: 9} }

// simNetwork is a simulated network of brokers that start, crash and call each other. Its mutex
// guards all fields, including those of the hosts.
type simNetwork struct {
	sync.Mutex
	t      *testing.T
	random *rand.Rand
	hosts  []*host
	loss   float64              // the share of messages that are lost
	begun  map[uuid.UUID]string // clusters whose first entry was written, and by whom
}

// host is a broker's disk and its current process.
type host struct {
	simNetwork  *simNetwork
	n           int
	fs          *vfs.Mem
	joinOptions JoinOptions
	seeds       []string
	run         *process // nil: down
	errs        []error
	member      *DiscoveryResult
}

type process struct {
	host         *host
	bootstrapper *Bootstrapper
	stop         context.CancelFunc
	done         chan struct{}
}

func newSimNetwork(t *testing.T, seed uint64, n int, joinOptions func(int) JoinOptions) *simNetwork {
	w := &simNetwork{t: t, random: rand.New(rand.NewPCG(seed, 1)), begun: map[uuid.UUID]string{}}
	for i := range n {
		h := &host{simNetwork: w, n: i, fs: vfs.NewMem(seed), joinOptions: joinOptions(i)}
		h.joinOptions.Addr = fmt.Sprint("host", i)
		h.seeds = []string{"seed"}
		w.hosts = append(w.hosts, h)
	}
	return w
}

// start runs FindCluster until the host crashes or belongs to a cluster. A member then does what a
// node would.
func (h *host) start() {
	h.simNetwork.t.Helper()
	l := &process{host: h, done: make(chan struct{})}
	f, err := New(Options{FS: h.fs, Dir: "/data", Join: h.joinOptions, Seeds: h.seeds, Gossip: l, Peers: peers{l}})
	if err != nil {
		h.simNetwork.t.Fatalf("host %d: %v", h.n, err)
	}
	l.bootstrapper = f
	var ctx context.Context
	ctx, l.stop = context.WithCancel(context.Background())
	h.simNetwork.Lock()
	h.run = l
	h.simNetwork.Unlock()
	go func() {
		defer close(l.done)
		out, err := f.FindCluster(ctx)
		h.simNetwork.Lock()
		defer h.simNetwork.Unlock()
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			h.errs = append(h.errs, err)
			return
		}
		if out.Bootstrap != nil {
			h.simNetwork.begun[out.ClusterID] = h.joinOptions.Addr
		}
		h.member = &out
	}()
}

func (h *host) crash() {
	if h.run == nil {
		return
	}
	l := h.run
	h.simNetwork.Lock()
	h.run = nil
	h.simNetwork.Unlock()
	l.stop()
	<-l.done
	h.simNetwork.Lock()
	h.member = nil
	h.simNetwork.Unlock()
	h.fs.LoseUnsyncedData()
}

// Members implements Gossip. Every running broker sees all others.
func (l *process) Members() []gossip.Member {
	l.host.simNetwork.Lock()
	defer l.host.simNetwork.Unlock()
	var out []gossip.Member
	for _, h := range l.host.simNetwork.hosts {
		if h.run == nil || h == l.host {
			continue
		}
		r := h.run.bootstrapper.Membership()
		m := gossip.Member{
			Name:   h.joinOptions.Addr,
			Broker: int32(h.joinOptions.Node), Directory: r.Directory, ClusterAddr: h.joinOptions.Addr,
			Expect: h.joinOptions.Expect, ClusterID: r.ClusterID,
		}
		if h.member != nil {
			m.ClusterID, m.Broker = h.member.ClusterID, int32(h.member.Node)
		}
		out = append(out, m)
	}
	return out
}

// Join implements Gossip.
func (l *process) Join(context.Context, []string) (int, error) { return 1, nil }

// at returns the process at an address, or nil. The result is used after the mutex is released.
func (w *simNetwork) at(addr string) *process {
	w.Lock()
	defer w.Unlock()
	i := slices.IndexFunc(w.hosts, func(h *host) bool { return h.joinOptions.Addr == addr })
	if i < 0 || w.hosts[i].run == nil {
		return nil
	}
	return w.hosts[i].run
}

// lose decides randomly whether a message is lost.
func (w *simNetwork) lose() bool {
	w.Lock()
	defer w.Unlock()
	return w.random.Float64() < w.loss
}

// intN returns a random number below n.
func (w *simNetwork) intN(n int) int {
	w.Lock()
	defer w.Unlock()
	return w.random.IntN(n)
}

var errLost = errors.New("lost")

// RequestPromise implements PeerCaller. The request or the response may be lost.
func (l *process) RequestPromise(_ context.Context, addr string, p FormationPromise) (string, error) {
	w := l.host.simNetwork
	time.Sleep(time.Millisecond)
	other := w.at(addr)
	if other == nil || w.lose() {
		return "", errLost
	}
	p.Members = slices.Clone(p.Members)
	err := other.bootstrapper.HandlePromiseRequest(p)
	if w.lose() {
		return "", errLost
	}
	return other.host.joinOptions.Rack, err
}

// join handles a join request. A member that has metadata accepts every broker.
func (p *process) join(addr string, q JoinRequest) (JoinResponse, error) {
	w := p.host.simNetwork
	time.Sleep(time.Millisecond)
	other := w.at(addr)
	if other == nil || w.lose() {
		return JoinResponse{}, errLost
	}
	a := other.bootstrapper.BaseJoinResponse()
	w.Lock()
	m := other.host.member
	ready := m != nil && w.begun[m.ClusterID] != ""
	w.Unlock()
	if !ready {
		return a, nil
	}
	if q.Node == metadata.NoBroker {
		q.Node = metadata.BrokerID(100 + p.host.n)
	}
	a.Node, a.Wait = q.Node, ""
	return a, nil
}

// peers adapts a process to PeerCaller, whose Join differs from that of Gossip.
type peers struct{ *process }

// Join implements PeerCaller.
func (p peers) Join(_ context.Context, addr string, q JoinRequest) (JoinResponse, error) {
	return p.join(addr, q)
}

// Brokers start in any order, crash and lose messages while they form a cluster. There are more
// brokers than --bootstrap-expect requires.
func TestExactlyOneClusterFormsInAnyStartOrder(t *testing.T) {
	seeds := 150
	if testing.Short() {
		seeds = 30
	}
	for seed := range uint64(seeds) {
		synctest.Test(t, func(t *testing.T) { race(t, seed) })
	}
}

func race(t *testing.T, seed uint64) {
	expect := []int32{2, 3, 5}[seed%3]
	extra := int(seed / 3 % 2)
	w := newSimNetwork(t, seed, int(expect)+extra, func(i int) JoinOptions {
		joinOptions := JoinOptions{Node: metadata.NoBroker, Expect: expect}
		if seed%5 == 0 && i < int(expect) {
			joinOptions.Node = metadata.BrokerID(10 + i)
		}
		return joinOptions
	})
	w.loss = 0.3
	// Phase 1: any fault may occur.
	for range 60 {
		h := w.hosts[w.intN(len(w.hosts))]
		switch {
		case h.run == nil:
			h.start()
		case w.intN(10) < 3:
			h.crash()
		}
		time.Sleep(time.Duration(w.intN(120)) * time.Millisecond)
	}
	// Phase 2: all brokers are up, and no more messages are lost.
	w.Lock()
	w.loss = 0
	w.Unlock()
	for _, h := range w.hosts {
		if h.run == nil {
			h.start()
		}
	}
	time.Sleep(10 * time.Minute)
	w.Lock()
	if len(w.begun) != 1 {
		t.Errorf("seed %d: %d clusters were begun: %v", seed, len(w.begun), w.begun)
	}
	nodes := map[metadata.BrokerID]int{}
	for _, h := range w.hosts {
		if h.member == nil || w.begun[h.member.ClusterID] == "" {
			t.Errorf("seed %d: host %d belongs to no cluster: %v %+v", seed, h.n, h.errs, h.run.bootstrapper.Membership())
			continue
		}
		if other, taken := nodes[h.member.Node]; taken {
			t.Errorf("seed %d: hosts %d and %d are both broker %d", seed, other, h.n, h.member.Node)
		}
		nodes[h.member.Node] = h.n
	}
	w.Unlock()
	for _, h := range w.hosts {
		h.crash()
	}
}

func TestNextStep(t *testing.T) {
	me := Membership{Directory: id(5), Node: metadata.NoBroker}
	other := func(dir byte, m gossip.MemberMeta) gossip.Member {
		m.Directory = id(dir)
		if m.ClusterAddr == "" {
			m.ClusterAddr = fmt.Sprint("host", dir)
		}
		return gossip.Member{Name: fmt.Sprint(dir), MemberMeta: m}
	}
	none := metadata.NoBroker
	for _, c := range []struct {
		name        string
		membership  Membership
		joinOptions JoinOptions
		seen        []gossip.Member
		dialled     bool
		want        stepKind
		reason      string // a substring of the reason
	}{
		{"bootstrap alone", me, JoinOptions{Node: none, Bootstrap: true}, nil, true, stepBootstrapAlone, ""},
		{"bootstrap before the seeds were asked", me, JoinOptions{Node: none, Bootstrap: true}, nil, false, stepWait, ""},
		{
			"bootstrap beside a cluster", me,
			JoinOptions{Node: none, Bootstrap: true},
			[]gossip.Member{other(1, gossip.MemberMeta{ClusterID: id(9)})},
			true, stepFail, "omit --bootstrap",
		},
		{"join, nobody there", me, JoinOptions{Node: none}, nil, true, stepWait, "cannot join a cluster"},
		{
			"join, only others that join", me,
			JoinOptions{Node: none},
			[]gossip.Member{other(1, gossip.MemberMeta{Broker: -1})},
			true, stepWait, "",
		},
		{"join a cluster", me, JoinOptions{Node: none}, []gossip.Member{other(1, gossip.MemberMeta{ClusterID: id(9)})}, true, stepJoin, ""},
		{
			"expecting, a cluster is there", me,
			JoinOptions{Node: none, Expect: 3},
			[]gossip.Member{other(1, gossip.MemberMeta{ClusterID: id(9)})},
			true, stepJoin, "",
		},
		{
			"too few", me,
			JoinOptions{Node: none, Expect: 3},
			[]gossip.Member{other(9, gossip.MemberMeta{Broker: -1, Expect: 3})},
			true, stepWait, "2 of the 3",
		},
		{
			"an earlier life of the same broker", me,
			JoinOptions{Node: none, Expect: 3},
			[]gossip.Member{
				other(9, gossip.MemberMeta{Broker: -1, Expect: 3}), other(9, gossip.MemberMeta{Broker: -1, Expect: 3}),
				other(5, gossip.MemberMeta{Broker: -1, Expect: 3}),
			},
			true, stepWait, "2 of the 3",
		},
		{
			"lowest directory", me,
			JoinOptions{Node: none, Expect: 2},
			[]gossip.Member{other(9, gossip.MemberMeta{Broker: -1, Expect: 2})},
			true, stepInitiate, "",
		},
		{
			"not the lowest", me,
			JoinOptions{Node: none, Expect: 2},
			[]gossip.Member{other(1, gossip.MemberMeta{Broker: -1, Expect: 2})},
			true, stepWait, "host1 is forming",
		},
		{
			"an id wins over the directory", me,
			JoinOptions{Node: 7, Expect: 2},
			[]gossip.Member{other(1, gossip.MemberMeta{Broker: -1, Expect: 2})},
			true, stepInitiate, "",
		},
		{
			"same id twice", me,
			JoinOptions{Node: 7, Expect: 2},
			[]gossip.Member{other(1, gossip.MemberMeta{Broker: 7, Expect: 2})},
			true, stepFail, "--id 7",
		},
		{
			"other size", me,
			JoinOptions{Node: none, Expect: 2},
			[]gossip.Member{other(1, gossip.MemberMeta{Broker: -1, Expect: 3})},
			true, stepFail, "must be the same",
		},
		{
			"promised",
			Membership{Directory: id(5), Promise: &FormationPromise{
				ClusterID: id(8), Initiator: id(1), Members: []FoundingBroker{{Directory: id(1), Addr: "host1"}},
			}},
			JoinOptions{Expect: 3},
			nil, true,
			stepPollInitiator, "--forget-promise",
		},
		{
			"asked before",
			Membership{Directory: id(5), Promise: &FormationPromise{ClusterID: id(8), Initiator: id(5)}},
			JoinOptions{Expect: 3},
			nil, true, stepInitiate, "",
		},
		{
			"asked before, another cluster is there",
			Membership{Directory: id(5), Promise: &FormationPromise{ClusterID: id(8), Initiator: id(5)}},
			JoinOptions{Expect: 3},
			[]gossip.Member{other(1, gossip.MemberMeta{ClusterID: id(9)})},
			true, stepJoin, "",
		},
	} {
		got := nextStep(c.membership, c.joinOptions, c.seen, c.dialled)
		if got.kind != c.want || !strings.Contains(got.reason, c.reason) {
			t.Errorf("%s: %d %q, want %d %q", c.name, got.kind, got.reason, c.want, c.reason)
		}
	}
}

func TestBrokersWithoutIDAreAssignedOne(t *testing.T) {
	got := assignBrokerIDs([]FoundingBroker{
		{Directory: id(1), Node: 2},
		{Directory: id(2), Node: -1},
		{Directory: id(3), Node: -1},
	})
	want := []FoundingBroker{{Directory: id(2), Node: 1}, {Directory: id(1), Node: 2}, {Directory: id(3), Node: 3}}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestBrokerPromisesOnlyOneCluster(t *testing.T) {
	f, err := New(Options{FS: vfs.NewMem(1), Dir: "/d", Join: JoinOptions{Node: -1, Expect: 2, Addr: "me"}})
	if err != nil {
		t.Fatal(err)
	}
	mine := f.Membership().Directory
	p := FormationPromise{ClusterID: id(1), Members: []FoundingBroker{{Directory: id(7), Node: 1}, {Directory: mine, Node: 2}}}
	if err := f.HandlePromiseRequest(p); err != nil {
		t.Fatal(err)
	}
	if err := f.HandlePromiseRequest(p); err != nil {
		t.Errorf("the same again: %v", err)
	}
	q := p
	q.ClusterID = id(2)
	var rejected *RejectedError
	var promised *AlreadyPromisedError
	if err := f.HandlePromiseRequest(q); !errors.As(err, &promised) {
		t.Errorf("another cluster: %v", err)
	}
	q = FormationPromise{ClusterID: id(2), Members: []FoundingBroker{{Directory: id(7), Node: 1}, {Directory: id(8), Node: 2}}}
	if err := f.HandlePromiseRequest(q); !errors.As(err, &rejected) {
		t.Errorf("for other data: %v", err)
	}
}

func TestPromiseSurvivesEveryCrash(t *testing.T) {
	for seed := range uint64(50) {
		mem := vfs.NewMem(seed)
		f, err := New(Options{FS: mem, Dir: "/d", Join: JoinOptions{Node: -1, Expect: 1}})
		if err != nil {
			t.Fatal(err)
		}
		mine := f.Membership().Directory
		if err := f.HandlePromiseRequest(FormationPromise{ClusterID: id(1), Members: []FoundingBroker{{Directory: mine, Node: 4}}}); err != nil {
			t.Fatal(err)
		}
		mem.LoseUnsyncedData()
		r, found, err := LoadMembership(mem, "/d")
		if err != nil || !found || r.Promise == nil || r.Promise.ClusterID != id(1) || r.Node != 4 || r.Directory != mine {
			t.Fatalf("after a crash: %+v, %v, %v", r, found, err)
		}
	}
}

func TestDataDirectoryOfAnotherBrokerIsRejected(t *testing.T) {
	mem := vfs.NewMem(1)
	f, err := New(Options{FS: mem, Dir: "/d", Join: JoinOptions{Node: 4}})
	if err != nil {
		t.Fatal(err)
	}
	if err := f.RecordJoined(id(1), 4); err != nil {
		t.Fatal(err)
	}
	if _, err := New(Options{FS: mem, Dir: "/d", Join: JoinOptions{Node: 5}}); err == nil || !strings.Contains(err.Error(), "belongs to broker 4") {
		t.Errorf("another id: %v", err)
	}
	if err := f.RecordJoined(id(2), 4); err == nil {
		t.Error("another cluster is taken")
	}
}

func FuzzDecodeMembership(f *testing.F) {
	full := Membership{
		Directory: id(1), ClusterID: id(2), Node: 3, HasSeenLog: true,
		Promise: &FormationPromise{ClusterID: id(2), Initiator: id(1), Members: []FoundingBroker{{Directory: id(1), Node: 3, Addr: "a:1"}}},
	}
	b, err := full.encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add([]byte("{}"))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeMembership(b)
		if err != nil {
			return
		}
		again, err := r.encode()
		if err != nil {
			t.Fatal(err)
		}
		if back, err := decodeMembership(again); err != nil || cmp.Diff(r, back) != "" {
			t.Errorf("%v %s", err, cmp.Diff(r, back))
		}
	})
}

func TestInitialVotersAreChosenByRack(t *testing.T) {
	for name, c := range map[string]struct {
		racks  string // one character for each broker from 1 on; a dash: no rack
		onlyID int    // if set, no other broker is given its id
		want   string
	}{
		"three zones":              {"aaabbbccc", 0, "[1 2 4 5 7]"},
		"only three outlive one":   {"aaabc", 0, "[1 4 5]"},
		"a broker without a rack":  {"aaabbbcc-", 0, "[1 2 3 4 5]"},
		"the highest id initiates": {"----", 4, "[1 2 4]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newSimNetwork(t, 1, len(c.racks), func(i int) JoinOptions {
				o := JoinOptions{Node: metadata.NoBroker, Expect: int32(len(c.racks))}
				o.Rack = strings.Trim(c.racks[i:i+1], "-")
				if c.onlyID == 0 || c.onlyID == i+1 {
					o.Node = metadata.BrokerID(i + 1)
				}
				return o
			})
			for range 2 { // the second time, the initiator has only its file
				for _, h := range w.hosts {
					h.start()
				}
				var voters []metadata.BrokerID
				for _, h := range w.hosts {
					<-h.run.done
					voters = append(voters, h.member.Voters...)
				}
				slices.Sort(voters)
				if fmt.Sprint(voters) != c.want {
					t.Errorf("%s: the voters are %v, want %s", name, voters, c.want)
				}
				for _, h := range w.hosts {
					h.crash()
				}
			}
		})
	}
}
