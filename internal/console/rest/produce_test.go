package rest

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/protocol/batch"
)

// captureProduced makes the broker check sequences, and choose its response by a batch's values.
// The function that it returns checks the records produced since its last call, each as KEY=VALUE.
func (r *fixture) captureProduced() func(want ...string) {
	var log []string
	next := map[int16]int32{}
	r.produce = func(b batch.Batch) (int16, bool) {
		reader := batch.NewReader(0)
		defer reader.Close()
		var records []string
		for r.must(reader.Reset(b)); reader.Next(); {
			records = append(records, fmt.Sprintf("%s=%s", reader.Record().Key, reader.Record().Value))
		}
		switch {
		case len(b) > 1<<20:
			return kerr.MessageTooLarge.Code, true
		case slices.Contains(records, "=bad"):
			return kerr.InvalidRecord.Code, true
		case slices.Contains(records, "=later"):
			return kerr.NotEnoughReplicas.Code, true
		case b.Check() != nil || b.BaseSequence() != next[b.ProducerEpoch()]:
			return kerr.OutOfOrderSequenceNumber.Code, true
		}
		log, next[b.ProducerEpoch()] = append(log, records...), b.LastSequence()+1
		return 0, true
	}
	return func(want ...string) {
		r.t.Helper()
		if !slices.Equal(log, want) {
			r.t.Errorf("the log has %.80q, want %.80q", log, want)
		}
		log = nil
	}
}

const gzipped = "Content-Encoding: gzip"

func (r *fixture) zip(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write([]byte(text)) // Close reports it
	r.must(w.Close())
	return b.String()
}

func TestLogShippersWriteLinesAndArrays(t *testing.T) {
	withFixture(t, func(r *fixture) {
		const lines, array = "POST " + recordsPath + "?input=lines", "POST " + recordsPath + "?input=array"
		const event, ndjson = `{"date":1.5,"log":"x"}`, "Content-Type: application/x-ndjson"
		wantLog := r.captureProduced()
		r.expect("POST "+recordsPath, event, 400, "input=lines", ndjson)
		r.expect(lines, r.zip(event+"\n"+event+"\n"), 200, "", ndjson, gzipped)                   // as Fluent Bit sends it
		r.expect(array, r.zip("["+event+"]"), 200, "", "Content-Type: application/json", gzipped) // and Vector
		wantLog("="+event, "="+event, "="+event)
		r.expect(lines+"&key=k", "\ufeffa\r\n\n\xff", 200, "")
		wantLog("k=a", "k=", "k=\xff")
		r.expect(lines, "\xff\xfea\x00\r\x00\n\x00", 200, "")
		r.expect(array, "\xff\xfe[\x001\x00]\x00", 200, "")
		wantLog("=a", "=1")
		r.expect(array, ` [ "a", null, [1, 2] ] `, 200, "")
		wantLog(`="a"`, "=null", "=[1,2]")
		r.expect(lines, "a\n"+strings.Repeat("x", 2<<20)+"\nb", 413, "MESSAGE_TOO_LARGE")
		wantLog("=a", "=b")

		r.expect(lines, "bad\nlater", 503, "INVALID_RECORD")
		r.expect(array, "[]", 200, `{"offsets":[]}`)
		for _, body := range []string{"", "{}", "[1][2]", "[1,"} {
			r.expect(array, body, 400, "a single JSON array")
		}
		r.expect("POST "+recordsPath+"?input=", "a", 400, "lines or array")
		r.expect(lines, strings.Repeat("\n", maxRecords+1), 413, "200000 records")
		wantLog()
	})
}

func TestGzipBodiesHaveTheSameLimits(t *testing.T) {
	withFixture(t, func(r *fixture) {
		const post = "POST " + recordsPath
		wantLog, whole := r.captureProduced(), r.zip("a")
		r.expect(post, whole+r.zip("b"), 200, "", gzipped)
		r.expect(postV3, r.zip(`{"value":{"type":"STRING","data":"c"}}`), 200, `"offset"`, gzipped)
		for _, body := range []string{"", "plain text of some length", whole[:len(whole)-1], whole + "x"} {
			r.expect(post, body, 400, "not valid gzip", gzipped)
		}
		r.expect(post, strings.Repeat(r.zip(strings.Repeat("x", 1<<20)), 8)+whole, 413, "larger than 8 MiB", gzipped)
		wantLog("=ab", "=c")

		r.produce = func(b batch.Batch) (int16, bool) {
			claimed := 0
			for _, u := range r.service.o.Memory.Usage() {
				claimed += int(u.Used)
			}
			if claimed < len(b) {
				t.Errorf("%d bytes are claimed for a batch of %d", claimed, len(b))
			}
			return 0, true
		}
		r.expect(post, r.zip(strings.Repeat("x", 500_000)), 200, "", gzipped)
	})
}

func TestAStartTimeNeedsNoAtSign(t *testing.T) {
	withFixture(t, func(r *fixture) {
		r.serveEndlessLog(1)
		for _, start := range []string{"-2h", "2026-01-31T14:00+01:00"} {
			r.expect("GET "+recordsPath+"?max=1&start="+start, "", 200, "")
		}
	})
}

func TestATimeInSecondsGetsAWarning(t *testing.T) {
	withFixture(t, func(r *fixture) {
		const post, ndjson = "POST " + recordsPath, "Content-Type: application/x-ndjson"
		const v2 = "Content-Type: application/vnd.kafka.json.v2+json"
		wantLog := r.captureProduced()
		r.serveEndlessLog(1)
		for digits, warns := range map[string]bool{"1700000000": true, "1700000000000": false} {
			line := `{"value":1,"timestamp":` + digits + "}"
			read := "GET " + recordsPath + "?start=@" + digits
			for _, q := range []struct {
				call, body, header string
				inBody             bool
			}{
				{post, line, ndjson, true},
				{"POST /topics/t", `{"records":[` + line + "]}", v2, false},
				{read + "&max=1", "", "Accept: */*", true},
				{read, "", "Accept: " + eventStream, false},
			} {
				c := r.begin(q.call, len(q.body), q.header)
				go func() { _, _ = io.WriteString(c, q.body) }() // the status shows a failure
				resp := r.response(c)
				warning := resp.Header.Get("Karst-Warning")
				if resp.StatusCode != 200 || strings.Contains(warning, digits+" is in 1970") != warns {
					t.Errorf("%s %s: %s with the warning %q", q.call, q.body, resp.Status, warning)
				}
				if q.inBody {
					var decoded struct{ Warning string }
					r.must(json.NewDecoder(resp.Body).Decode(&decoded))
					if decoded.Warning != warning {
						t.Errorf("%s: the body warns of %q, and the header of %q", q.call, decoded.Warning, warning)
					}
				}
				r.must(c.Close())
			}
			wantLog("=1", "=1")
		}
	})
}

func TestLineWithoutAValueIsNotWrittenAsATombstone(t *testing.T) {
	withFixture(t, func(r *fixture) {
		const post, ndjson = "POST " + recordsPath, "Content-Type: application/x-ndjson"
		wantLog := r.captureProduced()
		r.expect(post, `{"key":"k"}`, 400, "the value is missing", ndjson)
		r.expect(post+"?key=k", "{}", 400, "the value is missing", ndjson)
		wantLog()
		r.expect(post, `{"key":"k","value":null}`, 200, "", ndjson)
		wantLog("k=")
	})
}
