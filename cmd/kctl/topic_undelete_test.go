package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

var retainsDeleted = karsttest.Setting("karst.delete.grace", "1d")

func TestUndeleteAfterAProducerHasRecreatedTheTopic(t *testing.T) {
	testkit.SlowParallel(t)
	s := startFakeClockCluster(t, 1, retainsDeleted, karsttest.Topic("orders", 2))
	s.fill("orders", "v", 3, 3)
	s.commit("billing", "orders", 1, 1)
	s.expect("topic delete orders --dry-run", 0, "`kctl topic undelete` can restore the records for 24h")
	s.expect("topic delete orders --yes", 0)
	s.expect("topic list --deleted", 0, `orders +\S+ +2 `)
	original := strings.TrimSpace(s.expect("topic list --deleted -o go={{.id}}", 0))

	s.expect("topic create orders -p 1", 0)
	newHarness(t, s.addr).fill("orders", "new", 1)
	s.expect("topic undelete orders", exit.Conflict, "--as")
	s.expect("topic delete orders --yes", 0)
	s.expect("topic undelete orders", exit.Conflict, "2 deleted topics have the name orders", "specify the id")
	s.expect("topic undelete --dry-run "+original, 0, "planned")
	s.expect("topic describe orders", exit.NotFound)
	s.expect("topic undelete "+original, 0, `orders +2 +1 .* billing +done`)
	s.expect("group list -o go={{.lag}}", 0, "^4\n$")

	// The name of an existing topic does not select the deleted topics of the same name.
	s.expect("topic delete orders --purge --yes", 0, "an earlier topic named orders", `orders +purge`)
	s.expect("topic list --deleted -o go={{.partitions}}", 0, "^1\n$")
	s.expect("topic delete orders --purge --yes", 0)
	s.expect("topic undelete orders", exit.NotFound, "there is no deleted topic orders")
}

func TestKarsttestDoesNotRetainDeletedTopics(t *testing.T) {
	s := startFakeClockCluster(t, 1, karsttest.Topic("orders", 1))
	s.fill("orders", "v", 1)
	s.expect("topic delete orders --dry-run", 0, "!undelete")
	s.expect("topic delete orders --yes", 0)
	s.expect("topic list --deleted -o name", 0, "^$")
}

func TestDeletedTopicsAreAuthorizedByTheirNames(t *testing.T) {
	a := startAudited(t)
	a.expect("config set broker default karst.delete.grace=1d", 0)
	a.expect("topic create team.in salaries visible", 0)
	for _, topic := range []string{"team.in", "salaries", "visible"} {
		a.fill(topic, "v", 1)
		a.commit("hidden", topic, 1)
	}
	a.expect("topic delete team.in salaries visible --yes", 0)
	id := func(topic string) string {
		return strings.TrimSpace(a.expect("topic list --deleted -o go={{.id}} "+topic, 0))
	}
	team := a.user("team", "--op all --topic team.*", "--op describe --topic visible")

	team.expect("topic list --deleted -o name", 0, "^team.in\nvisible\n$")
	team.expect("topic undelete salaries --as team.stolen", exit.NotFound)
	team.expect("topic undelete --as team.stolen "+id("salaries"), exit.NotFound, "!salaries")
	team.expect("topic undelete visible --as team.stolen", exit.Denied, "Read")
	team.expect("topic undelete team.in --as elsewhere", exit.Denied, "Create")
	team.expect("topic delete visible --purge --yes", exit.Denied, "Delete")
	team.expect("topic undelete team.in -o json", 0, `"status": "done"`, "!hidden")
	a.expect("topic list --deleted -o name", 0, "^salaries\nvisible\n$")
}

func TestConsoleRestoresADeletedTopic(t *testing.T) {
	testkit.SlowParallel(t)
	b := karsttest.Start(t, withConsole(retainsDeleted, karsttest.Topic("orders", 2))...)
	s := newConsoleHarness(t, b.Bootstrap()[0], b.Broker().HTTPAddr())
	s.fill("orders", "v", 3, 3)
	s.expect("topic delete orders --yes", 0)
	_, list := s.read(s.browser.Get(s.url + "/topics/deleted"))
	links := captures(`href="(/topics/deleted\?topic=[^"]+)">orders<`, list)
	if len(links) != 1 {
		t.Fatalf("the list has no link to the topic: %s", list)
	}
	if status, page := s.submit(links[0], "Restore topic", "as=again"); status != http.StatusOK {
		t.Fatalf("status %d: %s", status, page)
	}
	s.expect("consume again -s start --exit", 0, `^(v.*\n){6}$`)
}
