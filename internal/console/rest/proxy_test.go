package rest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/util/textfile"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
)

var postV3 = "POST /v3/clusters/" + uuid.UUID{}.String() + "/topics/t/records"

const (
	postV2 = "POST /topics/t"
	jsonV2 = "Content-Type: application/vnd.kafka.json.v2+json"
)

// A record of the REST Proxy with an unknown field is rejected, and never written as a tombstone.
func TestMisspeltValueFieldIsNotWrittenAsATombstone(t *testing.T) {
	q := requestV2{c: &call{}, format: formatJSON, partition: -1}
	p := textfile.NewJSONParser([]byte(`{"key":"k","vaule":1} {"key":"k","value":{"vaule":1}}`))
	defer p.Close()
	if r, err := q.record(p, nil); err == nil {
		t.Errorf("it is written with the value %q", r.Value)
	}
	if r, err := q.record(p, nil); err != nil || r.Value == nil {
		t.Errorf("the fields of a value are the user's: %v", err)
	}
}

func TestRecordsOfAStreamShareBatchesButNotTheirFailures(t *testing.T) {
	withFixture(t, func(r *fixture) {
		// post sends one record for each character. The broker rejects x, and does not respond to
		// y.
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
			status := 200
			if strings.Contains(letters, "y") {
				status = 503
			}
			text, _ := r.expect(postV3, body, status, "")
			for line := range strings.Lines(text) {
				var e proxyError
				r.must(json.Unmarshal([]byte(line), &e))
				codes += fmt.Sprint(e.Code, " ")
			}
			return batches, codes
		}
		many := strings.Repeat("a", maxRecordsPerWrite)
		for _, c := range [][3]string{
			{"abc", "abc ", "200 200 200 "},
			{"ab?cd", "ab cd ", "200 200 400 200 200 "},
			{"axb", "axb ax a x b ", "200 422 200 "},
			{"ayb", "ayb ", "504 504 504 "}, // sent separately, a and b might be written twice
			{many + "b", many + " b ", strings.Repeat("200 ", maxRecordsPerWrite+1)},
		} {
			if batches, codes := post(c[0]); batches != c[1] || codes != c[2] {
				t.Errorf("%s: the batches are %s, and the answers %s", c[0], batches, codes)
			}
		}
	})
}

func (r *fixture) postTexts(status int, words string, values ...string) {
	r.t.Helper()
	body := `{"records":[{"value":"` + strings.Join(values, `"},{"value":"`) + `"}]}`
	r.expect(postV2, body, status, words, "Content-Type: application/vnd.kafka.text.v2+json")
}

// A rejected record of the REST Proxy fails no other record, and a temporary error is reported as
// retriable.
func TestV2FailsOnlyBadRecordsAndMarksRetriableErrors(t *testing.T) {
	withFixture(t, func(r *fixture) {
		wantLog, large := r.captureProduced(), strings.Repeat("x", 2<<20)
		r.postTexts(200, `50002,"error":"MESSAGE_TOO_LARGE`, "a", large, "b", "bad", "c", "d", "bad", large, "e")
		r.postTexts(200, `50003,"error":"NOT_ENOUGH_REPLICAS`, "f", large, "later")
		r.postTexts(413, `{"error_code":50002,"message":`, large)
		r.postTexts(422, `"offsets":[{"partition":null`, "bad")
		r.postTexts(503, `{"error_code":50003,"message":`, large, "later")
		wantLog("=a", "=b", "=c", "=d", "=e", "=f")
	})
}

func TestPossiblyWrittenRecordIsNotResentInAnotherBatch(t *testing.T) {
	withFixture(t, func(r *fixture) {
		attempts := 0
		r.produce = func(batch.Batch) (int16, bool) {
			attempts++
			return kerr.InvalidRecord.Code, attempts > 1
		}
		r.postTexts(503, "may still be written", "a", "b")
		if attempts != 2 {
			t.Errorf("%d batches were sent", attempts)
		}
	})
}

