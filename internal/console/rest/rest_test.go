package rest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/slowclient"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
)

const acceptEvents = "Accept: text/event-stream"

// A write over HTTP is reported as not written only if no attempt can have written it, and the
// broker's retries repeat the same batch.
func TestRetriesRepeatTheBatchAndFailuresBumpTheProducerEpoch(t *testing.T) {
	withFixture(t, func(r *fixture) {
		var sent []string
		script := func(respond func(attempt int) (int16, bool)) {
			sent = nil
			r.produce = func(b batch.Batch) (int16, bool) {
				sent = append(sent, fmt.Sprint(b.ProducerEpoch(), ":", b.BaseSequence()))
				return respond(len(sent))
			}
		}
		want := func(batches string) {
			t.Helper()
			if got := strings.Join(slices.Compact(sent), " "); got != batches {
				t.Errorf("sent epoch:sequence %s, want %s", got, batches)
			}
		}
		script(func(attempt int) (int16, bool) { return 0, attempt > 2 })
		r.expect("POST "+recordsPath, "lost twice", 200, "offset")
		r.expect("POST "+recordsPath, "next", 200, "offset")
		want("0:0 0:1")

		script(func(int) (int16, bool) { return kerr.NotEnoughReplicas.Code, true })
		_, took := r.expect("POST "+recordsPath, "v", 503, "NOT_ENOUGH_REPLICAS")
		if took.Round(time.Second) != 10*time.Second {
			t.Errorf("gave up after %v", took)
		}
		want("0:2")

		// Whatever follows a lost response, the first attempt may have been written.
		script(func(attempt int) (int16, bool) { return kerr.NotEnoughReplicas.Code, attempt > 1 })
		if _, took := r.expect("POST "+recordsPath, "v", 504, "may still be written"); took != writeTimeout {
			t.Errorf("gave up after %v", took)
		}
		want("1:0")
		script(func(attempt int) (int16, bool) {
			return []int16{kerr.NotLeaderForPartition.Code, kerr.TopicAuthorizationFailed.Code}[attempt-1], true
		})
		r.expect("POST "+recordsPath, "v", 504, "may still be written")
		want("2:0")

		script(func(int) (int16, bool) { return 0, true })
		r.expect("POST "+recordsPath, "v", 200, "offset")
		time.Sleep(idleTime + time.Second)
		synctest.Wait()
		if r.open != 0 || r.service.conns.timer != nil {
			t.Errorf("an idle API has %d connections, or a timer", r.open)
		}
	})
}

func TestLostRecordsAndMissingLeadersAreReported(t *testing.T) {
	withFixture(t, func(r *fixture) {
		r.serveEndlessLog(1)
		text, _ := r.expect("GET "+recordsPath, "", 200, `"offset":0`)
		var page struct{ Cursor string }
		r.must(json.Unmarshal([]byte(text), &page))
		next := "GET " + recordsPath + "?cursor=" + page.Cursor
		r.fetch = func(q kmsg.FetchRequestTopicPartition, p *kmsg.FetchResponseTopicPartition) {
			if q.LastFetchedEpoch == 0 {
				p.DivergingEpoch.Epoch, p.DivergingEpoch.EndOffset = 0, 0
			}
		}
		r.expect(next, "", 410, "was truncated at offset 0")

		fetches := 0
		r.fetch = func(_ kmsg.FetchRequestTopicPartition, p *kmsg.FetchResponseTopicPartition) {
			fetches, p.ErrorCode = fetches+1, kerr.NotLeaderForPartition.Code
		}
		r.expect(next, "", 503, "NOT_LEADER")
		if fetches > 100 {
			t.Errorf("%d fetches", fetches)
		}
		r.locked(func() {
			r.fetch = func(_ kmsg.FetchRequestTopicPartition, p *kmsg.FetchResponseTopicPartition) {
				p.RecordBatches = batch.NewGapFiller(1, 2, 0)
				p.RecordBatches[30] ^= 1
			}
		})
		r.expect(next, "", 503, "cannot be read at offset 1")
	})
}

func TestIdleStreamLongPollsAndSendsHeartbeats(t *testing.T) {
	withFixture(t, func(r *fixture) {
		fetches := 0
		r.fetch = func(kmsg.FetchRequestTopicPartition, *kmsg.FetchResponseTopicPartition) { fetches++ }
		begun := time.Now()
		lines := bufio.NewScanner(r.response(r.begin("GET "+recordsPath, 0, acceptEvents)).Body)
		for comments := 0; comments < 8 && lines.Scan(); {
			if strings.HasPrefix(lines.Text(), ":") {
				comments++
			}
		}
		r.locked(func() {
			if took := time.Since(begun); took.Round(10*time.Second) != 2*time.Minute || fetches > 6 {
				t.Errorf("8 comments and %d fetches in %v", fetches, took)
			}
		})
	})
}

func TestStalledStreamsAreCountedAndClosedAfterAMinute(t *testing.T) {
	withFixture(t, func(r *fixture) {
		r.serveEndlessLog(10_000)
		for range r.service.o.Readers {
			r.response(r.begin("GET "+recordsPath, 0, acceptEvents))
		}
		time.Sleep(slowclient.IdleTimeout - time.Second)
		r.expect("GET "+recordsPath, "", 429, "limit of 4 concurrent")
		r.expect("GET "+recordsPath, "", 200, `"offset":0`, "User: User:bob") // from the reserve
		r.expect("GET "+recordsPath, "", 200, "retry: 1000", acceptEvents, "Last-Event-ID: x")
		time.Sleep(2 * time.Second)
		r.expect("GET "+recordsPath, "", 200, `"offset":0`)
	})
}

