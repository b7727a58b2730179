package kraft

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
)

// Apache Kafka 4.4 wrote testdata. A user, an ACL, a quota, a token and the topic orders were deleted after the snapshot
// at offset 48, and orders was created again. Passwords are NAME-secret.
const segment = "00000000000000000000.log"

var snapshots = []string{
	"00000000000000000086-0000000001.checkpoint",
	"00000000000000000048-0000000001.checkpoint",
	"00000000000000000000-0000000000.checkpoint",
}

func fixture(t testing.TB, name string) []byte {
	b, err := os.ReadFile(filepath.Join("testdata", "metadata", name))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func readFiles(t *testing.T, files map[string][]byte) (*State, error) {
	mem := vfs.NewMem(1)
	for name, b := range files {
		f, err := mem.OpenFile("/"+name, os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }()
		if _, err := f.WriteAt(b, 0); err != nil {
			t.Fatal(err)
		}
	}
	return Read(mem, "/")
}

func summary(s *State) (lines []string) {
	add := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	for _, r := range s.Records {
		switch r := r.(type) {
		case metadata.SCRAMCredential:
			add("%s %s %d %v", r.User, r.Mechanism, r.Iterations, r.Matches(r.User+"-secret"))
		case metadata.ACL:
			add("%s", strings.ToLower(acl.Binding(r).String()))
		case metadata.Quota:
			add("%s: %s=%v", quota.FormatEntity(quota.EntityParts(r.Entity)), r.Key, r.Value)
		default:
			add("%v", r)
		}
	}
	for r, values := range s.Configs {
		add("%d %s %v", r.Type, r.Name, values)
	}
	slices.Sort(lines)
	return lines
}

func TestReplayFromEverySnapshotMatchesKafkaState(t *testing.T) {
	want := []string{
		"2 _schemas map[cleanup.policy:compact]",
		"2 orders map[max.message.bytes:2000000]",
		"32 billing map[consumer.session.timeout.ms:50000]",
		"4  map[min.insync.replicas:1]",
		"admin SCRAM-SHA-256 4096 true", "admin SCRAM-SHA-512 4096 true",
		"alice SCRAM-SHA-256 4096 true", "alice SCRAM-SHA-512 4096 true",
		"allow user:alice from * to write topic:prefixed:ord",
		"bob SCRAM-SHA-512 8192 true",
		"default user, client-id app: request_percentage=12.5",
		"deny user:bob from 10.0.0.0/8 to read group:literal:billing",
		"ip 10.1.2.3: connection_creation_rate=5",
		"user alice: producer_byte_rate=5e+06",
		"{ploBvfNRRm2scCaQkJnnlA User:alice User:admin [User:bob] 1798169890233 1798256290233 1798774690233}",
	}
	for i := range len(snapshots) + 1 {
		files := map[string][]byte{segment: fixture(t, segment)}
		for _, name := range snapshots[i:] {
			files[name] = fixture(t, name)
		}
		s, err := readFiles(t, files)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, summary(s)); diff != "" || s.TornBytes != 0 {
			t.Errorf("with %v: %d torn bytes, %s", snapshots[i:], s.TornBytes, diff)
		}
	}
}

func TestCorruptionIsReported(t *testing.T) {
	log := fixture(t, segment)
	flipped := bytes.Clone(log)
	flipped[len(log)-5] ^= 1
	_, withoutFirst, _ := batch.SplitFirst(log)
	for cause, files := range map[string]map[string][]byte{
		"crc":        {segment: flipped},
		"missing":    {segment: withoutFirst},
		"incomplete": {segment: log, snapshots[0]: fixture(t, snapshots[0])[:2400]},
	} {
		if _, err := readFiles(t, files); err == nil || !strings.Contains(strings.ToLower(err.Error()), cause) {
			t.Errorf("%s: %v", cause, err)
		}
	}
	if s, err := readFiles(t, map[string][]byte{segment: log[:len(log)-1]}); err != nil || s.TornBytes == 0 {
		t.Errorf("a torn tail is refused or goes unnoticed: %v", err)
	}
}

func TestOnlyCommittedTransactionsAreApplied(t *testing.T) {
	marker := func(kind byte) []byte { return []byte{1, kind, 0, 0} }
	set := func(group byte) []byte { return []byte{1, 4, 0, 32, 2, group, 2, 'k', 2, 'v', 0} }
	s := newState()
	for _, value := range [][]byte{
		marker(beginTransaction), set('a'), marker(abortTransaction),
		marker(beginTransaction), set('b'), marker(endTransaction),
		marker(beginTransaction), set('c'),
	} {
		if err := s.apply(value); err != nil {
			t.Fatal(err)
		}
	}
	if got := summary(s); !slices.Equal(got, []string{"32 b map[k:v]"}) {
		t.Error(got)
	}
}

func FuzzRecord(f *testing.F) {
	records := batch.NewReader(0)
	defer records.Close()
	for b, rest, err := batch.SplitFirst(fixture(f, segment)); err == nil; b, rest, err = batch.SplitFirst(rest) {
		for _ = records.Reset(b); records.Next(); {
			f.Add(bytes.Clone(records.Record().Value))
		}
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		s := newState()
		if s.apply(value) != nil {
			return
		}
		for _, r := range s.Records {
			entry := metadata.EncodeCommands([]metadata.Command{metadata.AlterSecurity{Put: []metadata.SecurityRecord{r}}})
			if _, err := metadata.DecodeCommands(entry); err != nil {
				t.Errorf("%v cannot be stored: %v", r, err)
			}
		}
	})
}

func FuzzRead(f *testing.F) {
	f.Add(fixture(f, snapshots[1]), fixture(f, segment))
	f.Fuzz(func(t *testing.T, snapshot, log []byte) {
		s, err := readFiles(t, map[string][]byte{snapshots[1]: snapshot, segment: log})
		if err == nil && (s.TornBytes < 0 || s.TornBytes > int64(len(log))) {
			t.Errorf("%d torn bytes of %d", s.TornBytes, len(log))
		}
	})
}
