package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/karsttest"
)

// The user and group of a service.
const serviceUID, serviceGID = 4711, 4712

func assertNoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eachFile calls visit with dir and everything in it.
func eachFile(t *testing.T, dir string, visit func(path string, stat *syscall.Stat_t)) {
	t.Helper()
	assertNoError(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			visit(path, info.Sys().(*syscall.Stat_t))
		}
		return err
	}))
}

// stoppedBroker creates a data directory whose only log is corrupt.
func stoppedBroker(t *testing.T, dir string) {
	b := karsttest.Start(t, karsttest.OnDisk(dir), karsttest.Topic("t", 1))
	must(t, "one\ntwo\nthree\n", "produce", "t", "-b", b.Bootstrap()[0])
	b.Stop()
	path := filepath.Join(dir, "log", "t-0", "00000000000000000000.log")
	log, err := os.ReadFile(path)
	assertNoError(t, err)
	log[len(log)-2] ^= 1
	assertNoError(t, os.WriteFile(path, log, 0o600))
}

func TestOfflineCommandsRunAsRootPreserveFileOwner(t *testing.T) {
	testkit.NeedsRoot(t)
	promised := func(t *testing.T, dir string) {
		id := uuid.UUID{1}
		promise := &bootstrap.FormationPromise{ClusterID: id, Initiator: id, Members: []bootstrap.FoundingBroker{{Directory: id}}}
		assertNoError(t, bootstrap.SaveMembership(vfs.OS(), dir, bootstrap.Membership{Directory: id, Promise: promise}))
	}
	configured := func(t *testing.T, dir string) {
		assertNoError(t, os.WriteFile(dir+"/config", []byte("karst.data="+dir+"/data\nlog.dirs="+dir+"/disk/log"), 0o600))
	}
	certified := func(t *testing.T, dir string) { must(t, "", "cluster", "certs", "k1", "--dir", dir) }
	empty := func(*testing.T, string) {}
	for line, prepare := range map[string]func(*testing.T, string){
		"storage repair --yes --data DIR":                         stoppedBroker,
		"storage repair --yes DIR/log/t-0":                        stoppedBroker,
		"storage import --data DIR/new/data KAFKA":                empty,
		"cluster recover --yes --data DIR":                        stoppedBroker,
		"cluster recover --yes --data DIR --forget-cluster":       stoppedBroker,
		"cluster recover --yes --data DIR --forget-promise":       promised,
		"cluster certs k1 k2 --dir DIR":                           certified,
		"cluster rotate gossip-key add --force --dir DIR":         certified,
		"user create admin --admin --generate --data DIR":         empty,
		"kafka-storage format -c DIR/config -t CLUSTER -S SCRAM ": configured,
	} {
		t.Run(strings.ReplaceAll(line, "/", " "), func(t *testing.T) {
			dir := t.TempDir()
			prepare(t, dir)
			eachFile(t, dir, func(path string, _ *syscall.Stat_t) { assertNoError(t, os.Chown(path, serviceUID, serviceGID)) })
			if strings.Contains(line, "KAFKA") {
				logs, _ := filepath.Glob(kafkaLogDir(t) + "/plain-0") // the pattern is valid
				line = strings.ReplaceAll(line, "KAFKA", filepath.Dir(logs[0]))
			}
			must(t, "", strings.Fields(strings.NewReplacer("DIR", dir, "CLUSTER", uuid.UUID{1}.String(),
				"SCRAM", "SCRAM-SHA-256=[name=admin,password=secret]").Replace(line))...)
			eachFile(t, dir, func(path string, stat *syscall.Stat_t) {
				if stat.Uid != serviceUID || stat.Gid != serviceGID {
					t.Errorf("%s belongs to %d:%d", path, stat.Uid, stat.Gid)
				}
			})
		})
	}
}
