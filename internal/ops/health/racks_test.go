package health

import (
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// zones creates one broker per character, which is the broker's rack, or x for none. Upper case
// marks a voter.
func zones(racks string) fault {
	return func(s *Snapshot) {
		node := s.Nodes[1]
		s.Brokers, s.Servers, s.Nodes = nil, nil, map[int32]kctlmsg.Node{}
		for i, letter := range racks {
			node.ID = int32(i + 1)
			rack := strings.Trim(string(unicode.ToLower(letter)), "x")
			s.Brokers = append(s.Brokers, kctlmsg.Broker{ID: node.ID, State: "alive", Rack: rack})
			s.Servers = append(s.Servers, kctlmsg.RaftServer{Broker: node.ID, Voter: unicode.IsUpper(letter)})
			s.Nodes[node.ID] = node
		}
	}
}

func minISR(n int) fault { return func(s *Snapshot) { s.Topics[0].MinISR = n } }

// The default checks of `kctl doctor` report what makes an expanded cluster less safe than a new
// one, and following their advice resolves the finding.
func TestReplicationAndRackRisksAfterAddingBrokers(t *testing.T) {
	on := func(ids ...int32) fault { return placed(1, ids, ids) }
	adding := func(id int32) fault { return func(s *Snapshot) { s.Topics[0].Partitions[0].Adding = []int32{id} } }
	fenced3 := func(s *Snapshot) { s.Brokers[2].State = "fenced" }
	impaired3 := func(s *Snapshot) {
		n := s.Nodes[s.Controller]
		n.Impairments = &kctlmsg.Impairments{Brokers: []kctlmsg.ImpairedBroker{{ID: 3, Cause: "slow-disk"}}}
		s.Nodes[s.Controller] = n
	}
	checks := slices.DeleteFunc(Checks(), func(c Check) bool {
		return !strings.Contains("voters-missing two-replicas low-min-isr rack-shared rack-holds-quorum", c.ID)
	})
	for name, c := range map[string]struct {
		causes []fault
		want   string // for each finding its id and a part of its fix
	}{
		"a laptop":                {[]fault{zones("A"), on(1), minISR(1)}, ""},
		"no racks":                {[]fault{zones("XXXx")}, ""},
		"one rack":                {[]fault{zones("AAA")}, "rack-holds-quorum at least three racks"},
		"two racks":               {[]fault{zones("AABb")}, "rack-holds-quorum at least three racks"},
		"three voters on purpose": {[]fault{zones("ABCaaaa")}, ""},
		"one of them restarts":    {[]fault{zones("ABCaaaa"), fenced3}, ""},
		"five are possible":       {[]fault{zones("ABCab")}, "voters-missing wait"},
		"a swap is due":           {[]fault{zones("ABcA")}, "rack-holds-quorum wait,voters-missing wait"},
		"the third rack is away":  {[]fault{zones("ABcA"), fenced3}, "rack-holds-quorum about broker 3"},
		"it is impaired":          {[]fault{zones("ABcA"), impaired3}, "rack-holds-quorum about broker 3"},
		"replicas in one rack":    {[]fault{zones("AaaBC")}, "rack-shared rebalance"},
		"a broker has no rack":    {[]fault{zones("AAaBCX")}, "rack-shared rebalance"},
		"their move runs":         {[]fault{zones("AaBC"), on(1, 2, 3, 4), adding(4)}, "rack-shared rebalance"},
		"their target is away":    {[]fault{zones("ABCa"), on(1, 2, 4), fenced3}, "rack-shared about broker 3"},
		"three of five in a rack": {[]fault{zones("ABCAaB"), on(1, 2, 3, 4, 5)}, "rack-shared rebalance"},
		"two of four are enough":  {[]fault{zones("ABCa"), on(1, 2, 3, 4)}, ""},
		"two of four are too few": {[]fault{zones("ABCa"), on(1, 2, 3, 4), minISR(3)}, "rack-shared replicas=2"},
		"two replicas":            {[]fault{on(1, 2), minISR(1)}, "two-replicas -r 3"},
		"the third is copied":     {[]fault{minISR(1), adding(3)}, ""},
	} {
		s := healthySnapshot()
		for _, cause := range c.causes {
			cause(s)
		}
		found, want := RunChecks(s, checks), strings.FieldsFunc(c.want, func(r rune) bool { return r == ',' })
		if !slices.EqualFunc(found, want, func(f Finding, want string) bool {
			id, text, _ := strings.Cut(want, " ")
			return f.ID == id && strings.Contains(f.Fix, text) && f.unhealthy == (id == "voters-missing")
		}) {
			t.Errorf("%s: %+v, want %q", name, found, want)
		}
	}
}
