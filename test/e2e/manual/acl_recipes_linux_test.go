package manual

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

// TestACLRecipes runs Kafka Streams and Flink with the ACLs of docs/security.md, and those of a
// consumer and a producer. TestCDCPage does that for Kafka Connect and Debezium.
func TestACLRecipes(t *testing.T) {
	s := newProgramSite(t)
	s.addApplication("wordcount", "lines", "counts")
	s.sh(`kctl acl create --allow wordcount --role consumer --topic lines --group wordcount
		kctl acl create --allow wordcount --op write --topic counts`)
	recipe := s.recipe("Kafka Streams")
	for i, guarantee := range []string{"at_least_once", "exactly_once_v2"} {
		s.sh(recipe[i])
		// With a new state directory, the second run restores its counts from the changelog.
		s.sh(fmt.Sprintf(`printf '%%s\n' processing.guarantee=%s state.dir=%[1]s >>wordcount.properties
			echo tea rice tea | kctl produce lines`, guarantee))
		s.sh(startJava("wordcount", "streams", "WordCount"))
		s.await(counted("tea", 2*(i+1)) + " && " + repartitionTopicIsEmpty)
		s.sh(stopJava("wordcount"))
	}

	s.addApplication("flink", "events", "enriched")
	s.sh("kctl acl create --allow flink --role consumer --topic events --group enrich\n" + s.recipe("Flink")[0])
	s.sh("seq -f event-%g 100 | kctl produce events")
	s.sh(startJava("flink", "flink", "Enrich"))
	s.await(`kctl consume enriched -s start --exit --isolation read_committed | sort -V | diff - <(seq -f EVENT-%g 100)`)
	s.sh("kctl group wait enrich")
	s.requireNothingDenied()
}

// TestDoctorUnblocksKafkaStreams starts an application without any ACL, and runs only the commands
// that `kctl doctor` prints. Like a service manager, it restarts the application when that exits.
func TestDoctorUnblocksKafkaStreams(t *testing.T) {
	s := newProgramSite(t)
	s.addApplication("wordcount", "lines", "counts")
	s.sh("echo tea rice tea | kctl produce lines; echo state.dir=state >>wordcount.properties")
	var granted []string
	testkit.Poll(t, 2*time.Second, 15*time.Minute, func() error {
		for _, grant := range s.suggestedGrants() {
			if !slices.Contains(granted, grant) {
				s.sh(grant)
				granted = append(granted, grant)
			}
		}
		if _, err := s.try("kill -0 $(<wordcount.pid)"); err != nil {
			s.sh(startJava("wordcount", "streams", "WordCount"))
		}
		// Failed attempts can count a word again.
		_, err := s.try("kctl consume counts -s start --exit -f '%k\\n' | grep -x tea && " + repartitionTopicIsEmpty)
		return testkit.ErrorUnless(err == nil, "the application does not work after:\n%s", strings.Join(granted, "\n"))
	})
	s.sh("kctl group wait wordcount; echo salt salt salt | kctl produce lines")
	s.await(counted("salt", 3))
}

// repartitionTopicIsEmpty succeeds when WordCount has deleted the records that it has processed.
const repartitionTopicIsEmpty = `left=$(kctl consume wordcount-words-repartition -s start --exit) && test -z "$left"`

// counted returns a command that succeeds if WordCount has committed a count for a word.
func counted(word string, count int) string {
	return fmt.Sprintf(`kctl consume counts -s start --exit --isolation read_committed -f '%%k %%v\n' | grep -x '%s %d'`, word, count)
}

// addApplication creates a user without ACLs, its topics, and USER.properties with the manual's
// settings for Java clients.
func (s *programSite) addApplication(user, input, output string) {
	s.t.Helper()
	s.showJavaLog(user)
	java := regexp.MustCompile("(?s)```properties\n(.*?)```").FindStringSubmatch(s.section("security.md", "Client settings"))[1]
	java = strings.NewReplacer(`"app"`, `"`+user+`"`, "SECRET", "$(<"+user+".pw)").Replace(java)
	s.sh(fmt.Sprintf("kctl topic create %s %s -p 2; kctl user create %s --generate --password-file %[3]s.pw\n"+
		"cat >%[3]s.properties <<END\nbootstrap.servers=k1:9092,k2:9092,k3:9092\n%sEND", input, output, user, java))
}

// startJava returns a command that starts a program of testdata/DIR as a user from addApplication.
func startJava(user, dir, class string) string {
	return fmt.Sprintf(`java -cp "%s:%[1]s/*" %s %s.properties >>%[3]s.log 2>&1 & echo $! >%[3]s.pid`,
		*cdcDownloads+"/"+dir, class, user)
}

func stopJava(user string) string {
	return fmt.Sprintf("kill $(<%s.pid); while kill -0 $(<%[1]s.pid); do sleep 0.1; done", user)
}
