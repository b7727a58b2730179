package manual

import (
	"flag"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

var cdcDownloads = flag.String("cdc", "", "the directory with the jars that scripts/cdc.sh downloads")

// A programSite has the cluster of docs/cluster.md, without its object store and webhook. Java
// programs run on the administrator's machine.
type programSite struct{ *site }

func newProgramSite(t *testing.T) *programSite {
	if *cdcDownloads == "" {
		t.Skip("slow: `bash .ci/long cdc` runs it")
	}
	s := &programSite{newSite(t, siteOptions{})}
	configure, err := filepath.Abs("../../../packaging/linux/karst-configure")
	s.check(err)
	s.prepareJava()
	s.sh(fmt.Sprintf(`JAVA_TOOL_OPTIONS+=' -Xmx512m'; install '%s' /usr/local/bin; touch cluster.properties
		kctl cluster setup k1=zone-a k2=zone-b k3=zone-c
		for k in $(cat certs/hosts); do
			tar -C certs/$k -c . | ssh $k sudo karst-configure; ssh $k systemctl start --no-block karst
		done
		export KCTL_PROFILE=production; kctl cluster health --wait --brokers 3`, configure))
	return s
}

// await repeats a script until it succeeds.
func (s *programSite) await(script string) {
	s.t.Helper()
	testkit.Poll(s.t, 2*time.Second, 5*time.Minute, func() error {
		printedText, err := s.try(script)
		return testkit.ErrorUnless(err == nil, "%s\n%v\n%s", script, err, printedText)
	})
}

var aclCommand = regexp.MustCompile("kctl acl create [^`\n]*")

// recipe returns the shell blocks with a program's ACLs in docs/security.md.
func (s *programSite) recipe(program string) []string {
	s.t.Helper()
	_, text, found := strings.Cut(s.section("security.md", "ACLs for stream processors and connectors"), "\n### "+program+"\n")
	if !found {
		s.t.Fatalf("security.md has no ACLs for %s", program)
	}
	text, _, _ = strings.Cut(text, "\n### ")
	return shellBlocks(text)
}

func shellBlocks(text string) (blocks []string) {
	for _, m := range shellBlock.FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, m[2])
	}
	return blocks
}

// suggestedGrants returns the commands that `kctl doctor` prints for denied requests.
func (s *programSite) suggestedGrants() []string {
	s.t.Helper()
	printedText, err := s.try("kctl doctor --only requests-denied -o wide")
	if err != nil {
		s.t.Fatalf("kctl doctor: %v\n%s", err, printedText)
	}
	return aclCommand.FindAllString(printedText, -1)
}

// requireNothingDenied also detects a missing permission that a program tolerates.
func (s *programSite) requireNothingDenied() {
	s.t.Helper()
	if grants := s.suggestedGrants(); len(grants) > 0 {
		s.t.Errorf("requests were denied:\n%s", strings.Join(grants, "\n"))
	}
}
