package gossip

import (
	"bytes"
	"net"
	"strings"
	"testing"
)

func TestKeysCanBeRotatedWithoutRestart(t *testing.T) {
	old, renewed := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
	with := func(id int32, keys ...[]byte) *running {
		return start(t, Options{BindAddr: "127.0.0.1:0", Meta: MemberMeta{Broker: id}, Keys: keys})
	}
	g := with(1, old)
	admits := func(other *running) bool {
		n, _ := other.Join(t.Context(), []string{g.Addr()})
		return n == 1
	}
	if g.SetKeys([][]byte{renewed, {3}}) == nil || !admits(with(2, old)) {
		t.Error("a key of one byte is taken, or has changed the others")
	}
	if err := g.SetKeys([][]byte{old, renewed}); err != nil || !admits(with(3, renewed, old)) {
		t.Errorf("the added key is refused: %v", err)
	}
	if err := g.SetKeys([][]byte{renewed}); err != nil || !admits(with(4, renewed)) {
		t.Errorf("the new key alone is refused: %v", err)
	}
	if admits(with(5, old, renewed)) {
		t.Error("the dropped key is accepted")
	}
}

func TestEachJoinAddressThatFailsHasAReason(t *testing.T) {
	key := func(b byte) [][]byte { return [][]byte{bytes.Repeat([]byte{b}, 32)} }
	with := func(o Options) *running {
		o.BindAddr = "127.0.0.1:0"
		return start(t, o)
	}
	g := with(Options{Keys: key(1)})
	const differs = "gossip key or --cluster-name differs"
	for addr, want := range map[string]string{
		with(Options{Keys: key(1)}).Addr():                 "",
		with(Options{Keys: key(2)}).Addr():                 differs,
		with(Options{}).Addr():                             differs,
		with(Options{Keys: key(1), Label: "other"}).Addr(): differs,
		net.JoinHostPort("127.0.0.1", "0"):                 "connection refused",
	} {
		_, _ = g.Join(t.Context(), []string{addr}) // JoinFailures has the outcome
		got := strings.Join(g.JoinFailures([]string{addr}), "")
		if want == "" && got != "" || want != "" && (!strings.HasPrefix(got, addr) || !strings.Contains(got, want)) {
			t.Errorf("%s: %q, want %q", addr, got, want)
		}
	}
}
