package manual

import (
	"errors"
	"net"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/internal/testkit"
)

// serveStore makes the administrator's machine also store1, with the bucket acme on port 9000.
func (s *site) serveStore() {
	server := httptest.NewUnstartedServer(s3test.Start(s.t))
	s.check(errors.Join(server.Listener.Close(), s.inNetwork(func() (err error) {
		server.Listener, err = net.Listen("tcp", "10.0.0.100:9000")
		return err
	})))
	server.Start()
	s.t.Cleanup(server.Close)
	s.sh("echo 10.0.0.100 store1 >>etc/admin/hosts; export AWS_EC2_METADATA_DISABLED=true")
}

// TestArchivePages follows docs/tiering.md and docs/backup.md on the administrator's machine. Each
// `kctl serve` gets its own terminal. The pages' hidden setup commands find the first one in
// first.pid, and the last in serve.pid.
func TestArchivePages(t *testing.T) {
	testkit.SlowParallel(t)
	blocks := regexp.MustCompile("(?s)(?:```sh|<!-- staging:)[^\n]*\n(.*?)(?:```|-->)")
	for _, page := range []string{"tiering.md", "backup.md"} {
		t.Run(page, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, siteOptions{})
			s.serveStore()
			s.sh("export KARST_OFFSETS_TOPIC_NUM_PARTITIONS=1 KARST_GROUP_INITIAL_REBALANCE_DELAY_MS=0")
			text, err := os.ReadFile("../../../docs/" + page)
			s.check(err)
			text = regexp.MustCompile(`(?s)\n## Rotate a leaked encryption key.*?\n## `).ReplaceAll(text, nil) // test/e2e/doctorfixes runs it
			for _, m := range blocks.FindAllStringSubmatch(snapshotsSection.ReplaceAllString(string(text), ""), -1) {
				if script := strings.TrimSpace(m[1]); strings.HasPrefix(script, "kctl serve") {
					s.sh(script + " >>k1.log 2>&1 &\necho $! >serve.pid; test -e first.pid || cp serve.pid first.pid")
				} else {
					s.sh(script)
				}
			}
		})
	}
}
