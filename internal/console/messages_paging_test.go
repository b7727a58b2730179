package console_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"html"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/karsttest"
)

// numberedTopic writes records to the topic t. Record i is in partition i%3, i minutes after a time five
// hours ago. Every fifth record has the text "fifth".
type numberedTopic struct {
	user
	producer *kgo.Client
	epoch    time.Time
	count    int
}

func startNumberedTopic(t *testing.T) *numberedTopic {
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 3))...)
	return &numberedTopic{user: newUser(t, b), producer: connect(t, b.Bootstrap()), epoch: time.Now().Add(-5 * time.Hour)}
}

func (n *numberedTopic) write(count int) {
	var records []*kgo.Record
	for range count {
		r := &kgo.Record{Topic: "t", Partition: int32(n.count % 3), Value: fmt.Appendf(nil, "r%04d.", n.count)}
		r.Timestamp = n.epoch.Add(time.Duration(min(n.count, 299)) * time.Minute)
		if n.count%5 == 0 {
			r.Key = []byte("fifth")
		}
		records, n.count = append(records, r), n.count+1
	}
	if err := n.producer.ProduceSync(n.t.Context(), records...).FirstErr(); err != nil {
		n.t.Fatal(err)
	}
}

func (n *numberedTopic) trim(offset int64) {
	var before kadm.Offsets
	before.AddOffset("t", 0, offset, -1)
	if _, err := kadm.NewClient(n.producer).DeleteRecords(n.t.Context(), before); err != nil {
		n.t.Fatal(err)
	}
}

func numbersIn(body string) []string {
	return slices.Compact(regexp.MustCompile(`r\d{4}\.`).FindAllString(body, -1))
}

// linkIn returns the URL of the link with the given text, or "".
func linkIn(body, text string) string {
	if m := regexp.MustCompile(`href="([^"]*)"[^>]*>` + text + `</a>`).FindStringSubmatch(body); m != nil {
		return html.UnescapeString(m[1])
	}
	return ""
}

func TestRecordListsKeepTheirOffsetsAndPageInBothDirections(t *testing.T) {
	t.Parallel()
	n := startNumberedTopic(t)
	n.write(290)
	for _, query := range []string{
		"", "&from=oldest", "&from=time&at=-3h", "&from=offset&at=9999", "&text=fifth", "&key=fifth&from=offset&at=90",
	} {
		first := n.await(200, messages+query, "")
		n.write(7)
		for _, name := range []string{"Link", "JSON", "CSV"} {
			if got := numbersIn(n.await(200, linkIn(first, name), "")); !slices.Equal(got, numbersIn(first)) {
				t.Errorf("%s: %s has %v, but the page has %v", query, name, got, numbersIn(first))
			}
		}
		n.showsRecords(linkIn(first, "Link"), "Records were written after", "!incomplete")
		body := first
		for linkIn(body, "Older") != "" {
			body = n.await(200, linkIn(body, "Older"), "")
		}
		all := numbersIn(body)
		for linkIn(body, "Newer") != "" {
			body = n.await(200, linkIn(body, "Newer"), "")
			all = append(all, numbersIn(body)...)
		}
		var want []string
		for i := range n.count {
			// A list that begins with the oldest record ends where the topic ended when it was opened.
			if (i%5 == 0 || !strings.Contains(query, "fifth")) && (i < n.count-7 || !strings.Contains(query, "from=")) {
				want = append(want, fmt.Sprintf("r%04d.", i))
			}
		}
		slices.Sort(all)
		if !slices.Equal(all, want) {
			t.Errorf("%s: the pages have %v, want %v", query, all, want)
		}
	}
}

