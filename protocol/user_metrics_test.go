package protocol

import (
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
)

func TestAFullUserTableEvictsOnlyIdleUsers(t *testing.T) {
	table, now := userTable{byLabel: map[string]userTotals{}}, time.Hour
	want := func(label string, produced int64, series int) {
		t.Helper()
		if all := table.series(); all[label].produced != produced || len(all) != series {
			t.Fatalf("%s has %d bytes in %d series, want %d in %d", label, all[label].produced, len(all), produced, series)
		}
	}
	table.add("User:steady", 1, 0, 1)
	for i := range maxUsers - 1 {
		table.add(fmt.Sprint("User:", i), 1, 0, now)
	}
	want("User:steady", 1, maxUsers) // it was idle, but there was room

	table.add("User:steady", 1, 0, now)
	table.add("User:late", 5, 0, now)
	want(otherUsers, 5, maxUsers+1)

	now += idleUserTimeout - userSweepInterval
	table.add("User:steady", 1, 0, now)
	table.add("User:late", 5, 0, now)
	want(otherUsers, 10, maxUsers+1)

	table.add("User:late", 7, 0, now+userSweepInterval)
	want("User:late", 7, 3)
	want("User:steady", 3, 3)
	want(otherUsers, 10, 3)
}

func TestUserLabelsAreValidShortAndDistinct(t *testing.T) {
	long := "User:" + strings.Repeat("é", 10_000)
	seen := map[string]bool{otherUsers: true}
	for _, principal := range []string{
		"User:alice", "User:" + otherUsers, "User:\xff", "User:\xfe", `User:\xff`, long + "a", long + "b",
		"User:" + strings.Repeat("\U0010ffff", 100),
	} {
		label := userLabel(principal)
		if seen[label] || !utf8.ValidString(label) || len(label) > 1024 {
			t.Errorf("%.40q has the label %.400q", principal, label)
		}
		seen[label] = true
	}
	if !seen["User:alice"] {
		t.Error("an ordinary principal is not its own label")
	}
}

func TestUserBytesCoverOpenAndClosedConnections(t *testing.T) {
	s, addr := serve(t, ServerOptions{APIs: []API{NewProduceAPI(0, 13, func(c *Call, _ *ProduceRequest) {
		c.CountProduced(100)
		c.CountConsumed(1)
		c.ReplyProduce(&ProduceResponse{})
	})}})
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(s.UserMetrics())
	scrape := func() (all string) {
		for _, f := range certstest.Must(registry.Gather()) {
			for _, m := range f.Metric {
				all += fmt.Sprint(m.Label[0].GetValue(), "=", m.Counter.GetValue(), " ")
			}
		}
		return all
	}
	open, closed := dial(t, addr), dial(t, addr)
	if got := scrape(); got != "" {
		t.Errorf("idle connections have series: %s", got)
	}
	for _, p := range []*peer{open, closed, open} {
		p.send(request(1, produce(9, 1, "t", nil)))
		p.readResponse()
	}
	_ = closed.Close()
	testkit.Eventually(t, "the connection has ended", func() bool { return len(s.connections()) == 1 })
	const want = "User:ANONYMOUS=300 User:ANONYMOUS=3 "
	testkit.Eventually(t, want, func() bool { return scrape() == want })
	if got := scrape(); got != want {
		t.Errorf("a second scrape returns %s", got)
	}
}
