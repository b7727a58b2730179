package recordcmd

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/internal/ops/recordops/recordtest"
)

func readSource(src source) (out []*kgo.Record, err error) {
	for {
		r, err := src.Next()
		if errors.Is(err, io.EOF) {
			return out, nil
		}
		if err != nil {
			return out, err
		}
		out = append(out, r)
	}
}

func TestInputFormats(t *testing.T) {
	long := strings.Repeat("x", 200_000)
	for _, tt := range []struct {
		name, form, in string
		want           []string
	}{
		{"lines", "lines", "a\n\nb", []string{"a", "", "b"}},
		{"lines end in a line end", "", "a\nb\n", []string{"a", "b"}},
		{"nothing", "lines", "", nil},
		{"as Windows saves lines", "lines", "\ufeffa\r\n\r\nb\rc", []string{"a", "", "b\rc"}},
		{"binary forms keep every byte", "raw", "\xff\xfea\r\n", []string{"\xff\xfea\r\n"}},
		{"long lines", "lines", long + "\n" + long, []string{long, long}},
		{"raw", "raw", "a\nb\n", []string{"a\nb\n"}},
		{"raw of nothing is an empty value", "raw", "", []string{""}},
		{"nul", "nul", "a\nb\x00c", []string{"a\nb", "c"}},
		{"fixed", "fixed:2", "aabb", []string{"aa", "bb"}},
		{"len32", "len32", "\x00\x00\x00\x01a\x00\x00\x00\x00\x00\x00\x00\x02bc", []string{"a", "", "bc"}},
	} {
		src, err := newSource(tt.form, strings.NewReader(tt.in), t.Logf)
		if err != nil {
			t.Errorf("%s: %v", tt.name, err)
			continue
		}
		got, err := readSource(src)
		if err != nil {
			t.Errorf("%s: %v", tt.name, err)
		}
		if len(got) != len(tt.want) {
			t.Errorf("%s: %d records, want %d", tt.name, len(got), len(tt.want))
			continue
		}
		for i, w := range tt.want {
			if string(got[i].Value) != w || got[i].Value == nil || got[i].Key != nil || got[i].Partition != -1 {
				t.Errorf("%s: record %d is %+v", tt.name, i, got[i])
			}
		}
	}
}

func TestMalformedInputIsRejected(t *testing.T) {
	for form, in := range map[string]string{
		"fixed:3": "aabb", "len32": "\x00\x00\x00\x05ab", "jsonl": "{}\nnope\n", "csv": "key,value\na\n",
	} {
		src, err := newSource(form, strings.NewReader(in), t.Logf)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := readSource(src); err == nil {
			t.Errorf("%s: %q was read", form, in)
		}
	}
	for _, form := range []string{"lnes", "fixed", "fixed:0", "fixed:x", "fixed:99GiB"} {
		if _, err := newSource(form, strings.NewReader(""), t.Logf); err == nil {
			t.Errorf("--input %s was accepted", form)
		}
	}
	// An incorrect length prefix causes an error, and not an allocation of that size.
	src, _ := newSource("len32", strings.NewReader("\x3f\xff\xff\xff1"), t.Logf)
	if n := testing.AllocsPerRun(1, func() { _, _ = readSource(src) }); n > 100 {
		t.Errorf("%v allocations", n)
	}
}