func TestLaterPagesKeepTheTotalAndShowTheirOwnKctlCommand(t *testing.T) {
	t.Parallel()
	n := startNumberedTopic(t)
	n.write(150)
	first := n.await(200, messages+"&text=r0", " of 150 offsets")
	n.write(3)
	n.showsRecords(linkIn(first, "Continue"), "Searched 100 of 150 offsets",
		"--partitions 0,1,2 --start 0:17,1:17,2:16 --end 0:34,1:33,2:33 --exit")
	n.trim(40)
	n.showsRecords(linkIn(first, "JSON"), `"incomplete":true`, "offsets 34 to 39 of partition 0 were deleted")

	const record = "/topic/record?name=t&partition=0&offset="
	body := n.await(200, record+"40", "")
	if linkIn(body, "Older") != "" || !strings.Contains(linkIn(body, "Newer"), "offset=41") {
		t.Errorf("the first record links to %q and %q", linkIn(body, "Older"), linkIn(body, "Newer"))
	}
	n.await(404, record+"3", "before offset 40 in partition 0 have been deleted")
	n.showsRecords(linkIn(n.await(404, record+"999", "The last offset in partition 0 is 50."), "Older"), "r0150.", "!>Newer<")
	n.showsRecords(messages+"&from=offset&at=999", "after the last record")
}

func TestExportsKeepTextReadableAndHaveTheChosenColumns(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...)
	u := newUser(t, b)
	b.Produce(t, "t", &kgo.Record{Key: []byte("k"), Value: []byte{0xff}}, &kgo.Record{
		Key: []byte{0xfe}, Value: []byte(`{"Id":7,"id":"x"}`), Headers: []kgo.RecordHeader{{Key: "h", Value: []byte{0xfe}}},
	})
	u.showsRecords(messages+"&format=csv&columns=Id,id", ",key_encoding,column.Id,column.id\n", ",k,ff,[],hex,",
		`,fe,"{""Id"":7,""id"":""x""}",`, ",hex,7,x\n", ",utf-8,,\n")
	u.showsRecords(messages+"&format=json&columns=Id", `"column.Id":"7"`, `"column.Id":null`, `[["h",{"b64":"/g=="}]]`)
	u.showsRecords(messages+"&format=json&as=hex", `"key":"6b"`, `[["h","fe"]]`)

	u.expectResult(400, messages, "do=Produce&key=k&kind=null (tombstone)&value=typed", "A tombstone has no value", "typed</textarea>")
}

type tailEvent struct {
	Rows, Status, Resume string
	Omitted              int
}

// firstEvent opens a live tail, and closes it after one event.
func (u user) firstEvent(query string) (e tailEvent) {
	u.t.Helper()
	resp, err := u.client.Get(u.base + "/topic/tail?name=t&" + query)
	if err != nil {
		u.t.Fatal(err)
	}
	defer resp.Body.Close()
	line, _ := bufio.NewReader(resp.Body).ReadString('\n')
	if err := json.Unmarshal([]byte(strings.TrimPrefix(line, "data: ")), &e); err != nil {
		u.t.Fatalf("%s: %v", resp.Status, err)
	}
	return e
}

func TestLiveTailResumesAndCountsWhatItOmits(t *testing.T) {
	t.Parallel()
	n := startNumberedTopic(t)
	n.write(3)
	position := n.firstEvent("").Resume
	n.write(600)
	for query, want := range map[string]struct {
		shown, omitted int
		gap            string
	}{
		"key=fifth":          {120, 0, ""},
		"key=fifth&invert=1": {250, 230, "Skipped 230 matching records"},
		"as=text":            {250, 350, "Skipped 350 offsets"},
	} {
		e := n.firstEvent(query + "&" + position)
		if got := len(numbersIn(e.Rows)); got != want.shown || e.Omitted != want.omitted || e.Status != "Live" ||
			!strings.Contains(e.Rows, want.gap) {
			t.Errorf("%s: %d shown, %d omitted, status %q; want %v", query, got, e.Omitted, e.Status, want)
		}
		if again := n.firstEvent(query + "&" + e.Resume); again.Rows != "" {
			t.Errorf("%s: records are repeated: %v", query, numbersIn(again.Rows))
		}
	}
	n.trim(191)
	e := n.firstEvent("partition=0&" + position)
	rest := numbersIn(n.firstEvent("partition=0&" + e.Resume).Rows)
	if !strings.Contains(e.Rows, "Skipped 190 offsets of partition 0, deleted") || len(rest) != 10 {
		t.Errorf("after a deletion: %+v, and then %v", e, rest)
	}
	n.await(400, "/topic/tail?name=t&cursor=0.1.1~other", "was recreated")
}