func TestStalledStreamsAreEvictedUnderMemoryPressure(t *testing.T) {
	withFixture(t, func(r *fixture) {
		pages := r.service.o.Memory.HTTP.Pages
		r.serveEndlessLog(int(pages.Size() / 2))
		for range 3 {
			r.begin("GET "+recordsPath, 0, acceptEvents)
			synctest.Wait()
		}
		if pages.Waiting() != 1 || pages.Used() > pages.Size()*3/2 {
			t.Errorf("%d wait, and %d of %d bytes are used", pages.Waiting(), pages.Used(), pages.Size())
		}
		r.expect("POST "+recordsPath, "writes have their own pool", 200, "offset")
		if _, took := r.expect("GET "+recordsPath, "", 200, `"offset":0`); took > 3*slowclient.GracePeriod {
			t.Errorf("a page has waited %v", took)
		}
	})
}

func TestSlowUploadsAreEvictedAndSmallOnesDoNotWait(t *testing.T) {
	withFixture(t, func(r *fixture) {
		hang := func(sent int) net.Conn {
			c := r.begin("POST "+recordsPath, maxBodyBytes)
			_, err := c.Write(make([]byte, sent))
			r.must(err)
			return c
		}
		hardlyBegun, large := hang(10), hang(100_000)
		time.Sleep(10 * time.Second)
		if _, took := r.expect("POST "+recordsPath, "small", 200, "offset"); took != 0 {
			t.Errorf("a small body has waited %v", took)
		}
		_, took := r.expect("POST "+recordsPath, strings.Repeat("x", 100_000), 200, "offset")
		if took == 0 || took > slowclient.CheckInterval {
			t.Errorf("a large body has waited %v", took)
		}
		for _, c := range []net.Conn{large, hardlyBegun} {
			resp := r.response(c)
			text, _ := io.ReadAll(resp.Body)
			if resp.StatusCode != 408 {
				t.Errorf("%s %s", resp.Status, text)
			}
		}
	})
}

func TestShutdownEndsEveryRequestWithinTwoSeconds(t *testing.T) {
	withFixture(t, func(r *fixture) {
		r.serveEndlessLog(10_000)
		r.produce = func(batch.Batch) (int16, bool) { return kerr.RequestTimedOut.Code, true }
		r.begin("GET "+recordsPath, 0, acceptEvents)
		r.begin("POST "+recordsPath, 10)
		r.begin("POST /v3/clusters/"+uuid.UUID{}.String()+"/topics/t/records", 10)
		begun := time.Now()
		go func() {
			time.Sleep(time.Second)
			r.service.stop()
		}()
		r.expect("POST "+recordsPath, "v", 504, "may still be written")
		r.expect("GET /v1/topics", "", 503, "stopping")
		r.service.calls.Wait()
		if time.Since(begun) > 3*time.Second {
			t.Errorf("the requests have ended after %v", time.Since(begun))
		}
	})
}

func TestOpenAPIHasEveryRouteAndParameter(t *testing.T) {
	var doc struct {
		Paths map[string]map[string]struct{ Parameters []struct{ Name, In string } }
	}
	if err := json.Unmarshal([]byte(openAPI), &doc); err != nil {
		t.Fatal(err)
	}
	described, served := map[string]string{}, map[string]string{}
	for path, operations := range doc.Paths {
		for method, operation := range operations {
			var names []string
			for _, p := range operation.Parameters {
				if p.In == "query" {
					names = append(names, p.Name)
				}
			}
			described[strings.ToUpper(method)+" "+path] = fmt.Sprint(slices.Sorted(slices.Values(names)))
		}
	}
	for _, rt := range routes() {
		if strings.HasPrefix(rt.path, "/v1/") {
			served[rt.method+" "+rt.path] = fmt.Sprint(slices.Sorted(strings.FieldsSeq(rt.params)))
		}
	}
	if !maps.Equal(described, served) {
		t.Errorf("described: %v\nserved: %v", described, served)
	}
}

// A cursor that any release has returned to a client must stay parsable.
const releasedCursor = "AT0F5-JsOkQkrWMJehAPdlEAAgACAQICALPVtEw"

func TestCursorFormatIsStableAndDetectsCorruption(t *testing.T) {
	c, err := parseCursor(releasedCursor)
	if err != nil || c.rotation != 1 || c.onlyListed || !maps.Equal(c.positions, map[int32]readPosition{0: {1, -1}, 1: {1, 0}}) ||
		c.String() != releasedCursor {
		t.Errorf("%+v, %v", c.positions, err)
	}
	for n := range len(releasedCursor) {
		if _, err := parseCursor(releasedCursor[:n]); err == nil {
			t.Errorf("the first %d characters are a cursor", n)
		}
	}
}

func FuzzCursor(f *testing.F) {
	f.Add([]byte{0, 2, 0, 2, 1, 2, 2, 0})
	f.Fuzz(func(t *testing.T, numbers []byte) {
		c, err := parseCursor(encodeWithChecksum(append([]byte{cursorVersion, 16: 1}, numbers...)))
		if err != nil {
			return
		}
		if again, err := parseCursor(c.String()); err != nil || !reflect.DeepEqual(c, again) {
			t.Fatalf("%v became %v: %v", c.positions, again.positions, err)
		}
	})
}

func TestGroupNameThatIsTooLongToEncodeIsABadRequest(t *testing.T) {
	withFixture(t, func(r *fixture) {
		r.expect("GET /v1/topics/t/records?group="+strings.Repeat("g", 40_000), "", 400, "at most 32767 bytes")
	})
}
