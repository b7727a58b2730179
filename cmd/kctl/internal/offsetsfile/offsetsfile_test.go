package offsetsfile

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"testing"
)

var savedOffsets = map[string]string{
	"t,0,5\nt,1,7":             "",
	"t;0 ;5.0;\r\n \r\nt;1;7;": "",
	"Offsets of May\n\nOffset\tLag\tTOPIC\tPartition\n5\t1\tt\t0\n7\t1\tt\t1":         "",
	"topic,partition,offset\nt,0,5\ntopic,partition,offset\nt,1,7\nTotal,,12":         "",
	`[{"Topic":"t","partition":0,"offset":5},{"topic":"t","partition":1,"offset":7}]`: "",
	"t,O,5\nt,1,7":                  `line 1: partition: expected a whole number (digits only), found "O"`,
	"t,0,n/a\nt,1,7":                `line 1: offset`,
	"t,0,\nt,1,7":                   `the first line is "t,0,"`,
	"t,0,5\nt,1,-7":                 "line 2: expected",
	"t,4294967296,5":                "too large",
	"topic,offset\nt,5":             "no partition column",
	"topic,partition,offset,Offset": "more than one offset column",
	`{"topic":"t","offset":5}`:      "line 1: partition is missing",
}

func TestOffsetFilesAreReadInAllSupportedFormats(t *testing.T) {
	for text, wantErr := range savedOffsets {
		rows, err := parseOffsets([]byte(text), t.Logf)
		got := fmt.Sprint(err)
		for _, r := range rows {
			got += fmt.Sprintf(" %s%s@%d", r.Group, r.TopicPartition(), r.Offset)
		}
		if !strings.Contains(got+".", cmp.Or(wantErr, "<nil> t-0@5 t-1@7.")) {
			t.Errorf("%q: %s", text, got)
		}
	}
}

func FuzzOffsetsFile(f *testing.F) {
	for text := range savedOffsets {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		rows, _ := parseOffsets(text, func(string, ...any) {})
		for _, r := range rows {
			if r.Topic == "" || r.Partition < 0 || !bytes.Contains(text, fmt.Append(nil, r.Offset)) {
				t.Fatalf("%+v is not in the file", r)
			}
		}
	})
}