func TestConfluentJSONSettingDeterminesKeyEncoding(t *testing.T) {
	const sent = `["caf\u00e9\/",1.50]`
	for setting, key := range map[string]string{"false": sent, "true": `["café/",1.5]`} {
		withFixture(t, func(r *fixture) {
			r.layers.ClusterDefault = map[string]string{"karst.json.confluent": setting}
			wantLog, data := r.captureProduced(), `{"type":"JSON","data":`+sent+`}`
			r.expect(postV2, `{"records":[{"key":`+sent+`,"value":`+sent+`}]}`, 200, "", jsonV2)
			r.expect(postV3, `{"key":`+data+`,"value":`+data+`}`, 200, "")
			wantLog(key+"="+sent, key+"="+sent)
		})
	}
}

func TestIneffectiveFieldsAreRejectedExceptOnUpgradedClusters(t *testing.T) {
	for _, c := range []struct {
		call, body string
		status     int
		words      string
	}{
		{postV2, `{"records":[{}],"value_shema_id":1}`, 400, "unknown field"},
		{postV2, `{"records":[{}],"records":[{}]}`, 400, "duplicate field"},
		{postV2, `{"records":[{}],"key_schema_id":1}`, 400, "requires the avro, jsonschema or protobuf format"},
		{postV2, `{"records":[{}],"value_schema_id":1,"value_schema":"{}"}`, 400, "not both"},
		{postV2, `{"records":[{"headers":null}],"value_schema_id":null,"key_schema":null}`, 200, `"offset":0`},
		{postV2, `{"records":[{"headers":[{"key":"h","vaule":"dg=="}]}]}`, 422, "got [key vaule]"},
		{postV2 + "/partitions/0", `{"records":[{"partition":1}]}`, 404, "partition 1 does not exist"},
		{postV3, `{"headers":[{"key":"h","name":"i"}]}`, 200, "got [key name]"},
		{postV3, `{"value":{"type":"JSON","schema_id":1,"data":1}}`, 200, "does not accept a schema"},
		{postV3, `{"value":{"schema_version":1,"schema_id":1}}`, 200, "only one of"},
		{postV3, `{"value":{"schema_id":0}}`, 200, "must be at least 1"},
		{postV3, `{"key":{"schema_version":0}}`, 200, "must be at least 1"},
		{postV3, `{"value":{"subject":"s","subject_name_strategy":"TOPIC_NAME"}}`, 200, "not both"},
	} {
		withFixture(t, func(r *fixture) { r.expect(c.call, c.body, 200, `"offset":0`, jsonV2) })
		withFixture(t, func(r *fixture) {
			r.layers.ClusterDefault = map[string]string{"karst.json.confluent": "true"}
			r.expect(c.call, c.body, c.status, c.words, jsonV2)
		})
	}
}

// Records are added while the body is parsed, so what follows them must still take effect.
func TestFieldsAfterTheRecordsStillTakeEffect(t *testing.T) {
	withFixture(t, func(r *fixture) {
		wantLog := r.captureProduced()
		r.expect(postV2, `{"records":[{"value":1}]} x`, 400, "after top-level value", jsonV2)
		r.expect(postV2, `{"records":[{"vaule":1},{"value":}]}`, 400, "invalid character '}'", jsonV2)
		r.expect(postV2, `{"records":[{"value":1}],"key_schema":"`+"\xff"+`"}`, 400, "not UTF-8", jsonV2)
		wantLog()
		r.expect(postV2, `{"records":[{"value":1},{"vaule":2}],"records":[{"value":[ 3 ]}]}`, 200, "", jsonV2)
		wantLog("=[3]")
		const good = `{"value":{"data":[ 4 ],"type":"JSON"}}`
		const latin1 = `{"value":{"type":"STRING","data":"` + "\xff" + `"}}`
		r.expect(postV3, good+latin1+good+good[:len(good)-1], 200, "not UTF-8")
		wantLog("=[4]", "=[4]")
	})
}
