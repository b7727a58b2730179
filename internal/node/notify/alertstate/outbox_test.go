package alertstate

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
)

func TestRateLimitAndFullOutboxMergeAlertsWithoutLoss(t *testing.T) {
	for outcome, most := range map[Outcome]int{OutcomeDelivered: 36, OutcomeFailed: maxOutbox + 3, OutcomeRejected: maxOutbox + 3} {
		s := newSimCluster(t, 1)
		s.webhookResponds(outcome)
		for i := range 60 {
			s.run(10*time.Second, lasting(warning("clients-refused", fmt.Sprint(i)), time.Minute))
		}
		s.run(2 * time.Hour)
		s.webhookResponds(OutcomeDelivered)
		s.run(5 * time.Minute)
		if alerted := s.checkMessageOrder(nil); len(alerted) != 60 || len(s.shown) > most {
			t.Errorf("outcome %d: %d messages tell of %d findings", outcome, len(s.shown), len(alerted))
		}
	}
}

func TestRejectedMessageDoesNotBlockOthers(t *testing.T) {
	for word, want := range map[string][]string{
		"poison":          {"began disk", "began ", "began broker 2"},
		"clients-refused": {"began disk", "began broker 2"},
	} {
		s, poison := newSimCluster(t, 1), warning("clients-refused", "poison")
		s.respond = func(m Message) (Outcome, time.Duration) {
			if strings.Contains(m.Text, word) {
				return OutcomeRejected, 0
			}
			return OutcomeDelivered, 0
		}
		s.run(5*time.Minute, poison)
		s.run(5*time.Minute, poison, disk)
		s.run(5*time.Minute, poison, disk, down)
		s.wantShown(want...)
		if s.brokers[0].HasPendingMessage() {
			t.Errorf("a message with %q waits for ever", word)
		}
	}
}

func TestChatMarkupInNamesIsSanitized(t *testing.T) {
	const name = "```\n@channel <!here> <@U1> <users/all> &#64;all [a](https://a.test) \u202e\u2028\xff *b* `````"
	for _, n := range []int{1, 5, 60} {
		s := newSimCluster(t, 1)
		s.brokers[0].o.Cluster = name
		var found []health.Finding
		for i := range n {
			text := fmt.Sprint(i) + strings.Repeat(name, n)
			found = append(found, health.Finding{
				ID: fmt.Sprint("id", i/5), Severity: health.Warning, Subject: text, Group: text, Evidence: text, Fix: text,
			})
		}
		s.run(2*time.Minute, found...)
		s.run(time.Minute)
		for _, m := range s.shown[:2] {
			parts := strings.Split(m.Text, "```")
			if len(parts) != 3 || strings.Count(parts[0], "`") != 4 || strings.Count(parts[0], "\n") != 1 ||
				!strings.Contains(parts[1], "＠channel") || len(m.Text) >= 2000 {
				t.Errorf("the names are not within one code block, in %d bytes: %s", len(m.Text), m.Text)
			}
			for _, active := range []string{"@", "<", "&", "://", "](", "\u202e", "\u2028", "\n＠"} {
				if strings.Contains(m.Text, active) {
					t.Errorf("%q in %s", active, m.Text)
				}
			}
		}
	}
}
