package process

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

// Two replicas have different records at the same offset and leader epoch, as after writes to a
// cluster whose metadata was rolled back. No client writes after the recovery.
func TestFollowerWithDifferentRecordsInTheSameEpochIsRebuilt(t *testing.T) {
	s := newDegradedReplica(t, "3,1")
	s.CreateOnBrokers("same", "3,1", "min.insync.replicas=1")
	s.Write("t", "precious")
	s.leaveAlone(1)
	s.Broker(2).Kill()
	s.Broker(3).Kill()
	s.Broker(3).ReplayJournal()
	rewriteLastRecord(t, filepath.Join(s.partitionDir(), "00000000000000000000.log"), "precious", "replaced")
	s.MustKctl("cluster", "recover", "--data", s.Broker(3).Data, "--yes")
	for i, b := range s.Brokers[:2] {
		s.MustShell(fmt.Sprintf("cd '%s' && rm -r raft cluster.json", b.Data))
		b.SetFlags("--id", strconv.Itoa(i+1), "--join", s.Broker(3).Gossip)
	}
	s.Start()
	s.AwaitHealth()
	s.Broker(3).Stop()
	s.RequireValues("t", "a b replaced")
	logs := filepath.Join(s.Broker(1).Data, "log")
	e2ekit.RequireText(t, s.MustShell(fmt.Sprintf("kctl log dump '%s'/t-0.*-stray --records", logs)), "precious")
	e2ekit.RequireText(t, s.MustShell(fmt.Sprintf("ls '%s'/t-0.*-stray && cat '%[1]s'/karst.losses", logs)),
		"karst.keep", `"from":2,"to":3`)
	if strays, _ := filepath.Glob(filepath.Join(logs, "*-stray")); len(strays) != 1 {
		t.Error("set aside:", strays)
	}
}

// rewriteLastRecord replaces a value in a segment's last batch, and keeps its checksum valid.
func rewriteLastRecord(t *testing.T, segment, from, to string) {
	content, err := os.ReadFile(segment)
	e2ekit.NoError(t, err)
	content = bytes.Replace(content, []byte(from), []byte(to), 1)
	var last batch.Batch
	for b, rest, err := batch.SplitFirst(content); err == nil; b, rest, err = batch.SplitFirst(rest) {
		last = b
	}
	const crcAt = 17
	binary.BigEndian.PutUint32(last[crcAt:], crc32.Checksum(last[crcAt+4:], crc32.MakeTable(crc32.Castagnoli)))
	e2ekit.NoError(t, os.WriteFile(segment, content, 0o644))
}
