package manual

import (
	"errors"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

var icebergDownloads = flag.String("iceberg", "", "the directory with lib and venv of docs/iceberg.md")

// What the sink logs in a commit: its task reports new files in a transaction, its coordinator adds
// them to the table, and the round ends. A round without records has only the last line.
const (
	filesReported = "Sending event of type: DATA_WRITTEN"
	filesAdded    = "completed commit to table"
	roundEnded    = "table(s), valid-through"
)

// TestIcebergPage follows docs/iceberg.md against three brokers, and then kills each of them in the
// middle of a commit. That covers every role: controller, coordinator and leader.
func TestIcebergPage(t *testing.T) {
	if *icebergDownloads == "" {
		t.Skip("slow: `bash .ci/long iceberg` runs it")
	}
	s := &icebergSite{site: newSite(t, siteOptions{})}
	hosts := []string{"k1", "k2", "k3"}
	for _, host := range hosts {
		s.startService(host, "listeners="+host+":9092", "karst.bootstrap.expect=3", "karst.join=k1:7946,k2:7946,k3:7946",
			"offsets.topic.num.partitions=3")
	}
	s.prepareJava()
	s.showJavaLog("connect")
	s.sh(`ln -s "` + *icebergDownloads + `"/{lib,venv} .
		export KCTL_BOOTSTRAP_SERVER=k1:9092,k2:9092,k3:9092 AWS_EC2_METADATA_DISABLED=true
		kctl cluster health --wait --brokers 3; touch connect.log`)

	for _, heading := range []string{"2. Write records", "3. Start the sink"} {
		s.follow(s.section("iceberg.md", heading), nil)
	}
	reading := blockWithOutput.FindStringSubmatch(s.section("iceberg.md", "4. Read the table"))
	read := reading[1]
	s.rows = strings.Split(strings.TrimSpace(reading[2]), "\n")
	s.requireRows(s.sh(read))

	for _, host := range hosts {
		s.pauseInCommit()
		s.sh("kill -9 $(</run/" + host + ".service); kill -CONT $(<connect.pid)")
		s.sh(s.produce())
		s.awaitTable()
		s.sh(on(host, "systemctl start karst") + "; kctl cluster health --wait --brokers 3")
	}
	s.requireRows(s.sh(read))
}

// An icebergSite has the sink on the administrator's machine.
type icebergSite struct {
	*site
	rows []string // what the page's program must print: a line for each record written
}

// produce returns a command that writes more records, to all partitions, and expects their rows.
func (s *icebergSite) produce() string {
	first := len(s.rows) + 1
	for i := range 300 {
		s.rows = append(s.rows, fmt.Sprintf("%d item-%[1]d", first+i))
	}
	return fmt.Sprintf(`seq %d %d | sed 's/.*/& {"id":&,"item":"item-&"}/' | kctl produce orders --parse '%%k %%v\n'`,
		first, len(s.rows))
}

// pauseInCommit suspends Connect's process after the sink has begun to report files, and before it
// logs that the table has them. That window is short, so a kill alone could miss it unnoticed.
func (s *icebergSite) pauseInCommit() {
	s.t.Helper()
	testkit.Poll(s.t, time.Second, 5*time.Minute, func() error {
		s.sh("from=$(wc -c <connect.log); " + s.produce() + "\n" +
			"grep -q '" + filesReported + "' <(tail -c +$from -f connect.log 2>&1); kill -STOP $(<connect.pid)")
		if log := s.log("connect"); strings.LastIndex(log, filesReported) > strings.LastIndex(log, filesAdded) {
			return nil
		}
		s.sh("kill -CONT $(<connect.pid)")
		return errors.New("each commit had ended before the pause")
	})
}

// awaitTable waits until the table has all that the sink will write. The group's offsets commit
// with the report of the files. The round that is then under way may time out without that report,
// but the next one has it.
func (s *icebergSite) awaitTable() {
	s.t.Helper()
	s.sh("kctl group wait connect-orders")
	rounds := func() int { return strings.Count(s.log("connect"), roundEnded) }
	before := rounds()
	testkit.Poll(s.t, time.Second, 5*time.Minute, func() error {
		return testkit.ErrorUnless(rounds() >= before+2, "the sink has stopped committing")
	})
}

// requireRows fails unless the program has printed each expected row once, and nothing else.
func (s *icebergSite) requireRows(printed string) {
	s.t.Helper()
	got := strings.Split(strings.TrimSpace(printed), "\n")
	for i := range min(len(got), len(s.rows)) {
		if got[i] != s.rows[i] {
			s.t.Fatalf("row %d of %d is %q, want %q of %d", i+1, len(got), got[i], s.rows[i], len(s.rows))
		}
	}
	if len(got) != len(s.rows) {
		s.t.Fatalf("the table has %d rows for %d records", len(got), len(s.rows))
	}
	s.t.Logf("the table has each of %d records once", len(got))
}
