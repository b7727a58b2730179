package rest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol/batch"
)

func TestAMisspeltValueIsNoTombstone(t *testing.T) {
	q := requestV2{format: formatJSON, partition: -1}
	if r, err := q.record([]byte(`{"key":"k","vaule":1}`), nil); err == nil {
		t.Errorf("it is written with the value %q", r.Value)
	}
	if r, err := q.record([]byte(`{"key":"k","value":{"vaule":1}}`), nil); err != nil || r.Value == nil {
		t.Errorf("the fields of a value are the user's: %v", err)
	}
}

func TestRecordsOfAStreamShareBatchesButNotTheirFailures(t *testing.T) {
	withRig(t, func(r *rig) {
		// post sends a record for each letter. The broker refuses x, and does not answer for y.
		post := func(letters string) (batches, codes string) {
			r.produce = func(b batch.Batch) (int16, bool) {
				reader, values := batch.NewReader(0), ""
				defer reader.Close()
				for r.must(reader.Reset(b)); reader.Next(); {
					values += string(reader.Record().Value)
				}
				lost := strings.Contains(values, "y")
				if !lost || !strings.HasSuffix(batches, values+" ") { // its retries are the same batch
					batches += values + " "
				}
				if strings.Contains(values, "x") {
					return kerr.InvalidRecord.Code, !lost
				}
				return 0, !lost
			}
			body := ""
			for _, letter := range letters {
				body += fmt.Sprintf(`{"value":{"type":"STRING","data":"%c"}} `, letter)
			}
			body = strings.ReplaceAll(body, `"?"`, "7")
			text, _ := r.expect("POST /v3/clusters/"+uuid.UUID{}.String()+"/topics/t/records", body, 200, "")
			for line := range strings.Lines(text) {
				var e proxyError
				r.must(json.Unmarshal([]byte(line), &e))
				codes += fmt.Sprint(e.Code, " ")
			}
			return batches, codes
		}
		many := strings.Repeat("a", maxGroup)
		for _, c := range [][3]string{
			{"abc", "abc ", "200 200 200 "},
			{"ab?cd", "ab cd ", "200 200 400 200 200 "},
			{"axb", "axb a x b ", "200 422 200 "},
			{"ayb", "ayb ", "504 504 504 "}, // alone, a and b might be written twice
			{many + "b", many + " b ", strings.Repeat("200 ", maxGroup+1)},
		} {
			if batches, codes := post(c[0]); batches != c[1] || codes != c[2] {
				t.Errorf("%s: the batches are %s, and the answers %s", c[0], batches, codes)
			}
		}
	})
}
