package proto

import (
	"bytes"
	"strings"
	"testing"
)

func TestTimestampFieldsAcceptAllTimeFormats(t *testing.T) {
	s := mustParse(t, `syntax = "proto3"; import "google/protobuf/timestamp.proto";
		message Visit {
			google.protobuf.Timestamp seen_at = 1; repeated google.protobuf.Timestamp all = 2;
			map<string, google.protobuf.Timestamp> by = 3; Visit next = 4; string note = 5;
		}`)
	const form = `{"seen_at":T,"all":[T],"by":{"a":T},"next":{"seenAt":T},"note":"2024-03-05 14:07"}`
	want, wantErr := s.Encode([]byte(strings.ReplaceAll(form, "T", `"2024-03-05T13:07:09.123Z"`)), "")
	got, err := s.Encode([]byte(strings.ReplaceAll(form, "T", `"2024-03-05 14:07:09.123+01"`)), "")
	if wantErr != nil || err != nil || !bytes.Equal(got.Bytes, want.Bytes) {
		t.Errorf("%x, %v; want %x, %v", got.Bytes, err, want.Bytes, wantErr)
	}
}