func TestCSVInputUsesHeaderRowForColumns(t *testing.T) {
	src, err := newSource("csv",
		strings.NewReader("key,value,partition,timestamp,header.a,headers\nk,\"v\n2\",3,2026-01-01,x,\"[[\"\"b\"\",null]]\"\n"), t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	got, err := readSource(src)
	if err != nil || len(got) != 1 {
		t.Fatal(got, err)
	}
	want := &kgo.Record{
		Key: []byte("k"), Value: []byte("v\n2"), Timestamp: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
		Headers: []kgo.RecordHeader{{Key: "a", Value: []byte("x")}, {Key: "b"}},
	}
	if d := recordtest.DiffRecords(want, got[0]); d != "" || got[0].Partition != 3 {
		t.Error(d, got[0].Partition)
	}
}

func TestParseFormats(t *testing.T) {
	for format, in := range map[string]string{`%k:%v\n`: "a:1\nb:2\n", `%k %s\n`: "a 1\nb 2\n", `%K{big16}%V{big16}%k%v`: "\x00\x01\x00\x01a1\x00\x01\x00\x01b2"} {
		src, err := parseSource(format, strings.NewReader(in), t.Logf)
		if err != nil {
			t.Errorf("%s: %v", format, err)
			continue
		}
		got, err := readSource(src)
		if err != nil || len(got) != 2 || string(got[0].Key) != "a" || string(got[1].Value) != "2" || got[0].Partition != -1 {
			t.Errorf("%s: %v, %v", format, got, err)
		}
	}
}

func TestRepeatsAndGenerators(t *testing.T) {
	src, _ := newSource("lines", strings.NewReader("a\nb"), t.Logf)
	got, err := readSource(repeatingSource(src, 3))
	if err != nil || len(got) != 6 || string(got[2].Value) != "a" || string(got[3].Value) != "b" {
		t.Error(got, err)
	}
	g, err := recordio.NewRandomRecordGenerator("size=2KiB keys=3")
	if err != nil {
		t.Fatal(err)
	}
	got, err = readSource(repeatingSource(g, 100))
	if err != nil || len(got) != 100 {
		t.Fatal(len(got), err)
	}
	keys := map[string]bool{}
	for _, r := range got {
		keys[string(r.Key)] = true
		if len(r.Value) != 2048 {
			t.Fatal(len(r.Value))
		}
	}
	if len(keys) != 3 {
		t.Error(keys)
	}
	for _, bad := range []string{"size", "size=x", "sze=1", "size=2GiB"} {
		if _, err := recordio.NewRandomRecordGenerator(bad); err == nil {
			t.Errorf("--gen %s was accepted", bad)
		}
	}
}

func TestKeysAndValuesAreDecoded(t *testing.T) {
	for enc, in := range map[string]string{"utf8": "hi", "": "hi", "hex": "6869", "base64": "aGk="} {
		d, err := decoder("key-enc", enc)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := d([]byte(in)); err != nil || string(got) != "hi" {
			t.Errorf("%s: %q, %v", enc, got, err)
		}
	}
	if _, err := decoder("key-enc", "rot13"); err == nil {
		t.Error("rot13 was accepted")
	}
}

// parsed returns the keys and values that a format reads, and then its warnings and its error.
func parsed(format, in string) (records, messages string) {
	src, err := parseSource(format, strings.NewReader(in), func(f string, a ...any) { messages += fmt.Sprintf(f, a...) })
	var all []*kgo.Record
	if err == nil {
		all, err = readSource(src)
	}
	for _, r := range all {
		records += fmt.Sprintf("%s=%s;", r.Key, r.Value)
	}
	return records, fmt.Sprint(messages, err)
}

func TestParseAcceptsCommonEncodingsAndLineEndings(t *testing.T) {
	for format, clean := range map[string]string{
		`%k:%v\n`: "a:1\nb:2\n", "%k\t%s\n": "a\t1\nb\t2\n", `%k:%v\r\n`: "a:1\nb:2\n", `%k\n%v\n`: "a\n1\nb\n2\n",
		`<%k> => <%v{hex}>\x0a`: "<a> => <31>\n<b> => <32>\n", `%k%%V%v,%p\n`: "a%V1,0\nb%V2,0\n",
		`%k{re#[a-z]{1}#}%v{re#[^\n]+#}\n`: "a1\nb2\n",
	} {
		crlf := strings.ReplaceAll(clean, "\n", "\r\n")
		saved := []string{
			clean, crlf, "\ufeff" + crlf, strings.TrimSpace(clean), strings.TrimSpace(crlf),
			"\xff\xfe" + strings.Join(strings.Split(crlf, ""), "\x00") + "\x00",
		}
		if strings.Count(clean, "\n") == 2 {
			saved = append(saved, "\n"+strings.ReplaceAll(clean, "\n", "\n\r\n\n"))
		}
		for _, in := range saved {
			if got, messages := parsed(format, in); got != "a=1;b=2;" || !strings.HasSuffix(messages, "<nil>") {
				t.Errorf("%s of %q: %q, %s", format, in, got, messages)
			}
		}
	}
	long := strings.Repeat("x", 200_000)
	for _, c := range []struct{ format, in, want, messages string }{
		{`%k:%v\n`, "a:1\n\nnone\nb:2\n", "a=1;", "line 3 does not match"},
		{`%k:%v\n`, "a:1\rb:2\r", "", "line 1 contains carriage returns"},
		{`%k:%v\n`, "a:" + long + "\nb:\r:\n", "a=" + long + ";b=\r:;", "<nil>"},
		{`%p:%v\n`, "0:1\nx:2\n", "=1;", "line 2 does not match"},
		{`%k:%v`, "a:1\nb:2\n", "a=1\nb:2\n;", "no terminator"},
		{`%V %v\n`, "4 \n\n\r\r\n", "=\n\n\r\r;", "<nil>"},
		{`%p{byte}%v\n`, "\xff\xfe\r\n", "=\xfe\r;", "format does not remove"},
		{`%v\0`, "\ufeff\r\n\x00", "=\ufeff\r\n;", "<nil>"},
	} {
		if got, messages := parsed(c.format, c.in); got != c.want || !strings.Contains(messages, c.messages) {
			t.Errorf("%s of %.40q: %.40q, %s", c.format, c.in, got, messages)
		}
	}
}

func TestEmptyLinesNeverShiftParsedFields(t *testing.T) {
	for _, c := range []struct{ format, in, want, messages string }{
		{`%k\n%v\n`, "a\n1\nb\n2\n\n\r\n", "a=1;b=2;", "<nil>"},
		{`%k\n%v\n`, "a\n1\n\nb\n2\n\nc\n3\n", "a=1;", "line 3 is empty, and could be"},
		{`%k\n%v\n`, "\ufeff\r\n\r\na\r\n1\r\n", "", "line 1 is empty, and could be"},
		{`%k\n%v\n`, "a\n\n1\n\n", "", "line 2 is empty, and could be"},
		{`%k\n%v\n`, "a\n1\nb", "a=1;", "line 3 does not match"},
		{`k=%k\nv=%v\n`, "\nk=a\nv=1\n\n\nk=b\nv=2\n\n", "a=1;b=2;", "<nil>"},
		{`k=%k\nv=%v\n`, "k=a\n\nv=1\n", "", "line 2 is empty, and could be"},
		{`k=%k\nv=%v\n`, "k=a\nv=1\nk=b\nk=c\nv=3\n", "a=1;", "line 3 does not match"},
		{`%k:%v\n--\n`, "a:1\n--\nb\n--\nc:3\n--\n", "a=1;", "line 3 does not match"},
		{`%k:%v\n\n`, "a:1\n\n\nb:2\n3\n\n", "a=1;b=2\n3;", "<nil>"},
		{`\n%k\n%v\n`, "\na\n1\n\nb\n\n2\n", "a=1;", "line 6 is empty, and could be"},
		{`%k\n%v\n--\n`, "a\n1\n\n2\n--\nb\n3\n\n--\n", "a=1\n\n2;", "line 8 is empty, and could be"},
		{`%k{re#.*#}\n%v{re#.*#}\n`, "\n1\nb\n\nc\n3\n", "=1;b=;c=3;", "<nil>"},
		{`%H\n%h{%k=%v\n}\n%v\n`, "1\nh=x\n\n1\n", "=1;", "<nil>"},
		{`%K\n%k\n%v\n`, "0\n\n\n", "=;", "<nil>"},
	} {
		if got, messages := parsed(c.format, c.in); got != c.want || !strings.Contains(messages, c.messages) {
			t.Errorf("%s of %q: %q, %s", c.format, c.in, got, messages)
		}
	}
}

func TestOutcomeTrackerListsWrittenRecords(t *testing.T) {
	for outcomes, want := range map[string]string{
		"++--": "up to and including record 2 (line 4)", "--": "no record was written",
		"+-+++-+-": "input records written: 1, 3-5, 7",
		"-+??":     "written: 2; these records may or may not have been written: 3-4",
	} {
		var a outcomeTracker
		for n := int64(len(outcomes)); n > 0; n-- {
			a.add(inputPosition{n, 2 * n}, map[byte]error{'-': kerr.InvalidRecord, '?': io.EOF}[outcomes[n-1]])
		}
		if !strings.HasSuffix(a.String(), want) {
			t.Errorf("%s: %s", outcomes, &a)
		}
	}
}
