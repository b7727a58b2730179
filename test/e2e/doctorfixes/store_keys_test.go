package doctorfixes

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestRotationOfALeakedEncryptionKey(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, append(storeSettings(t.TempDir()), "karst.backup=true", "karst.store.sweep.interval.ms=500")...)
	page, err := os.ReadFile("../../../docs/backup.md")
	s.must(err)
	section := regexp.MustCompile(`(?s)\n## Rotate a leaked encryption key.*?\n## `).FindString(string(page))
	blocks, dir := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1), t.TempDir()
	if len(blocks) != 6 {
		t.Fatalf("the section has %d blocks", len(blocks))
	}
	run := func(block int) {
		agreed := strings.ReplaceAll(blocks[block][1], " delete ", " delete --yes ")
		s.MustShell("set -e; cd " + humanize.ShellQuote(dir) + "\n" + agreed)
	}
	shows := func(pattern string) error {
		_, printed, _ := s.Kctl("store", "status")
		return testkit.ErrorUnless(regexp.MustCompile(pattern).MatchString(printed), "store status lacks %s:\n%s", pattern, printed)
	}
	backUp := func(word string) {
		s.write("orders", word)
		s.write("clicks", word)
		s.await("backup create", "complete")
	}
	s.kctl("topic create orders")
	s.kctl("topic create clicks -c remote.storage.enable=true")
	backUp("clear")
	s.kctl("consume orders -g billing -s start -n 1")
	key := filepath.Join(dir, "store.key")
	s.must(os.WriteFile(key, []byte(strings.Repeat("5a", 32)), 0o600))
	s.restart(1, "karst.store.key="+key)
	backUp("leaked")

	for block := range 2 {
		run(block)
		s.restart(1)
	}
	backUp("new")
	testkit.AwaitCostly(t, func() error {
		return shows(`(?s)unencrypted: \d+ objects.*needed by \d+ [^;]*; at position 2`)
	})
	s.ApplyDoctorFixWith("objects-unencrypted", func(proc.Finding) {
		run(2)
		testkit.AwaitCostly(t, func() (err error) { // the page says to repeat if the wait was too short
			run(3)
			time.Sleep(time.Second)
			run(4)
			for range 20 {
				if err = shows("needed by no objects; at position 2"); err == nil {
					break
				}
				time.Sleep(200 * time.Millisecond)
			}
			return err
		})
	})
	run(5)
	s.restart(1)
	s.await("backup verify --all --deep", "")
	for _, topic := range []string{"orders", "clicks2"} {
		s.kctl("backup restore --topic " + topic + " --as " + topic + "-back")
		s.awaitRecords(topic+"-back", "clear leaked new")
	}
}
