package manual

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/test/internal/e2ekit"
)

// TestCDCPage follows docs/cdc.md. While the table changes, it then restarts every broker, kills one,
// and makes the task fail. After each of these, the topic's final state must equal the table.
func TestCDCPage(t *testing.T) {
	s := newProgramSite(t)
	s.showJavaLog("connect")
	// PostgreSQL does not run as root, and the site's only other user is karst.
	s.sh(`ln -s "` + *cdcDownloads + `"/lib .
		export PATH=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1):$PATH PGUSER=postgres
		install -d -o karst /run/postgresql
		postgres_does() { (cd /; sudo -u karst "$@" -D /run/postgresql/data) >>postgres.log 2>&1; }
		postgres_does initdb -U postgres --auth-host=scram-sha-256 --auth-local=trust
		postgres_does pg_ctl start; createdb shop`)

	s.follow(s.section("cdc.md", "2. Prepare PostgreSQL"), func(block string) {
		if strings.Contains(block, "CREATE TABLE") {
			s.sh("postgres_does pg_ctl restart")
		}
	})
	acls := s.section("cdc.md", "3. Create a user and ACLs")
	recipes := strings.Join(slices.Concat(s.recipe("Kafka Connect"), s.recipe("Debezium")), "")
	if !slices.Equal(aclCommand.FindAllString(acls, -1), aclCommand.FindAllString(recipes, -1)) {
		t.Fatalf("the guide's ACLs differ from those in security.md:\n%s", recipes)
	}
	s.follow(acls+s.section("cdc.md", "4. Start Kafka Connect")+s.section("cdc.md", "5. Start the connector"), nil)
	reading := blockWithOutput.FindStringSubmatch(s.section("cdc.md", "6. Read the changes"))
	if got := s.sh(reading[1]); got != reading[2] {
		t.Fatalf("got\n%swant\n%s", got, reading[2])
	}
	failures := shellBlocks(s.section("cdc.md", "Detect and restart a failed task"))
	checkTasks, restartTask, showSlot := failures[0], failures[1], failures[2]
	e2ekit.RequireText(t, s.sh(showSlot), "reserved")

	s.awaitHeartbeat()
	s.requireNothingDenied()

	s.whileTableChanges(func() {
		for _, host := range []string{"k1", "k2", "k3"} {
			s.sh(on(host, "systemctl restart karst") + "; kctl cluster health --wait --brokers 3")
		}
	})
	leader := "k" + strings.TrimSpace(s.sh(`kctl partition list shop.public.orders -o json | jq '.[0].leader'`))
	s.whileTableChanges(func() { s.sh("kill -9 $(</run/" + leader + ".service)") })
	s.sh(on(leader, "systemctl start karst") + "; kctl cluster health --wait --brokers 3")
	s.sh(checkTasks)

	s.whileTableChanges(func() {
		s.sh("kctl acl delete --allow connect --op write --topic __debezium-heartbeat.shop --yes")
		s.await("curl -fsS localhost:8083/connectors/shop/status | jq -e '.tasks[0].state == \"FAILED\"'")
		if printedText, err := s.try(checkTasks); err == nil {
			t.Fatalf("the check passes with a failed task: %s", printedText)
		}
		grants := s.suggestedGrants()
		if len(grants) != 1 {
			t.Fatalf("for one missing permission, the doctor suggests %q", grants)
		}
		s.sh(grants[0] + "\n" + restartTask)
	})
	s.awaitHeartbeat()
	s.sh(checkTasks)
}

// awaitHeartbeat waits until the slot has moved past a write to another database.
func (s *programSite) awaitHeartbeat() {
	s.t.Helper()
	position := s.sh(`psql -qAt postgres -c 'CREATE TABLE other (); DROP TABLE other' -c 'SELECT pg_current_wal_lsn()'`)
	s.await(fmt.Sprintf(`psql -At shop -c "SELECT confirmed_flush_lsn >= '%s' FROM pg_replication_slots" | grep -x t`,
		strings.TrimSpace(position)))
}

// whileTableChanges runs an action between inserts, updates and deletes. It then waits until the last
// record of each key in the topic matches the table. No later change overwrites the result of an
// earlier one, so any lost change shows.
func (s *programSite) whileTableChanges(action func()) {
	s.t.Helper()
	s.sh(`rm -f stop stopped; rows() { psql -At shop -c 'SELECT count(*) FROM orders'; }
		changes() {
			for ((n = $1 + 1; ; n += 3)); do
				echo "INSERT INTO orders VALUES ($n, 'inserted'), ($n + 1, 'old'), ($n + 2, 'old');
					UPDATE orders SET item = 'updated' WHERE id = $n + 1; DELETE FROM orders WHERE id = $n + 2;"
				[ ! -e stop ] || break
				sleep 0.1
			done
		}
		(changes $(psql -At shop -c 'SELECT max(id) + 1 FROM orders') | psql -q shop -v ON_ERROR_STOP=1
			touch stopped) >changes.log 2>&1 &`)
	const progress = `before=$(rows); until [ $(rows) -gt $((before + 20)) ]; do sleep 0.2; done`
	s.sh(progress)
	action()
	s.sh(progress + "; touch stop; until [ -e stopped ]; do sleep 0.1; done")
	s.await(`kctl consume shop.public.orders -s start --exit -f '[%k,{"v":[%v]}]\n' |
		jq -nr 'reduce inputs as [$key, $value] ({}; .[$key.id | tostring] = $value.v[0].after) | .[] | values | "\(.id)|\(.item)"' |
		sort -n | diff - <(psql -At shop -c 'SELECT id, item FROM orders ORDER BY id') | head -n 20`)
	s.t.Logf("the topic matches the table's %s rows", strings.TrimSpace(s.sh("rows")))
}
