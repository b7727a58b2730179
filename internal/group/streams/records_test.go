package streams

import (
	"bytes"
	"encoding/hex"
	"os"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
)

// kafkaRecords returns what Apache Kafka 4.4 wrote while it ran test/interop/clients/StreamsCheck.java and then deleted the group.
func kafkaRecords(t testing.TB) (records []*group.MembershipRecord) {
	text, err := os.ReadFile("testdata/kafka-4.4.hex")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var fields [2][]byte // a tombstone has no value
		for i, field := range strings.Fields(line) {
			if fields[i], err = hex.DecodeString(field); err != nil {
				t.Fatal(err)
			}
		}
		r, err := group.DecodeRecord(fields[0], fields[1])
		if err != nil || !bytes.Equal(group.AppendKey(nil, r), fields[0]) {
			t.Fatalf("key %x: %v", fields[0], err)
		}
		records = append(records, r.(*group.MembershipRecord))
	}
	return records
}

func TestRecordEncodingMatchesKafka(t *testing.T) {
	seen := map[int16]bool{}
	for _, r := range kafkaRecords(t) {
		if r.Tombstone() || r.Type == typeTargetEpoch { // package membership writes that one
			continue
		}
		var got []byte
		reader, m := codec.NewValueReader(r.Value), &member{}
		seen[r.Type] = true
		switch r.Type {
		case typeGroup:
			got = encodeGroup(decodeGroup(reader))
		case typeTopology:
			got = decodeTopology(reader).encode()
		case typeMember:
			decodeMember(m, reader)
			got = encodeMember(m)
		case typeTarget:
			decodeTarget(m, reader)
			got = encodeTarget(m)
		case typeCurrent:
			decodeCurrentAssignment(m, reader)
			got = encodeCurrentAssignment(m)
		}
		if reader.Err != nil || !bytes.Equal(got, r.Value) {
			t.Errorf("type %d: %v\n got %x\nwant %x", r.Type, reader.Err, got, r.Value)
		}
	}
	if len(seen) != 5 {
		t.Errorf("types checked: %v", seen)
	}
}

// importedFixture holds Kafka's group as it was before the first member left.
func importedFixture(t testing.TB, records []*group.MembershipRecord) *fixture {
	r := newFixture(t)
	r.settings.Standbys = 1
	for _, record := range records {
		if record.Tombstone() {
			break
		}
		r.log = append(r.log, record)
		if record.Type == typeTopology {
			for _, name := range decodeTopology(codec.NewValueReader(record.Value)).Topics() {
				r.topics[name] = 2
			}
		}
	}
	r.failover()
	return r
}

func TestGroupImportedFromKafkaKeepsItsTasks(t *testing.T) {
	r := importedFixture(t, kafkaRecords(t))
	d := r.describe()
	if d.State != group.Stable || d.Epoch != 4 || len(d.Members) != 2 || *d.Members[1].Endpoint != (Endpoint{"instance2", 8080}) {
		t.Fatalf("%+v", d)
	}
	r.expect(nextHeartbeat(d.Members[0].MemberID, 4, nil), "5 active 0_0 1_0 2_0 standby 0_1 1_1 2_1")
	r.expect(nextHeartbeat(d.Members[1].MemberID, 4, nil), "5 active 0_1 1_1 2_1 standby 0_0 1_0 2_0")
}

// FuzzLoad replaces one record of a running group. Its members must still get responses.
func FuzzLoad(f *testing.F) {
	records := kafkaRecords(f)
	for i, r := range records {
		f.Add(uint8(i), r.Value)
		f.Add(uint8(i), r.Value[:len(r.Value)/2])
	}
	f.Fuzz(func(t *testing.T, i uint8, value []byte) {
		r := importedFixture(t, records)
		r.log = append(r.log, &group.MembershipRecord{Group: "app", RecordKey: records[int(i)%len(records)].RecordKey, Value: value})
		r.failover()
		for _, m := range r.describe().Members {
			if a, err := r.send(nextHeartbeat(m.MemberID, m.Epoch, nil)); a == nil && err == nil {
				t.Error("no answer")
			}
		}
	})
}
