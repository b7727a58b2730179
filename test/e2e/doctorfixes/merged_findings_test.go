package doctorfixes

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

func TestOneCommandFixesAllMergedFindings(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	follow := func(id string, topics int, command ...string) {
		t.Helper()
		var fix []string
		row := regexp.MustCompile(fmt.Sprintf(`%s +%d topics: .*?  (kctl .*)`, id, topics))
		testkit.AwaitCostly(t, func() error {
			out, printed, _ := s.Kctl(command...)
			fix = row.FindStringSubmatch(out + printed)
			return testkit.ErrorUnless(fix != nil, "no fold of %s:\n%s%s", id, out, printed)
		})
		if out, _, _ := s.Kctl("doctor", "-o", "jsonl"); strings.Count(out, `"`+id+`"`) != topics {
			t.Errorf("JSON does not list each:\n%s", out)
		}
		s.MustShell(fix[1])
		s.AwaitNoFinding(id)
	}
	for _, stem := range []string{"-a", "-" + strings.Repeat("b", 240)} { // the long ones are looked up
		s.kctl(fmt.Sprintf("topic create -p 1 -r 1 -c min.insync.replicas=1 -- %s1 %[1]s2 %[1]s3 %[1]s4 %[1]s5", stem))
		out, printed, _ := s.Kctl("cluster", "health", "--wait")
		if out != "HEALTHY\n" || !regexp.MustCompile(`need attention: .*\n$`).MatchString(printed) {
			t.Errorf("%s%s", out, printed)
		}
		follow("single-replica", 5, "doctor")
		follow("low-min-isr", 5, "cluster", "health")
	}
}
